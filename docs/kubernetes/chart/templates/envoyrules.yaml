{{- if and (include "tokenring.enabled" .) .Values.envoyRules }}
{{- $settings := .Values.settings | default dict }}
{{- if hasKey $settings "envoy-config" }}
{{- fail "envoyRules and settings.envoy-config both name rules for Envoy: expected one of them" }}
{{- end }}
{{- /* The nodes' default admits every private address, a load balancer's too, and no pod with a global IPv6 address. */}}
{{- if not (get $settings "envoy-callers") }}
{{- fail "envoyRules needs settings.envoy-callers: expected the networks of your Envoys, such as [10.244.0.0/16]" }}
{{- end }}
{{- $files := dict }}
{{- range .Values.envoyRules }}
  {{- /* A domain is any text and a key of a ConfigMap is not, so a digest keeps similar domains apart. */}}
  {{- $name := printf "%.40s-%.8s.json" (regexReplaceAll "[^A-Za-z0-9_-]" .domain "_") (sha256sum .domain) }}
  {{- if hasKey $files $name }}
  {{- fail (printf "envoyRules has the domain %q twice: expected all its descriptors in one entry" .domain) }}
  {{- end }}
  {{- /* JSON quotes every text. Nodes refuse some text without quotes as a likely mistake. */}}
  {{- $_ := set $files $name (toPrettyJson .) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tokenring.name" . }}-envoy
  labels: {{- include "tokenring.labels" . | nindent 4 }}
data: {{- toYaml $files | nindent 2 }}
{{- end }}
