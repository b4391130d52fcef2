//! Human-readable reasons why a group is pending, shown by the CLI, API and UI.

use floe_model::alloc::AllocationMetric;
use std::collections::BTreeMap;

/// Explains why an allocation of `group` could not be placed, most relevant line first. Newlines in job-supplied text are escaped.
pub fn explain(metric: &AllocationMetric, group: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if metric.nodes_evaluated == 0 {
        lines.push(format!("* No nodes were eligible for evaluation of group {group:?}"));
        if metric.nodes_in_pool == 0 && !metric.node_pool.is_empty() {
            lines.push(format!("* No nodes are in node pool {:?}", metric.node_pool));
        }
    }
    for (datacenter, _) in metric.nodes_available.iter().filter(|(_, n)| **n == 0) {
        lines.push(format!("* No nodes are available in datacenter {datacenter:?}"));
    }
    lines.extend(per_key(&metric.class_filtered, |class, n| format!("* Class {class:?}: {} excluded by filter", node_count(n))));
    lines
        .extend(per_key(&metric.constraint_filtered, |key, n| format!("* {}: {} excluded by filter", describe_filter(key), node_count(n))));
    if metric.nodes_exhausted > 0 {
        lines.push(format!("* Resources exhausted on {}", node_count(metric.nodes_exhausted)));
    }
    lines.extend(per_key(&metric.class_exhausted, |class, n| format!("* Class {class:?} exhausted on {}", node_count(n))));
    lines.extend(per_key(&metric.dimension_exhausted, |key, n| format!("* {}", describe_dimension(key, n))));
    lines.extend(metric.quota_exhausted.iter().map(|quota| format!("* Quota limit hit: {quota:?}")));
    if metric.coalesced_failures > 0 {
        lines.push(format!("* {} more in the group could not be placed either", metric.coalesced_failures));
    }
    lines.into_iter().map(|line| line.replace('\n', "\\n")).collect()
}

fn per_key(counts: &BTreeMap<String, u64>, line: impl Fn(&str, u64) -> String) -> Vec<String> {
    counts.iter().map(|(key, n)| line(key, *n)).collect()
}

/// Labels user-written filters as constraints; built-in reasons are self-explanatory.
fn describe_filter(key: &str) -> String {
    if key.starts_with("missing ") || key.starts_with("not supported yet") {
        format!("Nodes with {key}")
    } else {
        format!("Constraint \"{key}\"")
    }
}

fn describe_dimension(key: &str, n: u64) -> String {
    match key.strip_prefix("ports: ") {
        Some(detail) => format!("Ports: {detail} on {}", node_count(n)),
        None => format!("Dimension {key:?} exhausted on {}", node_count(n)),
    }
}

fn node_count(n: u64) -> String {
    if n == 1 { "1 node".to_owned() } else { format!("{n} nodes") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(list: &[(&str, u64)]) -> BTreeMap<String, u64> {
        list.iter().map(|(k, n)| ((*k).to_owned(), *n)).collect()
    }

    #[test]
    fn every_metric_field_has_a_line() {
        let metric = AllocationMetric {
            nodes_evaluated: 7,
            nodes_exhausted: 4,
            nodes_available: counts(&[("dc1", 7), ("dc2", 0)]),
            class_filtered: counts(&[("small", 2)]),
            constraint_filtered: counts(&[("${attr.kernel.name} = windows", 1), ("missing drivers", 2), ("distinct_hosts", 1)]),
            class_exhausted: counts(&[("big", 2)]),
            dimension_exhausted: counts(&[("memory", 3), ("ports: 80 (http) in use", 1)]),
            coalesced_failures: 2,
            ..AllocationMetric::default()
        };
        let expected = [
            "* No nodes are available in datacenter \"dc2\"",
            "* Class \"small\": 2 nodes excluded by filter",
            "* Constraint \"${attr.kernel.name} = windows\": 1 node excluded by filter",
            "* Constraint \"distinct_hosts\": 1 node excluded by filter",
            "* Nodes with missing drivers: 2 nodes excluded by filter",
            "* Resources exhausted on 4 nodes",
            "* Class \"big\" exhausted on 2 nodes",
            "* Dimension \"memory\" exhausted on 3 nodes",
            "* Ports: 80 (http) in use on 1 node",
            "* 2 more in the group could not be placed either",
        ];
        assert_eq!(explain(&metric, "web"), expected);
    }

    #[test]
    fn empty_cluster_is_explained() {
        let metric = AllocationMetric { node_pool: "gpu".to_owned(), ..AllocationMetric::default() };
        let expected = ["* No nodes were eligible for evaluation of group \"web\"", "* No nodes are in node pool \"gpu\""];
        assert_eq!(explain(&metric, "web"), expected);
    }
}
