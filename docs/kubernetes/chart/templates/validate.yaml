{{- /*
Running pods keep their limits if the new ones are invalid, and no pod is replaced, so the upgrade would look successful.

A parent chart may create the pull secret or the ServiceAccount, which then do not exist before its install.
*/ -}}
{{- define "tokenring.hook" -}}
helm.sh/hook: {{ contains "/charts/" .Template.Name | ternary "post-install" "pre-install" }},pre-upgrade
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{- if and (include "tokenring.enabled" .) (include "tokenring.unlessDisabled" .Values.validation) -}}
{{- $name := include "tokenring.name" . -}}

{{- /* By directory below /etc/tokenring: its files, and what to validate there. */ -}}
{{- $files := dict "limits" (dict "limits.yaml" (include "tokenring.limitsFile" .)) -}}
{{- $paths := dict "limits" "limits/limits.yaml" -}}
{{- if .Values.envoyRules -}}
  {{- $_ := set $files "envoy" (include "tokenring.envoyFiles" . | fromYaml) -}}
  {{- $_ := set $paths "envoy" "envoy" -}}
{{- end -}}
{{- with include "tokenring.settingsToValidate" . -}}
  {{- $_ := set $files "settings" (dict "settings.yaml" .) -}}
  {{- $_ := set $paths "settings" "settings/settings.yaml" -}}
{{- end -}}

{{- /* Rules that keep the nodes apart could leave no machine for this pod, so only those about machines apply. */ -}}
{{- $own := include "tokenring.ownPodSpec" . | fromYaml -}}
{{- $spec := pick $own "securityContext" "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" "schedulerName" "hostUsers" -}}
{{- with ($own.affinity | default dict).nodeAffinity }}{{ $_ := set $spec "affinity" (dict "nodeAffinity" .) }}{{ end -}}
{{- if and $own.serviceAccountName (not (include "tokenring.createsAccount" .)) -}}
  {{- $_ := set $spec "serviceAccountName" $own.serviceAccountName -}}
{{- end -}}

{{- /* Another name keeps the pod out of the Services and the disruption budget. A sidecar would keep the Job from completing. */ -}}
{{- $labels := include "tokenring.allLabels" (list . .Values.podLabels (dict "sidecar.istio.io/inject" "false" "kuma.io/sidecar-injection" "disabled")) | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/name" "tokenring-validate" -}}

{{- range $dir, $data := $files -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-validate-{{ $dir }}
  {{- include "tokenring.metadata" (list $) | nindent 2 }}
  annotations:
    {{- include "tokenring.hook" $ | nindent 4 }}
    helm.sh/hook-weight: "-1"
data: {{- toYaml $data | nindent 2 }}
---
{{ end -}}
apiVersion: batch/v1
kind: Job
metadata:
  # kubectl apply cannot change a Job, so other values get another one.
  name: {{ trunc 44 $name | trimSuffix "-" }}-validate-{{ list .Values .Chart.AppVersion | toJson | sha256sum | trunc 8 }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
  annotations:
    {{- include "tokenring.hook" . | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Ends the wait for a pod that cannot be scheduled or pulled.
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
      annotations:
        sidecar.istio.io/inject: "false"
        linkerd.io/inject: disabled
        consul.hashicorp.com/connect-inject: "false"
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $spec }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        {{- range $dir, $path := $paths }}
        - name: {{ $dir }}
          image: {{ include "tokenring.nodeImage" $ | quote }}
          imagePullPolicy: {{ include "tokenring.pullPolicy" $ }}
          args: [validate, /etc/tokenring/{{ $path }}]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with ($.Values.validation | default dict).resources | default $.Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext: {{- include "tokenring.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            {{- range $mounted, $_ := $files }}
            - {name: {{ $mounted }}, mountPath: /etc/tokenring/{{ $mounted }}, readOnly: true}
            {{- end }}
        {{- end }}
      volumes:
        {{- range $dir, $_ := $files }}
        - name: {{ $dir }}
          configMap: {name: {{ $name }}-validate-{{ $dir }}}
        {{- end }}
{{- end }}
