//! The `config` options common to all container drivers: process limits and host namespaces.

use super::config::string_map;
use floe_model::{Node, Value};
use floe_runtime::{CpuQuota, HostNamespaces, TaskSpec, Ulimit};
use floe_tasks::env::TaskEnv;
use std::collections::BTreeMap;

/// The default CFS period, in microseconds.
const CPU_PERIOD_US: u64 = 100_000;
/// The smallest quota that the kernel accepts, in microseconds.
const MIN_QUOTA_US: u64 = 1_000;

/// A task's process limits and host namespaces.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Confinement {
    pub(crate) ulimits: Vec<Ulimit>,
    /// Caps the task's CPU at its reservation.
    cpu_hard_limit: bool,
    cpu_period_us: Option<u64>,
    oom_score_adj: u16,
    pub(crate) host_namespaces: HostNamespaces,
}

impl Confinement {
    /// The `config` keys that it reads.
    pub(crate) const KEYS: [&str; 9] =
        ["ulimit", "cpu_hard_limit", "cpu_cfs_period", "oom_score_adj", "pid_mode", "ipc_mode", "uts_mode", "userns", "userns_mode"];

    pub(crate) fn read(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<Self, String> {
        let value = |key: &str| config.get(key).filter(|value| !value.is_null());
        let is_host = |key: &str| value(key).and_then(Value::as_str).map(|mode| env.interpolate(mode)).is_some_and(|mode| mode == "host");
        let ulimits = value("ulimit").map_or_else(|| Ok(BTreeMap::new()), |limits| string_map(limits, env));
        let ulimits = ulimits.and_then(|limits| limits.iter().map(|(name, text)| ulimit(name, text)).collect());
        let score = value("oom_score_adj").map(|score| score.as_u64().and_then(|score| u16::try_from(score).ok()));
        Ok(Self {
            ulimits: ulimits.map_err(|reason| format!("config: ulimit: {reason}"))?,
            cpu_hard_limit: value("cpu_hard_limit") == Some(&Value::Bool(true)),
            cpu_period_us: value("cpu_cfs_period").and_then(Value::as_u64),
            oom_score_adj: score.unwrap_or(Some(0)).ok_or("config: oom_score_adj: it must be 0 to 1000")?,
            host_namespaces: HostNamespaces {
                user: is_host("userns") || is_host("userns_mode"),
                pid: is_host("pid_mode"),
                ipc: is_host("ipc_mode"),
                uts: is_host("uts_mode"),
            },
        })
    }

    /// Fails if the task uses host namespaces and the node does not allow that.
    pub(crate) fn check(&self, allowed: bool) -> Result<(), String> {
        if self.host_namespaces.is_none() || allowed {
            return Ok(());
        }
        Err("config: client.host_namespaces does not allow tasks in the namespaces of this node".to_owned())
    }

    pub(crate) fn apply(self, spec: &mut TaskSpec, node: &Node) {
        spec.ulimits = self.ulimits;
        spec.host_namespaces = self.host_namespaces;
        spec.resources.oom_score_adj = self.oom_score_adj;
        if self.cpu_hard_limit {
            spec.resources.cpu_quota = cpu_quota(node, spec.resources.cpu_shares, self.cpu_period_us);
        }
    }
}

/// Parses `soft:hard`, or one number for both. -1 means no limit.
fn ulimit(name: &str, text: &str) -> Result<Ulimit, String> {
    let (soft, hard) = text.split_once(':').unwrap_or((text, text));
    let number = |text: &str| match text.trim() {
        "-1" | "unlimited" => Ok(u64::MAX),
        text => text.parse().map_err(|_| format!("{name} must be a number, or two as in \"1024:4096\"")),
    };
    Ok(Ulimit { name: name.to_owned(), soft: number(soft)?, hard: number(hard)? })
}

/// The quota for a number of thousandths of a core.
pub(crate) fn millicore_quota(millicores: u64) -> CpuQuota {
    CpuQuota { quota_us: millicores.saturating_mul(CPU_PERIOD_US / 1000).max(MIN_QUOTA_US), period_us: CPU_PERIOD_US }
}

/// The quota that gives the task the same fraction of all cores as `cpu_mhz` is of the node's total.
fn cpu_quota(node: &Node, cpu_mhz: u64, period_us: Option<u64>) -> Option<CpuQuota> {
    let cpu = &node.node_resources.cpu;
    let (total, cores) = (u64::try_from(cpu.cpu_shares).ok()?, u64::from(cpu.total_cpu_cores));
    let period_us = period_us.filter(|period| *period > 0).unwrap_or(CPU_PERIOD_US);
    let quota_us = period_us.saturating_mul(cores).saturating_mul(cpu_mhz).checked_div(total)?;
    Some(CpuQuota { quota_us: quota_us.max(MIN_QUOTA_US), period_us })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn read(config: Value) -> Result<Confinement, String> {
        Confinement::read(&serde_json::from_value(config).unwrap(), &TaskEnv::default())
    }

    #[test]
    fn ulimit_accepts_one_value_or_soft_and_hard() {
        let ulimits = |limits: Value| read(json!({ "ulimit": limits })).map(|c| c.ulimits);
        let nofile = |soft, hard| vec![Ulimit { name: "nofile".to_owned(), soft, hard }];
        assert_eq!(ulimits(json!([{ "nofile": "1:2" }])), Ok(nofile(1, 2)));
        assert_eq!(ulimits(json!({ "nofile": "5" })), Ok(nofile(5, 5)));
        assert!(ulimits(json!({ "nofile": "many" })).unwrap_err().starts_with("config: ulimit: nofile must be"));
        assert!(read(json!({ "oom_score_adj": -5 })).unwrap_err().contains("0 to 1000"));
    }

    #[test]
    fn host_namespaces_need_both_job_and_node_opt_in() {
        let private = read(json!({ "pid_mode": "private", "ipc_mode": null, "userns": "auto" })).unwrap();
        assert!(private.check(false).is_ok());
        let host = read(json!({ "pid_mode": "host", "uts_mode": "host", "userns_mode": "host" })).unwrap();
        assert_eq!(host.host_namespaces, HostNamespaces { user: true, pid: true, ipc: false, uts: true });
        assert!(host.check(true).is_ok() && host.check(false).unwrap_err().contains("client.host_namespaces"));
    }

    #[test]
    fn hard_limit_is_the_tasks_share_of_all_cores() {
        let mut node = Node::default();
        node.node_resources.cpu.cpu_shares = 8_000;
        node.node_resources.cpu.total_cpu_cores = 4;
        assert_eq!(cpu_quota(&node, 2_000, None), Some(CpuQuota { quota_us: 100_000, period_us: 100_000 }), "one core of four");
        assert_eq!(cpu_quota(&node, 1_000, Some(10_000)), Some(CpuQuota { quota_us: 5_000, period_us: 10_000 }));
        assert_eq!(cpu_quota(&node, 1, None).unwrap().quota_us, MIN_QUOTA_US);
        assert_eq!(cpu_quota(&Node::default(), 100, None), None, "the node's CPU is unknown");
    }
}
