# Tests of alerts.yml: promtool test rules alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # A problem changes its kind at 3m. There is no leader at 6m, and another one from 7m. The problem ends at 10m.
  - interval: 1m
    input_series:
      - series: floe_problem{instance="a", kind="job-down", severity="critical", namespace="shop", object="web", silenced="false"}
        values: 1 1 1 stale
      - series: floe_problem{instance="a", kind="service-down", severity="critical", namespace="shop", object="web", silenced="false"}
        values: _ _ _ 1 1 1 stale
      - series: floe_problem{instance="b", kind="service-down", severity="critical", namespace="shop", object="web", silenced="false"}
        values: _ _ _ _ _ _ _ 1 1 1 stale
      - series: floe_problem{instance="a", kind="node-down", severity="critical", object="n1", silenced="true"}
        values: 1+0x15
    alert_rule_test:
      - { eval_time: 0m, alertname: FloeProblemCritical, exp_alerts: [] }
      - eval_time: 1m
        alertname: FloeProblemCritical
        exp_alerts: &web
          - exp_labels: { severity: critical, namespace: shop, object: web }
            exp_annotations: { summary: "web has a critical problem: see floe problems" }
      - { eval_time: 3m, alertname: FloeProblemCritical, exp_alerts: *web }
      - { eval_time: 6m, alertname: FloeProblemCritical, exp_alerts: *web }
      - { eval_time: 7m, alertname: FloeProblemCritical, exp_alerts: *web }
      - { eval_time: 14m, alertname: FloeProblemCritical, exp_alerts: [] }
      - { eval_time: 12m, alertname: FloeProblemWarning, exp_alerts: [] }

  # A warning about a job whose name the scraper may not see, and a silenced one.
  - interval: 1m
    input_series:
      - series: floe_problem{instance="a", kind="crash-loop", severity="warning", silenced="false"}
        values: 2+0x10
      - series: floe_problem{instance="a", kind="disk-low", severity="warning", object="n1", silenced="true"}
        values: 1+0x10
    alert_rule_test:
      - { eval_time: 9m, alertname: FloeProblemWarning, exp_alerts: [] }
      - eval_time: 10m
        alertname: FloeProblemWarning
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "A job has a problem: see floe problems" }

  # The only server loses leadership at 2m, and is unreachable from 5m.
  - interval: 1m
    input_series:
      - series: floe_raft_is_leader{job="floe", instance="a"}
        values: 1 1 0 0 0 stale
      - series: up{job="floe", instance="a"}
        values: 1 1 1 1 1 0 0 0
    alert_rule_test:
      - { eval_time: 2m, alertname: FloeNoLeader, exp_alerts: [] }
      - eval_time: 3m
        alertname: FloeNoLeader
        exp_alerts: &leaderless
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "No reachable server is the leader: see floe operator raft list-peers -stale" }
      - { eval_time: 5m, alertname: FloeNoLeader, exp_alerts: *leaderless }
      - { eval_time: 6m, alertname: FloeAgentDown, exp_alerts: [] }
      - eval_time: 7m
        alertname: FloeAgentDown
        exp_alerts:
          - exp_labels: { severity: warning, job: floe, instance: a }
            exp_annotations: { summary: "The agent at a is unreachable" }
