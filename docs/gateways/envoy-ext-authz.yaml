# A site behind Envoy 1.33 or later, limited by a named limit. The nodes have the DNS name tokenring, and Envoy in --trusted-proxies.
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
            virtual_hosts:
            - name: site
              domains: ["*"]
              routes:
              # Uncomment this to skip health checks and static files.
              #- match: {safe_regex: {regex: '/(healthz|static(/\w[\w.-]*)+)'}}
              #  route: {cluster: application}
              #  typed_per_filter_config:
              #    envoy.filters.http.ext_authz.tokenring: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
              - {match: {prefix: /}, route: {cluster: application}}
          http_filters:
          # Add this filter after your own, so that a CORS filter answers preflights uncounted.
          # Its name differs from that of a sign-on, so that a route can skip only one of them.
          - name: envoy.filters.http.ext_authz.tokenring
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              failure_mode_allow: true
              # Every header that a limit uses in "identify". Authorization is always sent.
              # For "plan_from", add x-plan here only if route_config has "internal_only_headers: [x-plan]",
              # which removes it from clients' requests, and an earlier filter, such as jwt_authn, sets it.
              allowed_headers: {patterns: [{exact: x-api-key}]}
              http_service:
                server_uri: {uri: "http://tokenring:8080", cluster: tokenring, timeout: 0.25s}
                path_prefix: /v1/authorize/default/     # the limit name; Envoy appends the client's path, which the node ignores
                authorization_request:
                  # Only the address that Envoy has determined, never one that the client supplied.
                  headers_to_add: [{key: x-forwarded-for, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}]
                authorization_response:
                  allowed_client_headers: {patterns: [{prefix: x-ratelimit}, {prefix: ratelimit}, {exact: retry-after}]}
                  allowed_client_headers_on_success: {patterns: [{prefix: x-ratelimit}, {prefix: ratelimit}]}
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:
  - name: tokenring
    type: STRICT_DNS
    connect_timeout: 1s     # includes a TLS handshake
    # Skips a node that is dead, stalled or stopping. Checks are not retried, since the node may have counted them.
    health_checks:
    - http_health_check: {path: /readyz}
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
    # Closes idle connections to a host that is gone. The times are in seconds.
    upstream_connection_options:
      tcp_keepalive: {keepalive_time: 10, keepalive_interval: 1, keepalive_probes: 2}
    load_assignment:
      cluster_name: tokenring
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: tokenring, port_value: 8080}}}}]}]
    # TLS: uncomment this. Every node's certificate must have the name "tokenring", as those from `tokenring init` do.
    #transport_socket:
    #  name: envoy.transport_sockets.tls
    #  typed_config:
    #    "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    #    common_tls_context:
    #      validation_context:
    #        trusted_ca: {filename: /etc/tokenring/ca.crt}
    #        match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: tokenring}}]
  - name: application
    load_assignment:
      cluster_name: application
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 3000}}}}]}]
