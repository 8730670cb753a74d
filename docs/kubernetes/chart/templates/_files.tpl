{{- define "tokenring.limitsFile" -}}
{{ toYaml (dict "limits" .Values.limits) }}
{{- end -}}

{{/* The files with rules for Envoy, as the data of a ConfigMap. */}}
{{- define "tokenring.envoyFiles" -}}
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
{{- toYaml $files -}}
{{- end -}}

{{/*
The settings that decide whether the limits are valid. Empty if none does. Validation does not connect to Redis, so a
placeholder stands for its URL, which may have a password or be in a Secret.
*/}}
{{- define "tokenring.settingsToValidate" -}}
{{- $backend := include "tokenring.given" (list . "backend") -}}
{{- $fallsBack := regexMatch "(?i)on_failure: redis" (include "tokenring.limitsFile" .) -}}
{{- if and (or $fallsBack (eq $backend "redis")) (not (include "tokenring.olderImage" .)) -}}
limits: /etc/tokenring/limits/limits.yaml
backend: {{ eq $backend "redis" | ternary "redis" "cluster" }}
{{- $inVariables := or .Values.envFrom (include "tokenring.variable" (list . "TOKENRING_REDIS_URL")) (include "tokenring.variable" (list . "TOKENRING_CONFIG")) }}
{{- if or $inVariables (include "tokenring.given" (list . "redis-url")) }}
redis-url: redis://redis
{{- end }}
{{- end -}}
{{- end -}}
