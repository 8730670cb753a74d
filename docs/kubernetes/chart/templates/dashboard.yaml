{{- $dashboard := .Values.dashboard | default dict -}}
{{- if and (include "tokenring.enabled" .) $dashboard.enabled -}}
{{- include "tokenring.refuse"
  (list "dashboard.labels" ($dashboard.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance") -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tokenring.name" . }}-dashboard
  {{- include "tokenring.metadata" (list . ($dashboard.labels | default (dict "grafana_dashboard" "1"))) | nindent 2 }}
data: {{- toYaml (dict "tokenring.json" (.Files.Get "files/dashboard.json")) | nindent 2 }}
{{- end }}
