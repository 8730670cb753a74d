# Tests for alerts.yaml. Run them with:
# promtool test rules alerts_test.yaml
#
# Jobs named "failing" must trigger the alert. Jobs named "healthy" show a similar pattern that must not. Most
# expressions return every alert that fired at any time during the test.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: All nodes are down, but not one node for ten minutes
    interval: 1m
    input_series:
      - {series: 'up{job="failing", instance="1"}', values: 1x9 0x20}
      - {series: 'up{job="failing", instance="2"}', values: 1x9 0x20}
      - {series: 'tokenring_members{job="failing", instance="1"}', values: 2x9 stale}
      - {series: 'tokenring_members{job="failing", instance="2"}', values: 2x9 stale}
      - {series: 'up{job="healthy", instance="1"}', values: 1x9 0x9 1x10}
      - {series: 'up{job="healthy", instance="2"}', values: 1x30}
      - {series: 'tokenring_members{job="healthy", instance="1"}', values: 2x9 stale _x8 2x10}
      - {series: 'tokenring_members{job="healthy", instance="2"}', values: 2x9 1x9 2x10}
      - {series: 'up{job="another application", instance="1"}', values: 0x30}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: [{labels: '{alertname="TokenringDown", job="failing"}', value: 1}]

  - name: All pods are gone, but not replaced by others
    interval: 1m
    input_series:
      - {series: 'up{job="failing", instance="1"}', values: 1x9 stale}
      - {series: 'tokenring_members{job="failing", instance="1"}', values: 1x9 stale}
      - {series: 'up{job="healthy", instance="1"}', values: 1x9 stale}
      - {series: 'tokenring_members{job="healthy", instance="1"}', values: 1x9 stale}
      - {series: 'up{job="healthy", instance="2"}', values: _x11 1x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: [{labels: '{alertname="TokenringDown", job="failing"}', value: 1}]

  - name: Redis is full, but not a failover of Redis
    interval: 1m
    input_series:
      - {series: 'tokenring_redis_refused_writes_total{job="failing", cause="OOM"}', values: 0x9 0+240x20}
      - {series: 'tokenring_redis_refused_writes_total{job="healthy", cause="READONLY"}', values: 2x9 50x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: [{labels: '{alertname="TokenringRedisRefusesWrites", job="failing"}', value: 1}]

  - name: One of two nodes stays down, but not a removed target
    interval: 1m
    input_series:
      - {series: 'up{job="failing", instance="1"}', values: 1x9 0x20}
      - {series: 'up{job="failing", instance="2"}', values: 1x30}
      - {series: 'tokenring_members{job="failing", instance="2"}', values: 2x9 1x20}
      - {series: 'up{job="healthy", instance="1"}', values: 1x9 stale}
      - {series: 'up{job="healthy", instance="2"}', values: 1x30}
      - {series: 'tokenring_members{job="healthy", instance="2"}', values: 2x9 1x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: [{labels: '{alertname="TokenringNodeDown", job="failing"}', value: 1}]

  - name: 1% of checks are degraded, but not a one-minute spike
    interval: 1m
    input_series:
      - {series: 'tokenring_checks_total{job="failing", limit="api", result="allowed"}', values: 0+60000x30}
      - {series: 'tokenring_degraded_total{job="failing", limit="api", policy="allow"}', values: 0+600x30}
      - {series: 'tokenring_checks_total{job="healthy", limit="api", result="allowed"}', values: 0+60000x30}
      - {series: 'tokenring_degraded_total{job="healthy", limit="api", policy="allow"}', values: 3x9 20000x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: [{labels: '{alertname="TokenringDegraded", job="failing"}', value: 1}]

  - name: A network partition or an isolated node, but not a failed node
    interval: 1m
    input_series:
      - {series: 'tokenring_members{job="failing", instance="1"}', values: 3x5 2x20}
      - {series: 'tokenring_members{job="failing", instance="2"}', values: 3x5 2x20}
      - {series: 'tokenring_members{job="failing", instance="3"}', values: 3x5 1x20}
      - {series: 'tokenring_alone{job="failing, isolated", instance="1"}', values: 1x25}
      - {series: 'tokenring_members{job="failing, isolated", instance="1"}', values: 1x25}
      - {series: 'tokenring_members{job="healthy", instance="1"}', values: 3x5 2x20}
      - {series: 'tokenring_members{job="healthy", instance="2"}', values: 3x5 2x20}
      - {series: 'tokenring_members{job="healthy", instance="3"}', values: 3x5 stale}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TokenringSplit", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringSplit", job="failing, isolated"}', value: 1}

  - name: A link stays broken, but not for a minute
    interval: 1m
    input_series:
      - {series: 'tokenring_broken_links{job="failing", instance="1", peer="node-2", port="peer", relayed="true"}', values: 1x20}
      - {series: 'tokenring_members_unreached{job="failing", instance="1"}', values: 1x20}
      - {series: 'tokenring_broken_links{job="healthy", instance="1", peer="node-2", port="peer", relayed="true"}', values: 1 1 stale}
    promql_expr_test:
      - expr: group by (alertname, job, peer, port) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TokenringLinkBroken", job="failing", peer="node-2", port="peer"}', value: 1}

  - name: A node stays slow, but not for a minute
    interval: 1m
    input_series:
      - {series: 'tokenring_slow_members{job="failing", instance="1", peer="node-2"}', values: 1x20}
      - {series: 'tokenring_slow_members{job="failing", instance="3", peer="node-2"}', values: 1x20}
      - {series: 'tokenring_slow_members{job="healthy", instance="1", peer="node-2"}', values: 1 1 stale}
    promql_expr_test:
      - expr: group by (alertname, job, peer) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TokenringNodeSlow", job="failing", peer="node-2"}', value: 1}

  - name: A port stays blocked, but not for a few minutes
    interval: 1m
    input_series:
      - {series: 'tokenring_members_unreached{job="failing", instance="1"}', values: 1x20}
      - {series: 'tokenring_members_over_tcp{job="failing, UDP blocked", instance="1"}', values: 2x20}
      - {series: 'tokenring_members_unreached{job="healthy", instance="1"}', values: 0x5 1x8 0x10}
      - {series: 'tokenring_members_over_tcp{job="healthy", instance="2"}', values: 2x8 0x10}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TokenringPortsBlocked", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringPortsBlocked", job="failing, UDP blocked"}', value: 1}

  - name: Replicas are missing or lagging, but not during a resync or on a single node
    interval: 1m
    input_series:
      - {series: 'tokenring_partitions{job="failing", state="holding"}', values: 2000x30}
      - {series: 'tokenring_partitions_replicated{job="failing"}', values: 1999x30}
      - {series: 'tokenring_replication_lag_max_seconds{job="failing, late"}', values: 0.01x5 1.5x20}
      - {series: 'tokenring_partitions{job="healthy", state="holding"}', values: 2000x30}
      - {series: 'tokenring_partitions_replicated{job="healthy"}', values: 2000x5 0x2 500x10 2000x20}
      - {series: 'tokenring_replication_lag_max_seconds{job="healthy"}', values: 0.01x5 1.5x10 0.01x10}
      - {series: 'tokenring_partitions{job="a single node", state="holding"}', values: 4093x30}
      - {series: 'tokenring_partitions_replicated{job="a single node"}', values: 0x30}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TokenringCopiesLate", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringCopiesLate", job="failing, late"}', value: 1}

  - name: A node stays below the minimum, but not each node in turn as it starts
    interval: 1m
    input_series:
      - {series: 'tokenring_below_min_nodes{job="failing", instance="1"}', values: 0x5 1x10}
      - {series: 'tokenring_below_min_nodes{job="failing", instance="2"}', values: 0x15}
      - {series: 'tokenring_below_min_nodes{job="healthy", instance="1"}', values: 1x2 0x12}
      - {series: 'tokenring_below_min_nodes{job="healthy", instance="2"}', values: 0x2 1x2 0x9}
      - {series: 'tokenring_below_min_nodes{job="healthy", instance="3"}', values: 0x5 1x2 0x6}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="TokenringBelowMinNodes", job="failing"}', value: 1}

  # The test clock starts at 0. Nodes that started at -9000 have run for hours.
  - name: Partitions stay without a replica in another zone, but not during a rolling restart or a replacement
    interval: 1m
    input_series:
      - {series: 'tokenring_partitions_without_zone_copy{job="failing", instance="1"}', values: 0x5 400x35}
      - {series: 'tokenring_partitions_replicated{job="failing", instance="1"}', values: 800x40}
      - {series: 'process_start_time_seconds{job="failing", instance="1"}', values: -9000x40}
      - {series: 'tokenring_partitions_without_zone_copy{job="failing, crash loop", instance="1"}', values: 400x40}
      - {series: 'tokenring_partitions_replicated{job="failing, crash loop", instance="1"}', values: 800x40}
      - {series: 'process_start_time_seconds{job="failing, crash loop", instance="2"}', values: 0+60x40}
      - {series: 'tokenring_partitions_without_zone_copy{job="a long rolling restart", instance="1"}', values: 0 400x31 0x7}
      - {series: 'tokenring_partitions_replicated{job="a long rolling restart", instance="1"}', values: 800x40}
      - {series: 'process_start_time_seconds{job="a long rolling restart", instance="1"}', values: -9000 60x39}
      - {series: 'process_start_time_seconds{job="a long rolling restart", instance="2"}', values: -9000x10 660x29}
      - {series: 'process_start_time_seconds{job="a long rolling restart", instance="3"}', values: -9000x20 1260x19}
      - {series: 'tokenring_partitions_without_zone_copy{job="healthy", instance="1"}', values: 0x5 400x14 0x20}
      - {series: 'tokenring_partitions_replicated{job="healthy", instance="1"}', values: 800x40}
      - {series: 'tokenring_partitions_without_zone_copy{job="a single node", instance="1"}', values: 4093x40}
      - {series: 'tokenring_partitions_replicated{job="a single node", instance="1"}', values: 0x40}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="TokenringZoneCopiesMissing", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringZoneCopiesMissing", job="failing, crash loop"}', value: 1}

  - name: The paused partitions of a minority neither raise nor hide an alert about replicas
    interval: 1m
    input_series:
      - {series: 'tokenring_below_min_nodes{job="failing", instance="1"}', values: 0x30}
      - {series: 'tokenring_partitions{job="failing", instance="1", state="holding"}', values: 4093x30}
      - {series: 'tokenring_partitions_replicated{job="failing", instance="1"}', values: 4000x30}
      - {series: 'tokenring_below_min_nodes{job="failing", instance="2"}', values: 1x30}
      - {series: 'tokenring_partitions{job="failing", instance="2", state="holding"}', values: 0x30}
      - {series: 'tokenring_partitions_replicated{job="failing", instance="2"}', values: 700x30}
      - {series: 'tokenring_partitions_without_zone_copy{job="failing", instance="2"}', values: 700x30}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TokenringBelowMinNodes", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringCopiesLate", job="failing"}', value: 1}

  - name: Buckets with usage are evicted, but not full buckets
    interval: 1m
    input_series:
      - {series: 'tokenring_evictions_total{job="failing", kind="lossy"}', values: 0+5x20}
      - {series: 'tokenring_evictions_total{job="healthy", kind="lossy"}', values: 7x20}
      - {series: 'tokenring_evictions_total{job="healthy", kind="full"}', values: 0+9000x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringBucketsDropped", job="failing"}', value: 1}]

  - name: A limit loses usage for the first time or again, but not in the past
    interval: 1m
    input_series:
      - {series: 'tokenring_evicted_usage_total{job="failing", limit="free"}', values: _x28 300x2}
      - {series: 'tokenring_evicted_usage_total{job="failing, again", limit="login"}', values: 7x28 9x2}
      - {series: 'tokenring_evicted_usage_total{job="healthy", limit="free"}', values: 7x30}
    promql_expr_test:
      - expr: group by (alertname, job, limit) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TokenringUsageEvicted", job="failing", limit="free"}', value: 1}
          - {labels: '{alertname="TokenringUsageEvicted", job="failing, again", limit="login"}', value: 1}

  - name: Headroom stays exhausted, but not during a node replacement
    interval: 1m
    input_series:
      - {series: 'tokenring_failover_capacity_ratio{job="failing"}', values: 1.05x30}
      - {series: 'tokenring_capacity_ratio{job="failing, single node", bound="memory"}', values: 0.95x30}
      - {series: 'tokenring_incomplete_replicas{job="failing, replicas"}', values: 40x30}
      - {series: 'tokenring_failover_capacity_ratio{job="healthy"}', values: 0.6x5 1.2x15 0.6x10}
      - {series: 'tokenring_capacity_ratio{job="healthy", bound="keys"}', values: 0.6x30}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TokenringNoHeadroom", job="failing"}', value: 1}
          - {labels: '{alertname="TokenringNoHeadroom", job="failing, single node"}', value: 1}
          - {labels: '{alertname="TokenringNoHeadroom", job="failing, replicas"}', value: 1}

  - name: Connections are rejected continuously, but not once
    interval: 1m
    input_series:
      - {series: 'tokenring_connections_refused_total{job="failing", of="http"}', values: 0+2x20}
      - {series: 'tokenring_connections_refused_total{job="healthy", of="http"}', values: 0x5 900x15}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringConnectionsRefused", job="failing"}', value: 1}]

  - name: A proxy keeps omitting client addresses, but not briefly
    interval: 1m
    input_series:
      - {series: 'tokenring_unidentified_total{job="failing"}', values: 0+100x25}
      - {series: 'tokenring_unidentified_total{job="healthy"}', values: 0+100x5 500x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringClientsUnidentified", job="failing"}', value: 1}]

  - name: Checks keep naming an undefined limit, but not other errors
    interval: 1m
    input_series:
      - {series: 'tokenring_checks_total{job="failing", limit="unknown", result="error"}', values: 0+100x20}
      - {series: 'tokenring_checks_total{job="healthy", limit="unknown", result="error"}', values: 0x5 3x15}
      - {series: 'tokenring_checks_total{job="healthy", limit="api", result="error"}', values: 0+100x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringLimitUnknown", job="failing"}', value: 1}]

  - name: Checks keep naming an unknown plan, but not only until it is added
    interval: 1m
    input_series:
      - {series: 'tokenring_unknown_plan_total{job="failing", limit="api"}', values: 0+100x20}
      - {series: 'tokenring_unknown_plan_total{job="healthy", limit="api"}', values: 0x5 100+100x2 300x12}
    promql_expr_test:
      - expr: group by (alertname, job, limit) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringPlanUnknown", job="failing", limit="api"}', value: 1}]

  - name: A limits file is rejected, but not a successful reload
    interval: 1m
    input_series:
      - {series: 'tokenring_limits_reloads_total{job="failing", result="error"}', values: 0x5 1x20}
      - {series: 'tokenring_limits_reloads_total{job="failing", result="success"}', values: 4x25}
      - {series: 'tokenring_limits_reloads_total{job="healthy", result="error"}', values: 1x25}
      - {series: 'tokenring_limits_reloads_total{job="healthy", result="success"}', values: 0x5 1x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringLimitsFileRefused", job="failing"}', value: 1}]
  - name: Limits files differ
    interval: 1m
    input_series:
      - {series: 'tokenring_limits_file_differs{job="failing"}', values: 0x5 2x20}
      - {series: 'tokenring_limits_file_differs{job="healthy"}', values: 0x25}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringLimitsFilesDiffer", job="failing"}', value: 1}]
  - name: Envoy rules are rejected, but not a successful reload
    interval: 1m
    input_series:
      - {series: 'tokenring_envoy_reloads_total{job="failing", result="error"}', values: 0x5 1x20}
      - {series: 'tokenring_envoy_reloads_total{job="failing", result="success"}', values: 4x25}
      - {series: 'tokenring_envoy_reloads_total{job="healthy", result="error"}', values: 1x25}
      - {series: 'tokenring_envoy_reloads_total{job="healthy", result="success"}', values: 0x5 1x20}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringEnvoyLimitsRefused", job="failing"}', value: 1}]
  - name: A service is refused continuously, but not a scanner
    interval: 1m
    input_series:
      - {series: 'tokenring_repeated_refusals_total{job="failing"}', values: 0+1x25}
      - {series: 'tokenring_repeated_refusals_total{job="healthy"}', values: 0x5 90x20}
      - {series: 'tokenring_envoy_errors_total{job="healthy", reason="refused"}', values: 0+60x25}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringCallersRefused", job="failing"}', value: 1}]
  - name: On an older node, Envoy calls are rejected continuously, but not once or for timeouts
    interval: 1m
    input_series:
      - {series: 'tokenring_envoy_errors_total{job="failing", reason="refused"}', values: 0+60x25}
      - {series: 'tokenring_envoy_errors_total{job="healthy", reason="refused"}', values: 0x5 3x20}
      - {series: 'tokenring_envoy_errors_total{job="healthy", reason="late"}', values: 0+1x25}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringCallersRefused", job="failing"}', value: 1}]
  - name: Handshakes keep failing, but not in one scan or now and then
    interval: 1m
    input_series:
      - {series: 'tokenring_tls_handshake_failures_total{job="failing", port="http", cause="untrusted"}', values: 0+1x25}
      - {series: 'tokenring_tls_handshake_failures_total{job="healthy", port="http", cause="other"}', values: 0x5 100 300 400x18}
      - {series: 'tokenring_tls_handshake_failures_total{job="healthy", port="http", cause="plaintext"}', values: 0x3 1x3 2x3 3x3 4x3 5x3 6x3}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringHandshakesFail", job="failing"}', value: 1}]
  - name: A missing client certificate fires one alert, and junk none
    interval: 1m
    input_series:
      - {series: 'tokenring_tls_handshake_failures_total{job="new", cause="no_client_certificate"}', values: 0+9x25}
      - {series: 'tokenring_repeated_refusals_total{job="new"}', values: 0+9x25}
      - {series: 'tokenring_tls_handshake_failures_total{job="old", cause="no_client_certificate"}', values: 0+9x25}
      - {series: 'tokenring_tls_handshake_failures_total{job="healthy", cause="stray"}', values: 0+9x25}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TokenringCallersRefused", job="new"}', value: 1}
          - {labels: '{alertname="TokenringHandshakesFail", job="old"}', value: 1}
  - name: A limits file is refused from the start
    interval: 1m
    input_series:
      - {series: 'tokenring_file_refused{job="failing", flag="limits"}', values: 1x25}
      - {series: 'tokenring_file_refused{job="healthy", flag="limits"}', values: 0x25}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringLimitsFileRefused", job="failing"}', value: 1}]
  - name: Tokens stay refused, but not a certificate until its key follows
    interval: 1m
    input_series:
      - {series: 'tokenring_file_refused{job="failing", flag="tokens"}', values: 0x5 1x20}
      - {series: 'tokenring_file_refused{job="healthy", flag="tls-cert"}', values: 0x5 1 0x19}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringStartupFileRefused", job="failing"}', value: 1}]
  - name: The alert resolves when a rejected limits file is corrected
    interval: 1m
    input_series:
      - {series: 'tokenring_limits_reloads_total{job="healthy", result="error"}', values: 0x5 1x50}
      - {series: 'tokenring_limits_reloads_total{job="healthy", result="success"}', values: 0x8 1x50}
    promql_expr_test:
      - expr: group by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []

  - name: Writes keep failing, but not a single failure
    interval: 1m
    input_series:
      - {series: 'tokenring_data_errors_total{job="failing", instance="1"}', values: 0+2x20}
      - {series: 'tokenring_data_errors_total{job="healthy", instance="1"}', values: 0x5 1x15}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringStateNotKept", job="failing"}', value: 1}]

  - name: A non-member keeps connecting to the peer ports, but not a single scan
    interval: 1m
    input_series:
      - {series: 'tokenring_peer_refused_total{job="failing", kind="malformed"}', values: 0+1x90}
      - {series: 'tokenring_peer_refused_total{job="healthy", kind="malformed"}', values: 0+50x20 1000x70}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 90m
        exp_samples: [{labels: '{alertname="TokenringStrangers", job="failing"}', value: 1}]

  - name: A clock stays a minute ahead, but not for three minutes
    interval: 1m
    input_series:
      - {series: 'tokenring_clock_behind_seconds{job="failing", instance="1"}', values: -60x20}
      - {series: 'tokenring_clock_behind_seconds{job="failing", instance="2"}', values: 0x20}
      - {series: 'tokenring_clock_behind_seconds{job="healthy", instance="1"}', values: 3x20}
      - {series: 'tokenring_clock_behind_seconds{job="healthy", instance="2"}', values: 0x5 -60x3 0x10}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringClockWrong", job="failing"}', value: 1}]

  - name: A gap in usage reports stays open, but not during a reboot
    interval: 1m
    input_series:
      - {series: 'tokenring_usage_gaps{job="failing", instance="1"}', values: 0x5 1x20}
      - {series: 'tokenring_usage_gaps{job="healthy", instance="1"}', values: 0x5 1x5 0x15}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="TokenringUsageGap", job="failing"}', value: 1}]

  - name: Redis is evicting keys, but not before a node started
    interval: 1m
    input_series:
      - {series: 'tokenring_redis_evicted_keys{job="failing", instance="1"}', values: 0+10x20}
      - {series: 'tokenring_redis_evicted_keys{job="failing", instance="2"}', values: 0+10x20}
      - {series: 'tokenring_redis_evicted_keys{job="healthy", instance="1"}', values: 800x20}
      - {series: 'tokenring_redis_evicted_keys{job="healthy", instance="2"}', values: _x5 0 800x15}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TokenringRedisEvicts", job="failing"}', value: 1}]

  # The test clock starts at 0, so these values are 13 and 15 days.
  - name: A certificate expires in 13 days, but not in 15
    interval: 1m
    input_series:
      - {series: 'tokenring_certificate_expiry_timestamp_seconds{job="failing", to="clients"}', values: 1123200x5}
      - {series: 'tokenring_certificate_expiry_timestamp_seconds{job="healthy", to="clients"}', values: 1296000x5}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 5m
        exp_samples: [{labels: '{alertname="TokenringCertificateExpires", job="failing"}', value: 1}]

  # The last two tests use values typical of three nodes under load on a busy host.
  - name: No alert when a killed node is replaced after ten minutes
    interval: 1m
    input_series:
      - {series: 'up{job="healthy", instance="1"}', values: 1x60}
      - {series: 'up{job="healthy", instance="2"}', values: 1x60}
      - {series: 'up{job="healthy", instance="3"}', values: 1x9 0x9 stale}
      - {series: 'up{job="healthy", instance="4"}', values: _x20 1x40}
      - {series: 'tokenring_members{job="healthy", instance="1"}', values: 3x9 2x9 3x40}
      - {series: 'tokenring_members{job="healthy", instance="2"}', values: 3x9 2x9 3x40}
      - {series: 'tokenring_members{job="healthy", instance="3"}', values: 3x9 stale}
      - {series: 'tokenring_members{job="healthy", instance="4"}', values: _x20 2 3x40}
      - {series: 'tokenring_members_unreached{job="healthy", instance="1"}', values: 0x60}
      - {series: 'tokenring_checks_total{job="healthy", instance="1", limit="api", result="allowed"}', values: 0+6000x60}
      - {series: 'tokenring_degraded_total{job="healthy", instance="1", limit="api", policy="allow"}', values: 1x9 300x9 304x40}
      - {series: 'tokenring_partitions{job="healthy", instance="1", state="holding"}', values: 1436x9 2167x9 1436x40}
      - {series: 'tokenring_partitions_replicated{job="healthy", instance="1"}', values: 1436x9 0 2167x8 1043 1436x40}
      - {series: 'tokenring_replication_lag_max_seconds{job="healthy", instance="1"}', values: 0.08x9 1.2 0.09x8 2 0.01x40}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 1h
        exp_samples: []

  # Each node in turn leaves, is down for 30 seconds and restarts with reset counters. Three rounds simulate a larger
  # cluster.
  - name: No alert during a rolling upgrade
    interval: 30s
    input_series:
      - {series: 'up{job="healthy", instance="1"}', values: 1 1 0 1 1 1 1 1 1 1 1 0 1 1 1 1 1 1 1 1 0 1 1 1 1 1 1 1 1x60}
      - {series: 'up{job="healthy", instance="2"}', values: 1 1 1 1 1 0 1 1 1 1 1 1 1 1 0 1 1 1 1 1 1 1 1 0 1 1 1 1 1x60}
      - {series: 'up{job="healthy", instance="3"}', values: 1 1 1 1 1 1 1 1 0 1 1 1 1 1 1 1 1 0 1 1 1 1 1 1 1 1 0 1 1x60}
      - {series: 'tokenring_members{job="healthy", instance="1"}', values: 3 2 stale 2 2 2 2 2 2 3 2 stale 2 2 2 2 2 2 3 2 stale 2 2 2 2 2 2 3x60}
      - {series: 'tokenring_members{job="healthy", instance="2"}', values: 3 2 2 2 2 stale 2 2 2 3 2 2 2 2 stale 2 2 2 3 2 2 2 2 stale 2 2 2 3x60}
      - {series: 'tokenring_members{job="healthy", instance="3"}', values: 3 2 2 2 2 2 2 2 stale 3 2 2 2 2 2 2 2 stale 3 2 2 2 2 2 2 2 stale 3x60}
      - {series: 'tokenring_partitions{job="healthy", instance="2", state="holding"}', values: 1442 2153 2153 1442x80}
      - {series: 'tokenring_partitions_replicated{job="healthy", instance="2"}', values: 1442 785 2153 1071 0 292 1442 785 2153 1071 1442x80}
      - {series: 'tokenring_replication_lag_max_seconds{job="healthy", instance="2"}', values: 0.05 1.1 2.2 2.2 0.3 1.8 1.8 0.4 1.5 1.5 0.01x80}
      - {series: 'tokenring_checks_total{job="healthy", instance="1", limit="api", result="allowed"}', values: 0 3000 stale 0+3000x80}
      - {series: 'tokenring_redis_evicted_keys{job="healthy", instance="1"}', values: 70 70 stale 0 70x80}
      - {series: 'tokenring_redis_evicted_keys{job="healthy", instance="2"}', values: 70x80}
    promql_expr_test:
      - expr: group by (alertname, job) (last_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 40m
        exp_samples: []
