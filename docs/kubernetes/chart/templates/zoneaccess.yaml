{{- if and (include "tokenring.enabled" .) (include "tokenring.readsNode" .) -}}
{{- $account := include "tokenring.serviceAccount" . -}}
{{- $role := printf "tokenring-zone:%s:%s" .Release.Namespace (include "tokenring.name" .) -}}
# Nodes belong to no namespace, so a Role cannot grant this.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "tokenring.allLabels" (list .) | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "tokenring.allLabels" (list .) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
