# For use as a subchart. If false, the chart renders nothing.
# enabled: true

# The chart uses these two global values of a parent chart.
# global:
#   imageRegistry: REGISTRY       # used if the image has no registry
#   imagePullSecrets: [SECRET]    # added to those in podSpec

# Container image, as one string or in parts. Build it from the repository's Dockerfile. Defaults to tokenring.
# image: REGISTRY/tokenring:v1
# image:
#   registry: REGISTRY
#   repository: tokenring
#   tag: v1                       # defaults to the chart's appVersion, unless there is a digest
#   digest: ""
#   pullPolicy: Always            # replaces imagePullPolicy
#   pullSecrets: [SECRET]         # added to imagePullSecrets
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Name of the objects, at most 50 characters. Defaults to RELEASE-tokenring, or RELEASE if that contains "tokenring".
# Changing it replaces all pods at once and leaves their volumes behind.
fullnameOverride: ""

# Labels for all objects and pods. Selectors do not use them.
commonLabels: {}

# Number of nodes. Three tolerate the loss of any one. Set it to null if an autoscaler or kubectl scale chooses the number.
replicas: 3

# A pod that reaches fewer pods than this, itself included, stops deciding, and failure policies apply. With
# on_failure: deny, a limit then holds during a network partition. Must be above half of replicas and should be
# below replicas, such as 2 of 3 or 4 of 6. 0 sets no minimum.
minNodes: 0

# Pods that know their availability zone replicate their buckets to another zone.
zone:
  # Where a pod reads the label topology.kubernetes.io/zone:
  #   pod    From itself. Kubernetes 1.35 and later copy the label from the Node. Without it, the pod has no zone.
  #   node   From its Node, in an init container. Works on all versions, and creates a ClusterRole to get Nodes.
  #   none   Nowhere. Use this if all pods are in one zone, where the alert for zones would never stop firing.
  from: pod
  image: ""                 # for from: node; must contain sh and kubectl
  requireSpread: false      # leave a pod pending if it would make zones uneven; Nodes must have the label

# Contents of the limits file, reloaded without a restart. See docs/limits.md.
limits:
  - name: default
    rate: 1/s
    burst: 10

# Rules for the Envoy rate limit service, one entry per domain, reloaded without a restart. Requires
# settings.envoy-callers. See docs/envoy.md.
envoyRules: []
  # - domain: shop
  #   descriptors:
  #     - {key: user, rate_limit: {unit: minute, requests_per_unit: 5}}

# A hook runs `tokenring validate` on limits and envoyRules, so that a mistake fails the install or upgrade. To see why:
#   kubectl logs --all-containers --tail=-1 -l app.kubernetes.io/name=tokenring-validate
validation:
  enabled: true
  resources: {}             # defaults to those of the nodes

# Additional `tokenring serve` settings, by flag name. Helm rejects settings that have a dedicated value
# below, such as drain, or that the chart manages, such as join.
settings: {}
  # trusted-proxies: [10.244.0.0/16]      # proxies that may forward a client's address: docs/gateways.md
  # trusted-callers: [10.244.0.0/16]      # clients that may send a key: docs/security.md
  # envoy-callers: [10.244.0.0/16]        # Envoys that may call the rate limit service: docs/envoy.md
  # max-keys: 500000
  # require-secure: true

# Environment variables of the container, for example to read redis-url from a Secret.
env: []
  # - name: TOKENRING_REDIS_URL
  #   valueFrom: {secretKeyRef: {name: redis, key: url}}
envFrom: []
  # - secretRef: {name: tokenring-settings}

# Additional volumes, for example for the CA of a Redis server. Name its file in SSL_CERT_FILE under env.
extraVolumes: []
  # - {name: redis-ca, secret: {secretName: redis-ca}}
extraVolumeMounts: []
  # - {name: redis-ca, mountPath: /etc/redis-ca, readOnly: true}

# Unique cluster name. Defaults to NAMESPACE.RELEASE. Do not change it in a running cluster: nodes with
# different cluster names do not share limits.
cluster: ""

