# What the chart beside this file renders with its defaults, written by:
#
#   make kubernetes MANIFEST=write

# Losing two pods at once can lose both a bucket and its replica.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tokenring
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
spec:
  maxUnavailable: 1
  # An unready pod must not block kubectl drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: tokenring
      app.kubernetes.io/instance: tokenring
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: tokenring-limits
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
data:
  limits.yaml: |
    limits:
    - burst: 10
      name: default
      rate: 1/s
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tokenring
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tokenring
      app.kubernetes.io/instance: tokenring
  policyTypes: [Ingress]
  ingress:
    # Only Tokenring pods can reach the gossip and peer ports.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: tokenring
              app.kubernetes.io/instance: tokenring
      ports:
        - {protocol: TCP, port: 7946}
        - {protocol: UDP, port: 7946}
        - {protocol: TCP, port: 7947}
    - ports:
        - {protocol: TCP, port: 8080}
        - {protocol: TCP, port: 8081}
    - ports:
        - {protocol: TCP, port: 9090}
---
# The Service for clients.
apiVersion: v1
kind: Service
metadata:
  name: tokenring
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
  ports:
    - {name: http, port: 8080, targetPort: http}
    - {name: grpc, port: 8081, targetPort: grpc}
---
# The headless Service for peer discovery.
apiVersion: v1
kind: Service
metadata:
  name: tokenring-nodes
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must discover each other before they become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
  ports:
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: peer, port: 7947, targetPort: peer}
    - {name: metrics, port: 9090, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tokenring
  labels:
    app.kubernetes.io/name: tokenring
    app.kubernetes.io/instance: tokenring
spec:
  serviceName: tokenring-nodes
  replicas: 3
  # After a full cluster restart, each pod waits for the previous members, so they must start in parallel.
  podManagementPolicy: Parallel
  # A margin for a new pod to replicate its buckets. Older Kubernetes versions ignore it, and the handover does not need it.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: tokenring
      app.kubernetes.io/instance: tokenring
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tokenring
        app.kubernetes.io/instance: tokenring
    spec:
      # Covers the handover, --drain and closing connections.
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: tokenring
                  app.kubernetes.io/name: tokenring
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: tokenring
            app.kubernetes.io/name: tokenring
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: tokenring
            app.kubernetes.io/name: tokenring
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: tokenring
          image: "tokenring"
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --cluster=$(POD_NAMESPACE).tokenring
            - --join=tokenring-nodes:7946
            - --unready-alone
            - --metrics=:9090
            - --limits=/etc/tokenring/limits/limits.yaml
            - --data=/data
            - --drain=10s
          env:
            # Pod names are stable, so a replacement pod owns the same keys.
            - name: TOKENRING_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TOKENRING_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Kubernetes 1.35 and later copy this label from the Node. Without it, the pod has no zone.
            # Remove the variable if all pods are in one zone.
            - name: TOKENRING_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          # Gossip also uses UDP. It is omitted because kubectl merges entries with the same port number.
          ports:
            - {name: http, containerPort: 8080}
            - {name: grpc, containerPort: 8081}
            - {name: metrics, containerPort: 9090}
            - {name: gossip, containerPort: 7946}
            - {name: peer, containerPort: 7947}
          # Loading a large snapshot takes several seconds.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTP}
            periodSeconds: 1
            failureThreshold: 60
          # Checks only that the process responds. A node that is waiting for peers must not be restarted.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTP}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Fails as soon as shutdown starts. The node keeps serving during the handover and --drain.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: limits, mountPath: /etc/tokenring/limits, readOnly: true}
      volumes:
        - name: limits
          configMap: {name: tokenring-limits}
        - name: data
          emptyDir: {}
