# Prometheus alert rules. They expect the scrape configuration in docs/reference/metrics.md.
groups:
  - name: floe
    rules:
      - alert: FloeAgentDown
        expr: up{job="floe"} == 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "The agent at {{ $labels.instance }} is unreachable" }
      - alert: FloeNoLeader
        expr: max(floe_raft_is_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The cluster has no leader: see floe operator raft list-peers -stale" }
      - alert: FloeNodeNotReady
        expr: max(floe_nodes - floe_nodes_ready) > 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $value }} nodes are not ready: see floe node status" }
      - alert: FloePlacementBlocked
        expr: max(nomad_nomad_blocked_evals_total_blocked) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "{{ $value }} jobs wait for capacity or dependencies: see floe eval list" }
      - alert: FloeAllocationsFailing
        expr: delta(nomad_nomad_job_summary_failed[15m]) > 2
        labels: { severity: warning }
        annotations: { summary: "Allocations of {{ $labels.job }} keep failing: see floe job status" }
      - alert: FloeDiskFull
        expr: nomad_client_host_disk_used_percent > 90
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.disk }} on {{ $labels.host }} is over 90% full" }
      - alert: FloeSnapshotOld
        expr: floe_snapshot_age_seconds > 2 * 86400
        labels: { severity: critical }
        annotations: { summary: "The newest snapshot is over two days old" }
      - alert: FloeRootKeyUnavailable
        expr: floe_root_keys_closed > 0
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} cannot decrypt a root key: see floe operator root keyring list" }