# How long a terminating pod keeps serving after it has handed over its buckets. Must be longer than load
# balancers take to remove the pod. The termination grace period is this value plus 20 s.
drainSeconds: 10

# A persistent volume per pod preserves buckets and runtime limit changes across a full cluster restart.
# Without it, a pod's saved state survives container restarts but not pod replacement.
persistence:
  enabled: false
  size: 1Gi
  storageClassName: ""      # empty selects the default StorageClass

# Refuse limits, edits and resets that would erase billed usage, that of a quota with keep_usage. Set it, together with
# persistence, if you write invoices. See docs/plans.md.
protectUsage: false

# Secrets for gossip encryption and mTLS between nodes. Set both or neither. All pods can share one
# certificate. In a running release, add them together with settings.accept-plain: true, and remove that setting in a
# second upgrade. See docs/security.md.
nodes:
  gossipKeysSecret: ""      # contains gossip.keys
  certificateSecret: ""     # contains tls.crt, tls.key and ca.crt, as issued by cert-manager

# Secrets for TLS and authentication of clients, gateways and metrics scrapers.
clients:
  certificateSecret: ""     # contains tls.crt and tls.key
  authoritySecret: ""       # contains ca.crt; clients with a certificate from this CA are trusted (mTLS)
  tokensSecret: ""          # contains tokens.yaml

# Serve the Redis protocol on port 6379. Clients must be trusted callers. See docs/redis-clients.md.
resp: false

# Serve the admin API to other pods, at port 8082 of the Service NAME-admin. Requires clients.tokensSecret. Add that
# name to the certificate in clients.certificateSecret, without which tokens are sent in plain text. A settings.admin
# that is not on loopback has the same effect, with its own port.
admin:
  enabled: false

# The Service for clients. Use NodePort or LoadBalancer for clients outside the Kubernetes cluster.
service:
  type: ClusterIP
  port: 8080                # for HTTP
  nodePort: ""              # for HTTP; empty lets Kubernetes choose
  loadBalancerSourceRanges: []
  annotations: {}

# Without a NetworkPolicy or the Secrets under `nodes`, any pod can join the cluster. Each list is the `from`
# field of an ingress rule. An empty list allows all sources.
networkPolicy:
  enabled: true
  clients: []               # sources allowed on the HTTP, gRPC and Redis protocol ports
  metrics: []               # sources allowed on the metrics port
  admin: []                 # sources allowed on the admin port; if empty, those of clients

# Create a ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}                # must match your Prometheus's serviceMonitorSelector
  relabelings: []
  metricRelabelings: []

# Create a PrometheusRule with the alerts of docs/monitoring. They cover all releases, so enable it in only one.
prometheusRule:
  enabled: false
  labels: {}                # must match your Prometheus's ruleSelector

# Create a ConfigMap with the dashboard of docs/monitoring, for Grafana's sidecar.
dashboard:
  enabled: false
  labels: {}                # defaults to grafana_dashboard: "1"

# Lets kubectl drain evict only one pod at a time. Losing two at once can reset buckets.
podDisruptionBudget:
  enabled: true

# Nodes do not call the Kubernetes API. With zone.from: node and no name, the chart always creates an account.
serviceAccount:
  create: false
  name: ""                  # defaults to the name of the objects with create, and otherwise to the default account
  annotations: {}           # of an account that the chart creates

# Nodes evict buckets to stay within limits.memory. See docs/operations.md for the sizing rule.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 1Gi}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Additional pod spec fields, such as priorityClassName, but not containers or volumes. They are merged with the
# defaults below. Set a field to null to remove it.
# Pods prefer different zones and hosts. Setting topologySpreadConstraints replaces both preferences. Setting
# affinity.podAntiAffinity replaces the host preference that works without zone labels.
podSpec:
  automountServiceAccountToken: false
  # Nodes do not need the Service environment variables.
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    # OpenShift assigns these three IDs itself: set them to null there.
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
