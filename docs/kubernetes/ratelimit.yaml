# A three-pod Envoy rate limit service that replaces envoyproxy/ratelimit and its Redis. Set your image and rules
# below. See docs/envoy.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ratelimit-config
data:
  config.yaml: |
    domain: ratelimit
    descriptors:
    - key: PATH
      value: /checkout
      rate_limit: {unit: minute, requests_per_unit: 5}
    - key: PATH
      rate_limit: {unit: minute, requests_per_unit: 300}
---
apiVersion: v1
kind: Service
metadata:
  name: ratelimit
  labels: {app: ratelimit}
spec:
  selector: {app: ratelimit}
  ports:
  # Numbers, since the pods that this file replaces may not name their ports. They would leave the Service at once.
  - {name: http, port: 8080, targetPort: 8080}
  - {name: grpc, port: 8081, targetPort: 8081, appProtocol: grpc}
---
# The headless Service for peer discovery. It must not select the pods of envoyproxy/ratelimit, or the first new pod waits for them.
apiVersion: v1
kind: Service
metadata:
  name: ratelimit-nodes
  labels: {app: ratelimit}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {tokenring: ratelimit}
  ports:
  - {name: gossip, port: 7946, targetPort: gossip}
  - {name: peer, port: 7947, targetPort: peer}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ratelimit
  labels: {app: ratelimit}
spec:
  # Counters are in memory, and survive an update only if pods are replaced one at a time.
  replicas: 3
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  # Time to replicate the counters of a new pod before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {app: ratelimit}
  template:
    metadata:
      labels: {app: ratelimit, tokenring: ratelimit}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The image sets its user. Omitting IDs here lets OpenShift assign its own.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      # Keeps a counter and its replica on different hosts.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: ratelimit}
      # Counts only the pods of one revision, so that zones are even after an update.
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app: ratelimit}
        matchLabelKeys: [pod-template-hash]
      containers:
      - name: ratelimit
        image: tokenring:latest
        command: ["/bin/ratelimit"]
        env:
        - {name: TOKENRING_JOIN, value: "ratelimit-nodes:7946"}
        # With cached DNS, pods would otherwise be ready before they have found each other. Remove it for a single pod with an
        # image older than v0.5.0.
        - {name: TOKENRING_UNREADY_ALONE, value: "true"}
        # Keeps a counter and its replica in different zones, on Kubernetes 1.35 and later. Remove it if all pods are
        # in one zone.
        - name: TOKENRING_ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        - {name: RUNTIME_ROOT, value: /data}
        - {name: RUNTIME_SUBDIRECTORY, value: ratelimit}
        - {name: LOG_LEVEL, value: info}
        # Without this, a pod with invalid rules reports healthy, as the reference server does.
        - {name: HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED, value: "true"}
        # The networks of your Envoys. Needed if they have global IPv6 addresses outside the pod's own /64.
        # - {name: TOKENRING_ENVOY_CALLERS, value: "2001:db8:1::/56"}
        # With failure_mode_deny in Envoy: also deny while the owner of a counter does not respond.
        # - {name: TOKENRING_ON_FAILURE, value: deny}
        # Stops the minority of a network partition. Above half of replicas plus maxSurge, and below replicas: 4 for 5 or 6.
        # - {name: TOKENRING_MIN_NODES, value: "4"}
        ports:
        - {name: http, containerPort: 8080}
        - {name: grpc, containerPort: 8081}
        - {name: gossip, containerPort: 7946}
        - {name: peer, containerPort: 7947}
        startupProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
          failureThreshold: 60
        # Not /healthcheck: restarting does not help a pod that is waiting for rules or peers.
        livenessProbe:
          httpGet: {path: /healthz, port: http}
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /healthcheck, port: http}
          periodSeconds: 2
          timeoutSeconds: 2
          failureThreshold: 2
        # Pods evict counters to stay within limits.memory. See docs/operations.md for the sizing rule.
        resources:
          requests: {cpu: 250m, memory: 512Mi}
          limits: {memory: 1Gi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /data/ratelimit/config}
      volumes:
      - name: config
        configMap: {name: ratelimit-config}
---
# Losing two pods at once can lose both a counter and its replica.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ratelimit
  labels: {app: ratelimit}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: ratelimit}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ratelimit
  labels: {app: ratelimit}
spec:
  podSelector:
    matchLabels: {app: ratelimit}
  policyTypes: [Ingress]
  ingress:
  # The gossip and peer ports have no authentication: a pod that reaches them can join and change counters.
  - from:
    - podSelector:
        matchLabels: {app: ratelimit}
    ports:
    - {protocol: TCP, port: 7946}
    - {protocol: UDP, port: 7946}
    - {protocol: TCP, port: 7947}
  # HTTP, gRPC, and the metrics of USE_PROMETHEUS. Add "from" to admit only your Envoys and your Prometheus.
  - ports:
    - {protocol: TCP, port: 8080}
    - {protocol: TCP, port: 8081}
    - {protocol: TCP, port: 9090}
