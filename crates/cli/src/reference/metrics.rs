//! Generates docs/reference/metrics.md by scanning the source files that build metric samples, where each metric name is followed by its
//! help text.

use super::{repo_path, sources};
use std::collections::BTreeMap;

const INTRO: &str = "# Prometheus metrics

Every agent serves its own metrics at `/v1/metrics?format=prometheus`, and as JSON at `/v1/metrics`. The route needs no ACL token. The API listens on loopback unless
[`addresses.http`](agent.md#addresses) is set.

```yaml
scrape_configs:
  - job_name: floe
    metrics_path: /v1/metrics
    honor_labels: true
    params:
      format: [prometheus]
    static_configs:
      - targets: [\"127.0.0.1:4646\"]
```

[`examples/monitoring`](../../examples/monitoring) has alert rules and a Grafana dashboard.

All metrics are exposed as gauges, including the cumulative ones, which restart at zero with the agent.

- Evaluation and heartbeat metrics are meaningful only on the leader, and only the leader serves `nomad_nomad_job_summary_*`.
- Job summaries and `nomad_client_allocs_*` contain job names. With ACLs on, they need `telemetry.publish_allocation_metrics = true`, or a token with
  `read-job`. A client-only agent cannot check tokens, so it needs the setting.
- Job summaries have the labels `job`, `namespace` and `task_group`, and `parent_id` for child jobs. Task metrics add `alloc_id`, `task` and `host`.
  Without `honor_labels`, Prometheus renames `job` to `exported_job`.
- The other `nomad_client_*` metrics have `datacenter`, `host`, `node_class`, `node_id` and `node_pool`, and `cpu` or `disk` where it applies.
- CPU percentages cover the time since the last scrape. If that is over a minute, the agent measures for 250 ms.
- Only the leader serves `floe_problems` and `floe_problem`, from the [problems](../reference/problems.md). The `namespace` and `object` labels of a job's
  problem are empty unless job names may be shown.
- Only the leader serves `floe_ingress_*`, for all ingress nodes and from zero in each term. Like job summaries, they need job names to be shown. Their
  labels are `namespace`, `hostname` and `service`, and `job` and `version` for requests that went to an instance.
- `floe_snapshot_*` metrics need a `snapshot` block. Their `target` label names the kind of storage.
- `floe_log_forwarder_*` metrics need a `client.log_forward` block. Their `forwarder` label is the block's name.
";

fn metrics_in(source: &str) -> impl Iterator<Item = (&str, &str)> {
    ["\"nomad_", "\"floe_"].into_iter().flat_map(|prefix| source.match_indices(prefix)).map(|(at, _)| {
        match source.split_at(at).1.split('"').skip(1).take(3).collect::<Vec<_>>().as_slice() {
            [name, comma, help] if comma.trim() == "," && !help.is_empty() => (*name, *help),
            found => panic!("a metric name must be followed by its help text: {found:?}"),
        }
    })
}

#[test]
fn page_is_current() {
    let mut text = INTRO.to_owned();
    for (title, dir) in [("Server", "crates/server/src"), ("Client", "crates/client/src")] {
        let files = sources(&repo_path(dir));
        let metrics: BTreeMap<_, _> = files.iter().filter(|file| file.contains("Sample {")).flat_map(|file| metrics_in(file)).collect();
        text += &format!("\n## {title} metrics\n\n| Metric | Description |\n|---|---|\n");
        text.extend(metrics.iter().map(|(name, help)| format!("| `{name}` | {help} |\n")));
    }
    super::assert_page_is_current("metrics", &text);
}
