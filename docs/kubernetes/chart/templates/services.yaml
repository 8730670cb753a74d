{{- if include "tokenring.enabled" . -}}
{{- $service := .Values.service -}}
{{- if and $service.nodePort (eq $service.type "ClusterIP") -}}
{{- fail "service.nodePort has no effect with the type ClusterIP: set service.type to NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and $service.loadBalancerSourceRanges (ne $service.type "LoadBalancer") -}}
{{- fail "service.loadBalancerSourceRanges restricts only a load balancer: set service.type to LoadBalancer" -}}
{{- end -}}
{{- $port := int ($service.port | default 8080) -}}
{{- if or (eq $port 8081) (and .Values.resp (eq $port 6379)) -}}
{{- fail (printf "service.port is for HTTP, and the Service has %d for another protocol: expected a port such as 80 or 8080" $port) -}}
{{- end -}}
# The Service for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tokenring.name" . }}
  {{- include "tokenring.metadata" (list .) | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- if ne $service.type "ClusterIP" }}
  # Preserves client IPs. With Cluster, clients would share the bucket of a host's address.
  externalTrafficPolicy: Local
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "tokenring.labels" . | nindent 4 }}
  ports:
    - {name: http, port: {{ $port }}, targetPort: http{{ with $service.nodePort }}, nodePort: {{ int . }}{{ end }}}
    - {name: grpc, port: 8081, targetPort: grpc}
    {{- if .Values.resp }}
    - {name: resp, port: 6379, targetPort: resp}
    {{- end }}
---
# The headless Service for peer discovery.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tokenring.name" . }}-nodes
  {{- include "tokenring.metadata" (list . (dict "app.kubernetes.io/component" "nodes")) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must discover each other before they become ready.
  publishNotReadyAddresses: true
  selector: {{- include "tokenring.labels" . | nindent 4 }}
  ports:
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: peer, port: 7947, targetPort: peer}
    - {name: metrics, port: 9090, targetPort: metrics}
{{- with include "tokenring.adminPort" . }}
---
# A Service of its own, so that a load balancer for clients does not publish the admin API.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tokenring.name" $ }}-admin
  {{- include "tokenring.metadata" (list $ (dict "app.kubernetes.io/component" "admin")) | nindent 2 }}
spec:
  selector: {{- include "tokenring.labels" $ | nindent 4 }}
  ports:
    - {name: admin, port: {{ . }}, targetPort: admin}
{{- end }}
{{- end }}
