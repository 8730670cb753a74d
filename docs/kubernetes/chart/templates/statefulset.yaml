{{- if include "tokenring.enabled" . -}}
{{- include "tokenring.refuse"
  (list "podLabels" .Values.podLabels "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
{{- if hasKey .Values.podSpec "volumes" }}{{ fail "podSpec cannot have volumes, which the chart sets itself: use extraVolumes" }}{{ end }}
{{- include "tokenring.refuse"
  (list "podSpec" .Values.podSpec "containers" "terminationGracePeriodSeconds") -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "tokenring.name" .) -}}
{{- if $running }}{{ include "tokenring.checkUpgrade" (list . $running) }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
spec:
  serviceName: {{ include "tokenring.name" . }}-nodes
  {{- /* Without the value, the count of an autoscaler or of kubectl scale stays. Omitting a field that Helm has set would reset it to 1. */}}
  {{- $replicas := ternary (dig "spec" "replicas" nil $running) .Values.replicas (kindIs "invalid" .Values.replicas) }}
  {{- if not (kindIs "invalid" $replicas) }}
  replicas: {{ int $replicas }}
  {{- end }}
  # After a full cluster restart, each pod waits for the previous members, so they must start in parallel.
  podManagementPolicy: Parallel
  # A margin for a new pod to replicate its buckets. Older Kubernetes versions ignore it, and the handover does not need it.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "tokenring.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tokenring.allLabels" (list . .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # Covers the handover, --drain and closing connections.
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 20 }}
      {{- include "tokenring.podSpec" . | nindent 6 }}
      containers:
        - name: tokenring
          image: {{ include "tokenring.nodeImage" . | quote }}
          imagePullPolicy: {{ include "tokenring.pullPolicy" . }}
          args: {{- include "tokenring.args" . | nindent 12 }}
          env:
            # Pod names are stable, so a replacement pod owns the same keys.
            - name: TOKENRING_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TOKENRING_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- if eq (include "tokenring.zoneFrom" .) "pod" }}
            # Kubernetes 1.35 and later copy this label from the Node. Without it, the pod has no zone.
            # Remove the variable if all pods are in one zone.
            - name: TOKENRING_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          # Gossip also uses UDP. It is omitted because kubectl merges entries with the same port number.
          ports:
            - {name: http, containerPort: 8080}
            - {name: grpc, containerPort: 8081}
            {{- if .Values.resp }}
            - {name: resp, containerPort: 6379}
            {{- end }}
            {{- with include "tokenring.adminPort" . }}
            - {name: admin, containerPort: {{ . }}}
            {{- end }}
            - {name: metrics, containerPort: 9090}
            - {name: gossip, containerPort: 7946}
            - {name: peer, containerPort: 7947}
          # Loading a large snapshot takes several seconds.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ include "tokenring.scheme" . }}}
            periodSeconds: 1
            failureThreshold: 60
          # Checks only that the process responds. A node that is waiting for peers must not be restarted.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ include "tokenring.scheme" . }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Fails as soon as shutdown starts. The node keeps serving during the handover and --drain.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ include "tokenring.scheme" . }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext: {{- include "tokenring.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: limits, mountPath: /etc/tokenring/limits, readOnly: true}
            {{- if include "tokenring.readsNode" . }}
            - {name: zone, mountPath: /etc/tokenring/zone, readOnly: true}
            {{- end }}
            {{- if .Values.envoyRules }}
            - {name: envoy, mountPath: /etc/tokenring/envoy, readOnly: true}
            {{- end }}
            {{- range $dir, $secret := include "tokenring.secrets" . | fromYaml }}
            {{- if $secret }}
            - {name: {{ $dir }}, mountPath: /etc/tokenring/{{ $dir }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: limits
          configMap: {name: {{ include "tokenring.name" . }}-limits}
        {{- if include "tokenring.readsNode" . }}
        {{- include "tokenring.zoneVolumes" . | nindent 8 }}
        {{- end }}
        {{- if .Values.envoyRules }}
        - name: envoy
          configMap: {name: {{ include "tokenring.name" . }}-envoy}
        {{- end }}
        {{- range $dir, $secret := include "tokenring.secrets" . | fromYaml }}
        {{- if $secret }}
        - name: {{ $dir }}
          # Nodes warn about world-readable secrets.
          secret: {secretName: {{ $secret }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
  {{- end }}
{{- end }}
