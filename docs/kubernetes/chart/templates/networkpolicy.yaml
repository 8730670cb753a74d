{{- if and (include "tokenring.enabled" .) .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "tokenring.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Only Tokenring pods can reach the gossip and peer ports.
    - from:
        - podSelector:
            matchLabels: {{- include "tokenring.labels" . | nindent 14 }}
      ports:
        - {protocol: TCP, port: 7946}
        - {protocol: UDP, port: 7946}
        - {protocol: TCP, port: 7947}
    - ports:
        - {protocol: TCP, port: 8080}
        - {protocol: TCP, port: 8081}
        {{- if .Values.resp }}
        - {protocol: TCP, port: 6379}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - {protocol: TCP, port: 9090}
      {{- with .Values.networkPolicy.metrics }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with include "tokenring.adminPort" . }}
    - ports:
        - {protocol: TCP, port: {{ . }}}
      {{- with $.Values.networkPolicy.admin | default $.Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
