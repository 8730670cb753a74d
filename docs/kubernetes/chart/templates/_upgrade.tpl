{{/* Rejects the changes to a running StatefulSet that need two steps. It takes the context and that StatefulSet. */}}
{{- define "tokenring.checkUpgrade" -}}
{{- $values := (index . 0).Values -}}
{{- $running := (index . 1).spec -}}
{{- $pods := int $values.replicas -}}
{{- $min := toJson $running.template.spec.containers | regexFind "--min-nodes=[0-9]+" | trimPrefix "--min-nodes=" | int -}}
{{- $shrinks := and $pods (lt $pods (int $running.replicas)) -}}
{{- if and $shrinks (le $pods $min) -}}
  {{- fail (printf "the pods run with minNodes %d, and would stop deciding while they are scaled down to %d and replaced: first upgrade with minNodes 0 and %d replicas, wait for the rollout, and then set the new values" $min $pods (int $running.replicas)) -}}
{{- end -}}
{{- if ne (empty $running.volumeClaimTemplates) (not $values.persistence.enabled) -}}
  {{- fail "persistence.enabled has changed, and Kubernetes cannot edit the volumes of a StatefulSet: delete the StatefulSet with --cascade=orphan, upgrade, and then replace the pods one at a time, beginning with pod 0" -}}
{{- end -}}
{{- end -}}
