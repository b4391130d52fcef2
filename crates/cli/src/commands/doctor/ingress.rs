//! Checks the proxy and certificate problems that ingress nodes report.

use super::{CheckResult, cluster::Cluster, finding};
use crate::commands::network_status::ingress_problems;

pub(super) fn nodes(cluster: &Cluster) -> CheckResult {
    let problems = cluster.ready_nodes()?.flat_map(|node| ingress_problems(node).map(move |problem| (node, problem)));
    Ok(problems.map(|(node, (problem, fix))| finding(format!("{}: {problem}", node.name), fix)).collect())
}
