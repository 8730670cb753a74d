# Prometheus alerting rules. README.md explains how to load them and how to respond to each alert.
#
# Each scrape job is treated as one cluster (on Kubernetes, each job and namespace). The rules contain no job names,
# so they apply to any number of clusters.
#
# critical: limits are not being enforced correctly. warning: some clients are affected, or the next failure would
# affect enforcement.
groups:
  - name: tokenring
    rules:
      # `up` does not identify the application, so both rules also require a Tokenring metric from the same job.
      # Deleted pods have no `up` at all. So silence the first rule for a day when you remove a cluster.
      - alert: TokenringDown
        expr: |
          group by (namespace, job) (last_over_time(tokenring_members[1d]))
            unless on (namespace, job) (up == 1 or tokenring_members)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: All nodes of {{ $labels.job }} are down
          description: >-
            Checks are failing, and most gateways fail open. Start the nodes in any order. If they are running,
            check that Prometheus can reach them.
      - alert: TokenringNodeDown
        expr: up == 0 and on (namespace, job) tokenring_members
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is down
          description: >-
            The other nodes have taken over its keys, unless they are below --min-nodes, but redundancy is reduced.
            Restart or replace the node. If it was decommissioned, remove it from the Prometheus targets.
      # Every node starts below the minimum, so this alert follows each node and not their sum.
      - alert: TokenringBelowMinNodes
        expr: tokenring_below_min_nodes == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} is below --min-nodes and has stopped deciding
          description: >-
            Failure policies decide its checks: deny rejects them all, and allow enforces a per-node share of the limit.
            Restart the missing nodes, or repair the network. Add nodes or lower --min-nodes only if the missing ones
            are really stopped.

      - alert: TokenringDegraded
        expr: |
          sum by (namespace, job) (rate(tokenring_degraded_total[5m]))
            / sum by (namespace, job) (rate(tokenring_checks_total[5m])) > 0.001
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of checks in {{ $labels.job }} are degraded"
          description: >-
            Owners are timing out. Replicas deny exhausted keys, and the failure policy decides for the others. By
            default it fails open, so those can exceed their limits.
            Check for CPU saturation, and check the logs for connectivity problems between nodes.
            If TokenringBelowMinNodes fires too, resolve that first: those nodes degrade every check.
      # During a rolling restart, one member is missing most of the time. max_over_time ignores these gaps.
      - alert: TokenringSplit
        expr: |
          min by (namespace, job) (max_over_time(tokenring_members[5m]))
            < count by (namespace, job) (tokenring_members)
            or max by (namespace, job) (tokenring_alone) > 0
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: Network partition in {{ $labels.job }}
          description: >-
            Each side allows every client the full limit, unless it is below --min-nodes. Compare `tokenring members`
            on all nodes. Check the gossip and peer ports, and that --join and --cluster are the same on every node.
      # A link counts as broken until it has worked for 15 s, so one that flaps keeps this alert firing.
      - alert: TokenringLinkBroken
        expr: max without (relayed) (tokenring_broken_links) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The link from {{ $labels.instance }} of {{ $labels.job }} to the {{ $labels.port }} port of {{ $labels.peer }} is broken or slow
          description: >-
            Other nodes relay the traffic if they can, which adds latency, and the loss of a relay can cause a network
            partition. `tokenring members` lists these links and their relays. Check the firewall, and for a slow link
            its latency, packet loss and MTU.
      - alert: TokenringNodeSlow
        expr: count by (namespace, job, peer) (max_over_time(tokenring_slow_members[1m]))
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.peer }} of {{ $labels.job }} keeps responding late to {{ $value }} of the other nodes
          description: >-
            Relaying through other nodes does not help, so checks of its keys are degraded: replicas deny exhausted keys,
            and the failure policy decides for the others. Check its CPU limit, its load and its network. If several
            nodes are named, start with the one that is late for the most nodes.
      - alert: TokenringPortsBlocked
        expr: |
          (tokenring_members_unreached > 0 or tokenring_members_over_tcp > 0)
            unless on (namespace, job, instance) tokenring_broken_links
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} cannot fully reach its peers
          description: >-
            Limits may not be shared, or failure detection is slow. The node's log names the blocked port. Open the
            gossip port for TCP and UDP and the peer port for TCP, or correct --advertise.

      # A cluster with no replicas at all has one node or runs with --replicas 0. Replication lags for a few seconds
      # after each join, so only sustained lag counts. The replicas of paused partitions would hide missing ones.
      - alert: TokenringCopiesLate
        expr: |
          (sum by (namespace, job) (tokenring_partitions_replicated unless tokenring_below_min_nodes == 1) > 0)
            < sum by (namespace, job) (tokenring_partitions{state="holding"})
            or max by (namespace, job) (min_over_time(tokenring_replication_lag_max_seconds[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Replicas in {{ $labels.job }} are missing or lag by more than a second
          description: >-
            Callers are not affected yet, but a node failure would lose usage. Do not stop nodes until this
            resolves. Check CPU and network load, and add nodes if it persists.
      # A rolling restart of any length keeps this alert silent: it waits until no node has started for five minutes.
      # A node in a crash loop does not count for that.
      - alert: TokenringZoneCopiesMissing
        expr: |
          sum by (namespace, job) (tokenring_partitions_without_zone_copy unless tokenring_below_min_nodes == 1) > 0
            and sum by (namespace, job) (tokenring_partitions_replicated) > 0
            unless on (namespace, job) (
              time() - process_start_time_seconds < 300 and changes(process_start_time_seconds[1h]) < 4
            )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no replica in another zone"
          description: >-
            Callers are not affected yet, but the loss of a zone would reset their buckets. Compare the zones in
            `tokenring ring`. Set --zone on every node, run the same number of nodes in at least two zones, or raise
            --max-memory in the smallest zone.
      - alert: TokenringBucketsDropped
        expr: sum by (namespace, job) (rate(tokenring_evictions_total{kind="lossy"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is at capacity and is evicting buckets"
          description: >-
            Buckets with usage are being evicted, so their clients restart with a full bucket. Raise --max-keys or
            --max-memory if the hosts have spare memory, or add nodes.
      # A series first appears with its limit's first eviction, which increase() misses.
      - alert: TokenringUsageEvicted
        expr: |
          sum by (namespace, job, limit) (
            increase(tokenring_evicted_usage_total[10m]) > 0
              or (tokenring_evicted_usage_total > 0 unless last_over_time(tokenring_evicted_usage_total[1h] offset 10m))
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has evicted usage of limit {{ $labels.limit }}"
          description: >-
            The limit's least used buckets were evicted, so their clients start again with a full bucket. Unless the
            cause is a flood of new keys, raise --max-keys or --max-memory, or add nodes.
      - alert: TokenringNoHeadroom
        expr: |
          max by (namespace, job) (tokenring_failover_capacity_ratio) >= 1
            or max by (namespace, job) (tokenring_capacity_ratio) >= 0.9
            or max by (namespace, job) (tokenring_incomplete_replicas) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot lose a node without evicting usage"
          description: >-
            After a failover, some clients would start again with a full bucket. Raise --max-keys or --max-memory,
            whichever the logs name, or add nodes.

      - alert: TokenringConnectionsRefused
        expr: sum by (namespace, job, of) (rate(tokenring_connections_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is rejecting connections ({{ $labels.of }})"
          description: >-
            A connection limit has been reached. The log names the rejected addresses. Add load balancers and
            gateways to --trusted-proxies and Envoys to --envoy-callers, raise --max-conns if the total is too low,
            and block unknown clients.
      # Nodes up to v0.5.0 count only refused Envoys.
      - alert: TokenringCallersRefused
        expr: |
          sum by (namespace, job) (
            rate(tokenring_repeated_refusals_total[5m])
            or on (namespace, job, instance) rate(tokenring_envoy_errors_total{reason="refused"}[5m])
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps refusing the checks of a caller"
          description: >-
            Most gateways and clients then fail open, so their requests are not limited. `tokenring doctor` and the log
            name the caller and the remedy. If the caller is not yours, block it.
      # A scan ends within minutes, and a stray connection comes alone. A misconfigured caller keeps trying.
      # After v0.5.0, TokenringCallersRefused covers a missing client certificate.
      - alert: TokenringHandshakesFail
        expr: |
          max by (namespace, job, port, cause) (
            increase(tokenring_tls_handshake_failures_total{cause!~"stray|no_client_certificate"}[5m])
            or (
              increase(tokenring_tls_handshake_failures_total{cause!="stray"}[5m])
              unless on (namespace, job, instance) tokenring_repeated_refusals_total
            )
          ) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: TLS handshakes keep failing on the {{ $labels.port }} port of {{ $labels.job }} ({{ $labels.cause }})
          description: >-
            Most gateways and clients then fail open, so their requests are not limited. `tokenring doctor` and the log
            name the caller and the remedy. If the caller is not yours, block it.
      - alert: TokenringClientsUnidentified
        expr: sum by (namespace, job) (rate(tokenring_unidentified_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A trusted proxy is not sending client addresses to {{ $labels.job }}
          description: >-
            Its clients share one bucket and are denied too early. Configure the proxy named in the log to send the
            client address in X-Forwarded-For, or in the header set by --client-ip-header.
      - alert: TokenringLimitUnknown
        expr: sum by (namespace, job) (rate(tokenring_checks_total{limit="unknown"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is receiving checks for an undefined limit"
          description: >-
            Gateways fail open for these requests. The gateway's log and the error response name the limit. Define
            it, or correct the name in the caller.
      - alert: TokenringPlanUnknown
        expr: sum by (namespace, job, limit) (rate(tokenring_unknown_plan_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is receiving checks with a plan that {{ $labels.limit }} does not have"
          description: >-
            These checks get the limit's own parameters without an error, so paying customers may be denied too early.
            Add the plan with tokenring limits set, or correct its name in the caller or gateway.

      # Nodes up to v0.4.0 only count reloads. For them, this alert resolves after 30 minutes or after a successful reload.
      - alert: TokenringLimitsFileRefused
        expr: |
          sum by (namespace, job) (increase(tokenring_limits_reloads_total{result="error"}[30m])) > 0
            unless sum by (namespace, job) (increase(tokenring_limits_reloads_total{result="success"}[30m])) > 0
            or max by (namespace, job) (tokenring_file_refused{flag="limits"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} failed to reload the limits file"
          description: >-
            The previous limits remain in effect. The file is invalid, or it would invalidate overrides. A node that has no
            earlier limits cannot start with an invalid file. Correct what the log names.
      - alert: TokenringLimitsFilesDiffer
        expr: max by (namespace, job) (tokenring_limits_file_differs) > 0
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} have different limits files"
          description: >-
            The same check may get different limits on different nodes. Give all nodes the same file. The admin page
            names the nodes.
      - alert: TokenringEnvoyLimitsRefused
        expr: |
          sum by (namespace, job) (increase(tokenring_envoy_reloads_total{result="error"}[30m])) > 0
            unless sum by (namespace, job) (increase(tokenring_envoy_reloads_total{result="success"}[30m])) > 0
            or max by (namespace, job) (tokenring_file_refused{flag="envoy-config"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} failed to reload the Envoy rules"
          description: >-
            The previous rules remain in effect, but a restarted node cannot load them. Correct the lines named in the
            log.
      # A certificate and its key are refused while only one of them has been replaced.
      - alert: TokenringStartupFileRefused
        expr: max by (namespace, job, flag) (tokenring_file_refused{flag!~"limits|envoy-config"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} failed to reload a file for --{{ $labels.flag }}"
          description: >-
            The previous settings, tokens, keys or certificates remain in use, and a node may not start with this file.
            Correct what the log names.
      - alert: TokenringStateNotKept
        expr: rate(tokenring_data_errors_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} of {{ $labels.job }} cannot write to its data directory
          description: >-
            Callers are not affected yet, but a full cluster restart would lose buckets and limit changes. Check the
            log. The usual cause is a full disk.
      - alert: TokenringStrangers
        expr: sum by (namespace, job) (rate(tokenring_peer_refused_total[10m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A non-member keeps connecting to the gossip or peer ports of {{ $labels.job }}
          description: >-
            Callers are not affected, but any host that reaches these ports may be able to join the cluster. Block
            the address named in the log, or correct --join if it is one of your nodes.

      - alert: TokenringClockWrong
        expr: max by (namespace, job, instance) (abs(tokenring_clock_behind_seconds)) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}
          description: >-
            Quotas use the cluster's time, and the node's log timestamps are wrong. Synchronize the clock,
            for example with NTP.

      # A node that restarts with its --data closes its gap, so this waits for a reboot.
      - alert: TokenringUsageGap
        expr: max by (namespace, job) (tokenring_usage_gaps) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Usage reports of {{ $labels.job }} are incomplete
          description: >-
            Invoices may be too low, and `tokenring usage` exits with 2. Run `tokenring gaps`, which lists the missing
            usage and how to recover it.

      - alert: TokenringRedisRefusesWrites
        expr: sum by (namespace, job, cause) (rate(tokenring_redis_refused_writes_total[5m])) > 0
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: Redis refuses the writes of {{ $labels.job }} with {{ $labels.cause }}
          description: >-
            Exhausted keys stay denied. The failure policy decides for the others, and allow enforces a per-node share
            of the limit. OOM means that Redis is out of memory: raise its maxmemory. For other causes, see the nodes'
            log.
      # The gauge is 0 until a node has queried Redis. Taking the minimum ignores the jump on newly started nodes.
      - alert: TokenringRedisEvicts
        expr: min by (namespace, job) (delta(tokenring_redis_evicted_keys[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Redis is evicting buckets of {{ $labels.job }}
          description: >-
            Redis is out of memory, and evicted clients restart with a full bucket. Add memory, and set
            maxmemory-policy to noeviction.
      # Certificate managers typically renew with a third of the lifetime left. If your certificates are valid for
      # less than 45 days, lower the 14-day threshold.
      - alert: TokenringCertificateExpires
        expr: min by (namespace, job, to) (tokenring_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.job }} for {{ $labels.to }} expires in {{ $value | humanizeDuration }}
          description: >-
            Connections will fail after it expires. Replace the certificate file. Nodes reload it without a restart.
