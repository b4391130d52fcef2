//! `autoscaler.scaling` and `autoscaler.hcloud`: the scaling policies of node pools. The API token file is not read here.

use super::check;
use anyhow::{Context, anyhow, bail, ensure};
use floe_model::{
    scaling::{PoolPolicy, Target},
    wire,
};
use floe_server::HcloudConfig;
use serde_json::Value;
use std::collections::BTreeMap;

/// Hetzner's limit on the number of servers in a placement group.
const MAX_PLACEMENT_GROUP_SERVERS: usize = 10;

wire! {
    /// The Hetzner Cloud API.
    pub(crate) struct HcloudBlock {
        "address" address: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
    }

    /// A cluster scaling policy for one node pool.
    pub(crate) struct PoolScalingBlock {
        "enabled" enabled: Option<bool>,
        "type" kind: String,
        "min" min: u16,
        "max" max: Option<u16>,
        "policy" policy: Value,
    }
}

pub(super) fn hcloud(block: &HcloudBlock) -> anyhow::Result<HcloudConfig> {
    ensure!(!block.address.is_empty(), "address is missing: Hetzner's is https://api.hetzner.cloud/v1");
    Ok(HcloudConfig {
        address: floe_https::service::base_url(&block.address, Some("the API token")).map_err(anyhow::Error::msg)?,
        token_file: check::path("token_file", &block.token_file)?.context("token_file is missing")?,
        ca_file: check::path("ca_file", &block.ca_file)?,
    })
}

/// Validates all policies, and returns the enabled ones.
pub(super) fn policies(blocks: &BTreeMap<String, PoolScalingBlock>, has_hcloud: bool) -> anyhow::Result<Vec<PoolPolicy>> {
    let mut policies: Vec<PoolPolicy> = Vec::new();
    for (name, block) in blocks {
        let policy = policy(name, block, has_hcloud).with_context(|| format!("autoscaler.scaling {name:?}"))?;
        if block.enabled != Some(false) {
            ensure!(policies.iter().all(|other| other.pool != policy.pool), "node pool {:?} has several scaling policies", policy.pool);
            policies.push(policy);
        }
    }
    Ok(policies)
}

fn policy(name: &str, block: &PoolScalingBlock, has_hcloud: bool) -> anyhow::Result<PoolPolicy> {
    ensure!(matches!(block.kind.as_str(), "" | "cluster"), "type must be \"cluster\"; a group's policy belongs in its job");
    let max = block.max.context("max is missing: set the most machines that may exist at once")?;
    let policy = PoolPolicy::parse(name, (block.min.into(), max.into()), block.policy.clone()).map_err(|reason| anyhow!(reason))?;
    if let Some(reason) = floe_control::autoscaler::schedule::validation_error(&policy.policy) {
        bail!("policy -> {reason}");
    }
    ensure!(has_hcloud || !matches!(policy.target, Target::Hcloud(_)), "target \"hcloud\" needs the block autoscaler.hcloud");
    Ok(policy)
}

/// Reports settings that Hetzner will reject. These are warnings rather than errors, so that a server with such a policy still starts.
pub(super) fn warnings(policy: &PoolPolicy) -> Vec<String> {
    let Target::Hcloud(target) = &policy.target else { return Vec::new() };
    let group = (target.placement_group.is_some() && policy.max > MAX_PLACEMENT_GROUP_SERVERS)
        .then(|| format!("max is {}, but a placement group holds at most {MAX_PLACEMENT_GROUP_SERVERS} servers", policy.max));
    let labels = target.labels.iter().filter(|(key, value)| !is_valid_label(key, value)).map(|(key, value)| {
        format!("Hetzner refuses the label {key:?} = {value:?}, so no server can be created: use up to 63 letters, digits and inner - _ .")
    });
    group.into_iter().chain(labels).map(|reason| format!("autoscaler.scaling of node pool {:?}: {reason}", policy.pool)).collect()
}

