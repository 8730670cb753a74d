{{- if and (include "tokenring.enabled" .) (include "tokenring.createsAccount" .) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "tokenring.serviceAccount" . | quote }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
  {{- with (.Values.serviceAccount | default dict).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
