# The values that most charts have.
fullnameOverride: limiter
commonLabels: {owner: platform, team: all}
podLabels: {team: shop}
image: {registry: a.example, repository: team/tokenring, tag: "1.10", pullPolicy: Always, pullSecrets: [first]}
imagePullSecrets: [{name: second}]
envFrom: [{secretRef: {name: settings}}]
extraVolumes: [{name: redis-ca, secret: {secretName: redis-ca}}]
extraVolumeMounts: [{name: redis-ca, mountPath: /etc/redis-ca}]
serviceAccount: {create: true, annotations: {example.com/role: limiter}}
service: {type: LoadBalancer, port: 80, nodePort: 30080, loadBalancerSourceRanges: [10.0.0.0/8]}
serviceMonitor:
  enabled: true
  relabelings: [{targetLabel: region, replacement: eu}]
  metricRelabelings: [{action: drop, regex: go_.*, sourceLabels: [__name__]}]
prometheusRule: {enabled: true}
dashboard: {enabled: true}
podDisruptionBudget: {enabled: false}
nodeSelector: {disk: ssd}
tolerations: [{key: edge, operator: Exists}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]
persistence: {enabled: true}
