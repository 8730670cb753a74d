{{- if include "tokenring.enabled" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tokenring.name" . }}-limits
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
data:
  limits.yaml: |
    {{- include "tokenring.limitsFile" . | nindent 4 }}
{{- end }}
