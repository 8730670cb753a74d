{{- if and (include "tokenring.enabled" .) (include "tokenring.unlessDisabled" .Values.podDisruptionBudget) -}}
# Losing two pods at once can lose both a bucket and its replica.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
spec:
  {{- if include "tokenring.needsAllPods" . }}
  # Any eviction would take the cluster below minNodes.
  maxUnavailable: 0
  {{- else }}
  maxUnavailable: 1
  {{- end }}
  # An unready pod must not block kubectl drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "tokenring.labels" . | nindent 6 }}
{{- end }}
