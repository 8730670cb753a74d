# A site behind Envoy 1.33 or later, limited by the rules in --envoy-config. The nodes have the DNS name tokenring.
# That name must list every node: with the Helm chart, use tokenring-nodes.
# Behind other proxies, set xff_num_trusted_hops to their number.
static_resources:
  listeners:
  - address: {socket_address: {address: 0.0.0.0, port_value: 8000}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: site
          use_remote_address: true
          upgrade_configs: [{upgrade_type: websocket}]
          route_config:
            internal_only_headers: [x-user]     # removed from clients' requests; an earlier filter, such as jwt_authn, sets it
            virtual_hosts:
            - name: site
              domains: ["*"]
              routes:
              # Uncomment this to skip health checks and static files.
              #- match: {safe_regex: {regex: '/(healthz|static(/\w[\w.-]*)+)'}}
              #  route: {cluster: application}
              #  typed_per_filter_config:
              #    envoy.filters.http.ratelimit: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
              - {match: {prefix: /}, route: {cluster: application}}
              rate_limits:
              - actions: [{masked_remote_address: {v6_prefix_mask_len: 64}}]      # also limits requests without x-user
              - actions: [{request_headers: {header_name: x-user, descriptor_key: user}}]
          http_filters:
          # Add this filter after your own, so that a CORS filter answers preflights uncounted.
          - name: envoy.filters.http.ratelimit
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: shop
              timeout: 0.25s     # 20 ms by default
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              enable_retry_after_header: true     # delete this line for an Envoy before 1.40
              rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: tokenring}}}
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:
  - name: tokenring
    type: STRICT_DNS
    connect_timeout: 1s     # includes a TLS handshake
    # Skips a node that is dead, stalled or stopping. Checks are not retried, since the node may have counted them.
    health_checks:
    - grpc_health_check: {}
      interval: 0.5s
      no_traffic_interval: 0.5s     # 60 s by default
      timeout: 0.5s
      unhealthy_threshold: 2
      healthy_threshold: 1
    # Calls unhealthy nodes only if no other is left. By default, Envoy does so once fewer than half are healthy.
    common_lb_config: {healthy_panic_threshold: {value: 1}}
    # Envoy fails open for checks beyond these thresholds, which are 1024 by default. Keep max_connections of all Envoys
    # below the nodes' --max-conns.
    circuit_breakers:
      thresholds: [{max_connections: 6000, max_pending_requests: 1000000, max_requests: 1000000}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options:
            max_concurrent_streams: 100     # as nodes allow; they would refuse the rest of a burst on a new connection
            # Closes connections to a host that hangs. Nodes refuse pings that are less than 5 s apart.
            connection_keepalive: {interval: 10s, timeout: 2s}
    load_assignment:
      cluster_name: tokenring
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: tokenring, port_value: 8081}}}}]}]
    # TLS: uncomment this. Every node's certificate must have the name "tokenring", as those from `tokenring init` do.
    #transport_socket:
    #  name: envoy.transport_sockets.tls
    #  typed_config:
    #    "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    #    common_tls_context:
    #      alpn_protocols: [h2]     # gRPC refuses a connection without it
    #      validation_context:
    #        trusted_ca: {filename: /etc/tokenring/ca.crt}
    #        match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: tokenring}}]
  - name: application
    load_assignment:
      cluster_name: application
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 3000}}}}]}]
