{{/* Rejects a minimum that would stop all pods, or neither side of a network partition. replicas: 0 is a full stop. */}}
{{- define "tokenring.checkMinimum" -}}
{{- $min := int .Values.minNodes -}}
{{- $pods := int .Values.replicas -}}
{{- if $min -}}
  {{- if eq (include "tokenring.given" (list . "backend")) "redis" -}}
    {{- fail "minNodes does not apply to the backend redis, where Redis decides: set minNodes to 0" -}}
  {{- end -}}
  {{- $want := printf "set minNodes to %d" (add1 (div $pods 2)) -}}
  {{- if and $pods (gt $min $pods) -}}
    {{- fail (printf "minNodes (%d) is above replicas (%d), so no pod would ever decide: %s" $min $pods $want) -}}
  {{- end -}}
  {{- if le (mul 2 $min) $pods -}}
    {{- fail (printf "minNodes (%d) is not above half of replicas (%d), so both sides of a network partition could decide: %s" $min $pods $want) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the other pods stop deciding when one is missing. */}}
{{- define "tokenring.needsAllPods" -}}
{{- $min := int .Values.minNodes -}}
{{- if and (gt $min 1) (eq $min (int .Values.replicas)) }}true{{ end -}}
{{- end -}}