/// Whether this is a valid Hetzner label. A key may have a prefix, as in `example.com/team`, and a value may be empty.
fn is_valid_label(key: &str, value: &str) -> bool {
    let is_valid_part = |text: &str, max_bytes: usize| {
        let is_plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        is_plain && (1..=max_bytes).contains(&text.len()) && text.trim_matches(['-', '_', '.']) == text
    };
    let is_key = key.split_once('/').map_or(is_valid_part(key, 63), |(prefix, name)| is_valid_part(prefix, 253) && is_valid_part(name, 63));
    is_key && (value.is_empty() || is_valid_part(value, 63))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::super::tests::load;
    use floe_server::AutoscalerConfig;

    const GUIDE: &str = include_str!("../../../../docs/reference/autoscaling.md");

    /// Loads the guide's example with `from` replaced by `to`. Loading makes no API calls.
    fn load_example(from: &str, to: &str) -> Result<AutoscalerConfig, String> {
        let block = &GUIDE[GUIDE.find("    autoscaler {").unwrap()..];
        let block = &block[..block.find("\n    }\n").unwrap() + 7];
        assert!(block.contains(from), "{from}");
        let block = block.replace(from, to).replace("https://api.hetzner.cloud", "http://127.0.0.1:1");
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\n{block}");
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.autoscaler.unwrap()).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn warns_about_settings_that_hetzner_rejects() {
        let warnings = |max: usize, extra: &str| {
            let policy = load_example("locations ", &format!("{extra}\nlocations ")).unwrap().pools.remove(0);
            super::warnings(&floe_model::scaling::PoolPolicy { max, ..policy }).join("\n")
        };
        assert_eq!(warnings(10, "placement_group = 1\nlabels = { \"example.com/team\" = \"a_1\", empty = \"\" }"), "");
        assert_eq!(warnings(11, ""), "");
        assert!(warnings(11, "placement_group = 1").contains("max is 11, but a placement group holds at most 10"));
        for label in ["\"a b/c\" = \"x\"", "a = \"x-\"", "a = \"x/y\"", &format!("a = \"{}\"", "x".repeat(64))] {
            assert!(warnings(1, &format!("labels = {{ {label} }}")).contains("Hetzner refuses the label"), "{label}");
        }
    }

    #[test]
    fn guide_example_loads_and_errors_name_the_key() {
        let pools = load_example("max = 5", "max = 1000").unwrap().pools;
        assert_eq!((pools[0].pool.as_str(), pools[0].max, pools[0].policy.checks.len()), ("workers", 1000, 1));
        assert_eq!(load_example("max = 5", "max = 5\nenabled = false").unwrap().pools, []);
        let long_data = format!("{}{{{{join_token}}}}", "x".repeat(30 << 10));
        for (from, to, reason) in [
            ("max = 5", "", "max is missing"),
            ("max = 5", "max = 1001", "min <= max <= 1000"),
            ("min = 0", "min = 6", "min <= max"),
            ("\"workers\"", "\"all\"", "cannot be scaled"),
            ("\"workers\"", format!("\"{}\"", "x".repeat(49)).as_str(), "at most 48"),
            ("target \"hcloud\"", "target \"aws-asg\"", "not supported yet: this target"),
            ("{{join_token}}", "", "user_data must contain {{join_token}}"),
            ("{{join_token}}", long_data.as_str(), "at most 30720 bytes"),
            ("locations ", "node_class = \"a\"\nlocations ", "not supported yet: \"node_class\""),
            ("locations ", "labels = { floe-pool = \"a\" }\nlocations ", "is reserved"),
            ("locations ", "node_selector_strategy = \"x\"\nlocations ", "expected one of: least_busy"),
            ("nodes-needed", "avg_cpu", "use percentage-allocated_cpu"),
            ("cooldown", "schedule {\nstart = \"x\"\nduration = \"1h\"\n}\ncooldown", "policy -> schedule: "),
            ("https://api.hetzner.cloud/v1", "", "address is missing"),
            ("https://api.hetzner.cloud/v1", "http://a.example", "is not encrypted"),
        ] {
            let error = load_example(from, to).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
