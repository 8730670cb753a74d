{{/* Not empty unless enabled is false. The value has no default, which would override the tags of a parent chart. */}}
{{- define "tokenring.enabled" -}}
{{- if ne (toString .Values.enabled) "false" }}true{{ end -}}
{{- end -}}

{{/* The name of all objects. A StatefulSet adds a hash to it in a label of at most 63 characters. */}}
{{- define "tokenring.name" -}}
{{- $long := printf "%s-tokenring" .Release.Name -}}
{{- ternary .Release.Name $long (contains "tokenring" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{/* Labels of all objects. They never change, since those in a selector cannot. */}}
{{- define "tokenring.labels" -}}
app.kubernetes.io/name: tokenring
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* The name includes the pods' own namespace, so that the manifest can be applied in any namespace. */}}
{{- define "tokenring.cluster" -}}
{{- if and (not .Values.cluster) (gt (len (printf "%s.%s" .Release.Namespace .Release.Name)) 64) -}}
{{- fail "the names of the namespace and the release are too long together: set the value cluster" -}}
{{- end -}}
{{- .Values.cluster | default (printf "$(POD_NAMESPACE).%s" .Release.Name) -}}
{{- end -}}

{{/* Rejects keys that the chart sets itself, which would be duplicates in the YAML. */}}
{{- define "tokenring.refuse" -}}
{{- $name := index . 0 -}}
{{- $value := index . 1 -}}
{{- range slice . 2 -}}
{{- if hasKey $value . }}{{ fail (printf "%s cannot have %s, which the chart sets itself" $name .) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* A setting as the text of a flag. Helm reads numbers as floats, which would be printed as 1e+06. */}}
{{- define "tokenring.setting" -}}
{{- if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* The entry of the value env that has a name, as YAML. Empty if there is none. */}}
{{- define "tokenring.variable" -}}
{{- $name := index . 1 -}}
{{- range (index . 0).Values.env }}{{ if eq .name $name }}{{ toYaml . | nindent 0 }}{{ end }}{{ end -}}
{{- end -}}

{{- define "tokenring.args" -}}
{{- include "tokenring.checkMinimum" . -}}
{{- if ne (empty .Values.nodes.gossipKeysSecret) (empty .Values.nodes.certificateSecret) -}}
{{- fail "nodes need both gossipKeysSecret and certificateSecret, or none" -}}
{{- end -}}
- serve
- --cluster={{ include "tokenring.cluster" . }}
- --join={{ include "tokenring.name" . }}-nodes:7946
- --metrics=:9090
{{- if .Values.resp }}
- --resp=:6379
{{- if not (or (hasKey .Values.settings "resp-advertise") (eq (get .Values.settings "resp-placement") "slot")) }}
- --resp-advertise={{ include "tokenring.name" . }}.$(POD_NAMESPACE).svc:6379
{{- end }}
{{- end }}
- --limits=/etc/tokenring/limits/limits.yaml
{{- if .Values.envoyRules }}
- --envoy-config=/etc/tokenring/envoy
{{- end }}
- --data=/data
- --drain={{ .Values.drainSeconds }}s
{{- with .Values.minNodes }}
- --min-nodes={{ int . }}
{{- end }}
{{- if include "tokenring.readsNode" . }}
- --config=/etc/tokenring/zone/settings.yaml
{{- end }}
{{- if .Values.nodes.gossipKeysSecret }}
- --gossip-keys=/etc/tokenring/gossip/gossip.keys
{{- end }}
{{- if .Values.nodes.certificateSecret }}
- --peer-cert=/etc/tokenring/nodes/tls.crt
- --peer-key=/etc/tokenring/nodes/tls.key
- --peer-ca=/etc/tokenring/nodes/ca.crt
{{- end }}
{{- if .Values.clients.certificateSecret }}
- --tls-cert=/etc/tokenring/clients/tls.crt
- --tls-key=/etc/tokenring/clients/tls.key
{{- end }}
{{- if .Values.clients.authoritySecret }}
- --tls-client-ca=/etc/tokenring/authority/ca.crt
{{- end }}
{{- if .Values.clients.tokensSecret }}
- --tokens=/etc/tokenring/tokens/tokens.yaml
{{- end }}
{{- range $name, $value := .Values.settings }}
- {{ printf "--%s=%s" $name (include "tokenring.setting" $value) | quote }}
{{- end }}
{{- end -}}

{{/* Secrets by their directories below /etc/tokenring. Those without a name are left out. */}}
{{- define "tokenring.secrets" -}}
gossip: {{ .Values.nodes.gossipKeysSecret | quote }}
nodes: {{ .Values.nodes.certificateSecret | quote }}
clients: {{ .Values.clients.certificateSecret | quote }}
authority: {{ .Values.clients.authoritySecret | quote }}
tokens: {{ .Values.clients.tokensSecret | quote }}
{{- end -}}

{{- define "tokenring.scheme" -}}
{{ ternary "HTTPS" "HTTP" (not (empty .Values.clients.certificateSecret)) }}
{{- end -}}
