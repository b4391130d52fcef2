//! Reads a host's state and activation progress from the output of `host.sh`.

use super::Remote;
use anyhow::{anyhow, bail, ensure};
use floe_inventory::{
    Host,
    deploy::{Facts, System, Target},
};
use serde_json::Value;
use std::collections::BTreeMap;

/// How many hosts are contacted at once.
const CONCURRENCY: usize = 16;

/// Script output, split into sections that each start with a line `@@ NAME`.
pub(super) struct Sections<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Sections<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        Self(text.split("\n@@ ").skip(1).filter_map(|part| part.split_once('\n')).collect())
    }

    pub(super) fn text(&self, name: &str) -> &'a str {
        self.0.get(name).map_or("", |text| text.trim())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    fn system(&self, name: &str) -> System {
        let part = |part: &str| self.text(&format!("{name}.{part}"));
        System {
            path: part("path").to_owned(),
            boot_parts: part("parts").lines().map(str::to_owned).collect(),
            kernel_params: part("params").to_owned(),
            agent_unit: part("unit").to_owned(),
            inhibitors: serde_json::from_str(part("inhibitors")).unwrap_or_default(),
        }
    }
}

impl Remote<'_> {
    /// Describes a system in this host's store.
    pub(crate) fn built_system(self, path: &str) -> anyhow::Result<Target> {
        let text = self.run(&["built", path])?;
        let sections = Sections::parse(&text);
        ensure!(sections.has("built.path"), "{}: {path} is missing, although it was just built there", self.0.name);
        let boot_bytes = sections.text("sizes").lines().filter_map(|size| size.parse::<u64>().ok()).sum();
        Ok(Target { system: sections.system("built"), boot_bytes })
    }
}

/// A machine's state.
pub(crate) struct Probe {
    pub(crate) facts: Facts,
    /// The SHA-256 of each secret that exists, by path.
    pub(crate) digests: BTreeMap<String, String>,
}

impl Probe {
    fn parse(text: &str) -> Option<Self> {
        let sections = Sections::parse(text);
        // Require the last section, or truncated output would look like an empty machine.
        sections.has("digests").then_some(())?;
        let config: Value = serde_json::from_str(sections.text("config")).unwrap_or_default();
        let free_kib = sections.text("boot-free").lines().nth(1).and_then(|line| line.split_whitespace().nth(3)?.parse::<u64>().ok());
        let facts = Facts {
            is_installed: sections.has("installed"),
            has_joined: sections.has("joined"),
            has_server_state: sections.text("joined") == "server",
            is_agent_active: sections.text("agent") == "active",
            cluster_name: config.pointer("/server/cluster_name").and_then(Value::as_str).map(str::to_owned),
            agent_name: config.get("name").and_then(Value::as_str).map(str::to_owned),
            admitted_hosts: config
                .pointer("/server/hosts")
                .and_then(|hosts| serde_json::from_value(hosts.clone()).ok())
                .unwrap_or_default(),
            current: sections.system("current"),
            default: sections.system("default"),
            booted: sections.system("booted"),
            generation: sections.text("generation").trim_matches(|c: char| !c.is_ascii_digit()).parse().ok(),
            boot_free_bytes: free_kib.map(|kib| kib.saturating_mul(1024)),
            unconfirmed_system: sections.has("trial").then(|| sections.text("trial").to_owned()),
            is_drained: sections.has("drained"),
            lacks_secrets: false,
            lacks_notification_secrets: false,
        };
        let digests = sections.text("digests").lines().filter_map(|line| line.split_once("  ")).filter(|(_, path)| *path != "/dev/null");
        Some(Self { facts, digests: digests.map(|(digest, path)| (path.to_owned(), digest.to_owned())).collect() })
    }
}

/// Probes hosts concurrently, and hashes the secret files that `secrets` lists for each.
pub(crate) fn probe_all(hosts: &[&Host], secrets: impl Fn(&Host) -> Vec<String> + Sync) -> anyhow::Result<BTreeMap<String, Probe>> {
    on_each(hosts, |host| {
        let paths = secrets(host);
        let operation: Vec<&str> = ["probe"].into_iter().chain(paths.iter().map(String::as_str)).collect();
        let text = Remote(host).run(&operation)?;
        Probe::parse(&text).ok_or_else(|| anyhow!("{}: unexpected output over SSH: the login must have a shell and coreutils", host.name))
    })
}

/// Runs `probe` on hosts concurrently. The error names every host that failed.
pub(crate) fn on_each<T: Send>(hosts: &[&Host], probe: impl Fn(&Host) -> anyhow::Result<T> + Sync) -> anyhow::Result<BTreeMap<String, T>> {
    let (mut probes, mut errors) = (BTreeMap::new(), Vec::new());
    for batch in hosts.chunks(CONCURRENCY) {
        std::thread::scope(|scope| {
            let threads: Vec<_> = batch.iter().map(|host| (host, scope.spawn(|| probe(host)))).collect();
            for (host, thread) in threads {
                match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                    Ok(probe) => drop(probes.insert(host.name.clone(), probe)),
                    Err(error) => errors.push(format!("{error:#}")),
                }
            }
        });
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    Ok(probes)
}

/// The progress of the latest activation on a host. An activation is a trial: `guard.sh` rolls it back unless the CLI confirms it in time.
pub(crate) struct Trial {
    /// One of the statuses listed in `guard.sh`.
    pub(crate) status: String,
    pub(crate) is_finished: bool,
    /// Whether the host timed out waiting for the CLI to confirm or roll back.
    pub(crate) has_expired: bool,
    /// The state of `floe.service`.
    pub(crate) agent_state: String,
    /// The units that have failed since the activation began.
    pub(crate) failed_units: Vec<String>,
}

impl Trial {
    pub(crate) fn read(remote: Remote<'_>) -> anyhow::Result<Self> {
        let text = remote.run(&["status"])?;
        let sections = Sections::parse(&text);
        Ok(Self {
            status: sections.text("status").to_owned(),
            is_finished: !sections.has("trial"),
            has_expired: sections.has("expired"),
            agent_state: sections.text("agent").to_owned(),
            failed_units: sections.text("failed").lines().map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_output_is_not_an_empty_machine() {
        assert!(Probe::parse("").is_none() && Probe::parse("\n@@ installed\n\n@@ joined\n").is_none());
        let text = "motd\n@@ installed\nyes\n\n@@ joined\n\n@@ generation\nsystem-12-link\n\n@@ boot-free\nFilesystem\n/dev/sda2 9 5 4 55% /boot\n\
            \n@@ digests\n00  /dev/null\nab  /etc/floe/keyring-key\n";
        let Probe { facts, digests } = Probe::parse(text).expect("complete output");
        assert_eq!((facts.is_installed, facts.has_joined, facts.generation, facts.boot_free_bytes), (true, false, Some(12), Some(4096)));
        assert_eq!(digests, BTreeMap::from([("/etc/floe/keyring-key".to_owned(), "ab".to_owned())]));
    }
}
