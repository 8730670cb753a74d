{{/* Not empty unless enabled is false. The value has no default, which would override the tags of a parent chart. */}}
{{- define "tokenring.enabled" -}}
{{- include "tokenring.unlessDisabled" .Values -}}
{{- end -}}

{{/* The name of all objects. A StatefulSet adds a hash to it in a label of at most 63 characters. */}}
{{- define "tokenring.name" -}}
{{- $long := printf "%s-tokenring" .Release.Name -}}
{{- .Values.fullnameOverride | default (ternary .Release.Name $long (contains "tokenring" .Release.Name)) | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{/* Labels of all objects, and the selector of the pods. They never change, since a selector cannot. */}}
{{- define "tokenring.labels" -}}
app.kubernetes.io/name: tokenring
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* The labels of an object. The arguments are the context and further labels, which take precedence over commonLabels. */}}
{{- define "tokenring.allLabels" -}}
{{- $root := first . -}}
{{- $more := deepCopy ($root.Values.commonLabels | default dict) -}}
{{- include "tokenring.refuse" (list "commonLabels" $more "app.kubernetes.io/name" "app.kubernetes.io/instance") -}}
{{- range rest . }}{{ range $name, $value := . }}{{ $_ := set $more $name $value }}{{ end }}{{ end -}}
{{- include "tokenring.labels" $root -}}
{{- with $more }}{{ toYaml . | nindent 0 }}{{ end -}}
{{- end -}}

{{/*
The namespace and the labels of an object, with the arguments of tokenring.allLabels. helm template without --namespace names
default, which is left out so that kubectl can apply the output in any namespace.
*/}}
{{- define "tokenring.metadata" -}}
{{- $namespace := (first .).Release.Namespace -}}
{{- if and $namespace (ne $namespace "default") -}}
namespace: {{ quote $namespace }}
{{ end -}}
labels: {{- include "tokenring.allLabels" . | nindent 2 }}
{{- end -}}

{{/* Not empty unless a section of the values has enabled: false. --reuse-values lacks the sections that are new. */}}
{{- define "tokenring.unlessDisabled" -}}
{{- if ne (toString (. | default dict).enabled) "false" }}true{{ end -}}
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

{{/* The value of a setting in settings or env. Empty if it has none, or if a Secret or a ConfigMap has it. */}}
{{- define "tokenring.given" -}}
{{- $root := index . 0 -}}
{{- $name := index . 1 -}}
{{- $settings := $root.Values.settings | default dict -}}
{{- if hasKey $settings $name -}}
  {{- include "tokenring.setting" (get $settings $name) -}}
{{- else -}}
  {{- (include "tokenring.variable" (list $root (printf "TOKENRING_%s" ($name | upper | replace "-" "_"))) | fromYaml).value | default "" -}}
{{- end -}}
{{- end -}}

{{/* The number of the admin port, if other pods can call it. */}}
{{- define "tokenring.adminPort" -}}
{{- $address := include "tokenring.given" (list . "admin") -}}
{{- $enabled := (.Values.admin | default dict).enabled -}}
{{- $port := regexFind ":[1-9][0-9]*$" $address | trimPrefix ":" -}}
{{- if and $port (not (regexMatch "^(127\\.|localhost:|\\[::1\\])" $address)) -}}
  {{- $port -}}
{{- else if and $enabled (or $address (hasKey (.Values.settings | default dict) "admin")) -}}
  {{- fail (printf "admin.enabled has no effect with the setting admin: %q, which other pods cannot reach: remove one of them" $address) -}}
{{- else if $enabled -}}
  8082
{{- end -}}
{{- end -}}

{{- define "tokenring.args" -}}
{{- include "tokenring.checkMinimum" . -}}
{{- if ne (empty .Values.nodes.gossipKeysSecret) (empty .Values.nodes.certificateSecret) -}}
{{- fail "nodes need both gossipKeysSecret and certificateSecret, or none" -}}
{{- end -}}
- serve
- --cluster={{ include "tokenring.cluster" . }}
- --join={{ include "tokenring.name" . }}-nodes:7946
{{- /* With cached DNS, pods find each other only after each has started a cluster of its own. */}}
{{- if not (or (include "tokenring.given" (list . "unready-alone")) (include "tokenring.olderImage" .)) }}
- --unready-alone
{{- end }}
- --metrics=:9090
{{- if and (include "tokenring.adminPort" .) (not (include "tokenring.given" (list . "admin"))) }}
{{- if not (or .Values.clients.tokensSecret (include "tokenring.variable" (list . "TOKENRING_TOKENS"))) }}
{{- fail "admin.enabled needs clients.tokensSecret: expected a Secret whose tokens.yaml has an admin or read token" }}
{{- end }}
- --admin=:8082
{{- end }}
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
{{- if .Values.protectUsage }}
- --protect-usage
{{- end }}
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
