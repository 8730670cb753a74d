{{- $rule := .Values.prometheusRule | default dict -}}
{{- if and (include "tokenring.enabled" .) $rule.enabled -}}
{{- include "tokenring.refuse"
  (list "prometheusRule.labels" ($rule.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance") -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list . $rule.labels) | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
