{{/* The value image as a map. Empty if it is a string. */}}
{{- define "tokenring.imageParts" -}}
{{- if kindIs "map" .Values.image }}{{ toYaml .Values.image }}{{ end -}}
{{- end -}}

{{/* The image of the nodes. */}}
{{- define "tokenring.nodeImage" -}}
{{- $image := .Values.image | default "tokenring" -}}
{{- if kindIs "map" $image -}}
  {{- $name := list ($image.registry | default "" | trimSuffix "/") ($image.repository | default "tokenring") | compact | join "/" -}}
  {{- $tag := $image.tag | default (ternary .Chart.AppVersion "" (empty $image.digest)) -}}
  {{- $image = list (list $name $tag | compact | join ":") $image.digest | compact | join "@" -}}
{{- end -}}
{{- include "tokenring.image" (list . $image) -}}
{{- end -}}

{{- define "tokenring.pullPolicy" -}}
{{ (include "tokenring.imageParts" . | fromYaml).pullPolicy | default .Values.imagePullPolicy }}
{{- end -}}

{{/* An image that names a registry keeps it: a parent's global registry, set for other charts, may not have this image. */}}
{{- define "tokenring.image" -}}
{{- $registry := ((index . 0).Values.global | default dict).imageRegistry -}}
{{- $image := index . 1 -}}
{{- if and $registry (kindIs "string" $registry) (not (regexMatch "^([^/]*[.:][^/]*|localhost)/" $image)) -}}
{{ trimSuffix "/" $registry }}/
{{- end -}}
{{ $image }}
{{- end -}}

{{/*
Not empty if the tag is that of a release up to v0.4.0. With --unready-alone, a single such pod never becomes ready if DNS
lists it late.
*/}}
{{- define "tokenring.olderImage" -}}
{{- if regexMatch ":v?0\\.[1-4]\\.0(@|$)" (include "tokenring.nodeImage" .) }}true{{ end -}}
{{- end -}}
