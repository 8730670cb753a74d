# Every option of the chart that changes how nodes run, other than by default. conventional.yaml has the others.
image: mirror/tokenring:v1.2.3
replicas: 5
minNodes: 3
zone: {from: node, image: mirror/kubectl:v1, requireSpread: true}
cluster: shop
limits:
  - {name: default, rate: 100/m, burst: 12345678}
envoyRules:
  - {domain: shop, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 4294967295}}]}
settings:
  envoy-callers: [10.244.0.0/16]
  trusted-proxies: [127.0.0.0/8, "::1/128", 10.244.0.0/16]
  trusted-callers: []
  max-keys: 5000000
  require-secure: true
  forward-timeout: 50ms
env: [{name: TOKENRING_REDIS_URL, valueFrom: {secretKeyRef: {name: redis, key: url}}}]
resp: true
admin: {enabled: true}
drainSeconds: 15
persistence: {enabled: true, size: 10Gi, storageClassName: fast}
protectUsage: true
nodes: {gossipKeysSecret: tokenring-gossip, certificateSecret: tokenring-nodes}
clients:
  certificateSecret: tokenring-clients
  authoritySecret: tokenring-authority
  tokensSecret: tokenring-tokens
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
networkPolicy:
  clients: [{namespaceSelector: {}}]
  metrics: [{podSelector: {matchLabels: {app: prometheus}}}]
serviceMonitor: {enabled: true, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
dashboard: {enabled: true}
commonLabels: {owner: platform}
podAnnotations: {example.com/note: "1"}
podLabels: {team: shop}
podSpec:
  nodeSelector: {disk: ssd}
  imagePullSecrets: [{name: registry}]
