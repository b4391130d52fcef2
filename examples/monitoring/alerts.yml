# Alert rules for Prometheus 2.42 or later. They expect the scrape configuration in docs/reference/metrics.md.
# Test them with: promtool test rules alerts-test.yml
groups:
  - name: floe
    rules:
      # Only a leader reports problems, so these two cannot be problems.
      - alert: FloeAgentDown
        expr: up{job="floe"} == 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "The agent at {{ $labels.instance }} is unreachable" }
      - alert: FloeNoLeader
        expr: absent(floe_raft_is_leader == 1)
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No reachable server is the leader: see floe operator raft list-peers -stale" }

      # One alert per object and severity. Without `kind` and `instance`, it stays the same alert when the kind or the leader changes, and
      # keep_firing_for covers the scrapes that an election misses.
      - alert: FloeProblemCritical
        expr: max without (kind, instance, silenced) (floe_problem{severity="critical", silenced="false"}) > 0
        for: 1m
        keep_firing_for: 3m
        annotations: { summary: '{{ or $labels.object "A job" }} has a critical problem: see floe problems' }
      - alert: FloeProblemWarning
        expr: max without (kind, instance, silenced) (floe_problem{severity="warning", silenced="false"}) > 0
        for: 10m
        keep_firing_for: 3m
        annotations: { summary: '{{ or $labels.object "A job" }} has a problem: see floe problems' }
