{{- if and (include "tokenring.enabled" .) .Values.serviceMonitor.enabled }}
{{- include "tokenring.refuse"
  (list "serviceMonitor.labels" .Values.serviceMonitor.labels "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list . .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "tokenring.labels" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if .Values.clients.certificateSecret }}
      scheme: https
      # Prometheus scrapes pod IPs, which the certificate does not list.
      tlsConfig: {insecureSkipVerify: true}
      {{- end }}
      {{- range $name, $rules := pick .Values.serviceMonitor "relabelings" "metricRelabelings" }}
      {{- if $rules }}
      {{ $name }}: {{- toYaml $rules | nindent 8 }}
      {{- end }}
      {{- end }}
{{- end }}
