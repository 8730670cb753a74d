{{- if and (include "tokenring.enabled" .) .Values.envoyRules }}
{{- $settings := .Values.settings | default dict }}
{{- if hasKey $settings "envoy-config" }}
{{- fail "envoyRules and settings.envoy-config both name rules for Envoy: expected one of them" }}
{{- end }}
{{- /* The nodes' default admits every private address, a load balancer's too, and no pod with a global IPv6 address. */}}
{{- if not (get $settings "envoy-callers") }}
{{- fail "envoyRules needs settings.envoy-callers: expected the networks of your Envoys, such as [10.244.0.0/16]" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tokenring.name" . }}-envoy
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
data: {{- include "tokenring.envoyFiles" . | nindent 2 }}
{{- end }}
