{{/* The value podSpec, with the values that stand for one of its fields. */}}
{{- define "tokenring.ownPodSpec" -}}
{{- $spec := deepCopy .Values.podSpec -}}
{{- range $name, $value := pick .Values "nodeSelector" "tolerations" "affinity" -}}
  {{- if and $value (get $spec $name) -}}
    {{- fail (printf "%s and podSpec.%s are both set: expected one of them" $name $name) -}}
  {{- else if $value -}}
    {{- $_ := set $spec $name $value -}}
  {{- end -}}
{{- end -}}
{{- $image := include "tokenring.imageParts" . | fromYaml -}}
{{- range list .Values.imagePullSecrets $image.pullSecrets (.Values.global | default dict).imagePullSecrets -}}
  {{- if kindIs "slice" . -}}
    {{- range . -}}
      {{- $secret := ternary (dict "name" .) . (kindIs "string" .) -}}
      {{- $_ := set $spec "imagePullSecrets" (append ($spec.imagePullSecrets | default list) $secret | uniq) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with include "tokenring.serviceAccount" . }}{{ $_ := set $spec "serviceAccountName" . }}{{ end -}}
{{- toYaml $spec -}}
{{- end -}}

{{/* That, with what the chart adds for the nodes. */}}
{{- define "tokenring.podSpec" -}}
{{- $spec := include "tokenring.ownPodSpec" . | fromYaml -}}
{{- if not (hasKey $spec "topologySpreadConstraints") -}}
  {{- $spread := include "tokenring.spread" . | fromYaml -}}
  {{- $_ := set $spec "topologySpreadConstraints" $spread.topologySpreadConstraints -}}
  {{- $affinity := $spec.affinity | default dict -}}
  {{- if not (hasKey $affinity "podAntiAffinity") -}}
    {{- $_ := set $spec "affinity" (set $affinity "podAntiAffinity" $spread.podAntiAffinity) -}}
  {{- end -}}
{{- else if (.Values.zone | default dict).requireSpread -}}
  {{- fail "zone.requireSpread has no effect with podSpec.topologySpreadConstraints: set only one of them" -}}
{{- end -}}
{{- if include "tokenring.readsNode" . -}}
  {{- $container := include "tokenring.zoneContainer" . | fromYaml -}}
  {{- $_ := set $spec "initContainers" (append ($spec.initContainers | default list) $container) -}}
{{- end -}}
{{- toYaml $spec -}}
{{- end -}}

{{- define "tokenring.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end -}}

{{/* The name of a ServiceAccount that the values give. */}}
{{- define "tokenring.namedAccount" -}}
{{- $name := (.Values.serviceAccount | default dict).name -}}
{{- $inSpec := .Values.podSpec.serviceAccountName | default .Values.podSpec.serviceAccount -}}
{{- if and $name $inSpec (ne $name $inSpec) -}}
{{- fail "serviceAccount.name and podSpec.serviceAccountName differ: expected one of them" -}}
{{- end -}}
{{- $name | default $inSpec | default "" -}}
{{- end -}}

{{/* Not empty if the chart creates the ServiceAccount. The right to get Nodes must not go to the default one. */}}
{{- define "tokenring.createsAccount" -}}
{{- $needed := and (include "tokenring.readsNode" .) (not (include "tokenring.namedAccount" .)) -}}
{{- if or $needed (.Values.serviceAccount | default dict).create }}true{{ end -}}
{{- end -}}

{{/* The ServiceAccount of the pods. Empty for the default one. */}}
{{- define "tokenring.serviceAccount" -}}
{{- $own := ternary (include "tokenring.name" .) "" (not (empty (include "tokenring.createsAccount" .))) -}}
{{- include "tokenring.namedAccount" . | default $own -}}
{{- end -}}

{{/*
The scheduler ignores all spread constraints on a machine that lacks the label of one of them. The anti-affinity keeps
pods apart where machines have no zone.
*/}}
{{- define "tokenring.spread" -}}
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    {{- $required := and (eq . "topology.kubernetes.io/zone") ($.Values.zone | default dict).requireSpread }}
    whenUnsatisfiable: {{ if $required }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
    labelSelector:
      matchLabels: {{- include "tokenring.labels" $ | nindent 8 }}
  {{- end }}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "tokenring.labels" . | nindent 12 }}
{{- end -}}
