{{/*
Where pods get their zone: pod, node, none, or own if the values settings or env give one. An upgrade with
--reuse-values lacks the value zone, and may keep an image that refuses TOKENRING_ZONE, so it gets none.
*/}}
{{- define "tokenring.zoneFrom" -}}
{{- if or (hasKey (.Values.settings | default dict) "zone") (include "tokenring.variable" (list . "TOKENRING_ZONE")) -}}
own
{{- else -}}
{{ (.Values.zone | default dict).from | default "none" }}
{{- end -}}
{{- end -}}

{{/* Not empty if an init container reads the zone from the Node. */}}
{{- define "tokenring.readsNode" -}}
{{- if eq (include "tokenring.zoneFrom" .) "node" }}true{{ end -}}
{{- end -}}

{{/*
The init container hands the zone over in a settings file. A label on the pod would need the right to patch pods, and
the kubelet could start the next container before it sees the change.
*/}}
{{- define "tokenring.zoneContainer" -}}
{{- if not .Values.zone.image -}}
{{- fail "zone.from: node needs zone.image, an image that contains sh and kubectl" -}}
{{- end -}}
{{- if include "tokenring.variable" (list . "TOKENRING_CONFIG") -}}
{{- fail "zone.from: node writes the settings file, so env cannot have TOKENRING_CONFIG: use the value settings" -}}
{{- end -}}
name: zone
image: {{ include "tokenring.image" (list . .Values.zone.image) | quote }}
imagePullPolicy: {{ include "tokenring.pullPolicy" . }}
command:
  - sh
  - -c
  - >-
    kubectl get node "$NODE_NAME" --output 'jsonpath=zone: "{.metadata.labels.topology\.kubernetes\.io/zone}"'
    >/etc/tokenring/zone/settings.yaml
env:
  - name: NODE_NAME
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- with .Values.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext: {{- include "tokenring.containerSecurity" . | nindent 2 }}
volumeMounts:
  - {name: zone, mountPath: /etc/tokenring/zone}
  - {name: zone-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end -}}

{{- define "tokenring.zoneVolumes" -}}
- name: zone
  emptyDir: {}
# Only the init container mounts the token.
- name: zone-token
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 600}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
{{- end -}}
