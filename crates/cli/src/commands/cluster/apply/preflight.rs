//! Inspects the machines of all regions, and compares them with their configurations, before anything is built or changed.

use super::{report::Reporter, tools};
use crate::{
    args::ApplyArgs,
    commands::cluster::{
        placement::{self, Machine, Machines},
        project::{Project, stopped_at},
        recipient::recipient,
        remote::{KeyMatch, Remote, on_each},
        secrets,
    },
    output,
};
use anyhow::{Context, bail, ensure};
use floe_inventory::{
    Host,
    machine::{self, Findings, Hardware, PERSISTENT_PATHS, Requirements},
};
use std::collections::BTreeMap;

/// A host whose machine fits its configuration.
pub(super) struct Inspected<'a> {
    pub(super) host: &'a Host,
    pub(super) hardware: Hardware,
    pub(super) needs: Requirements,
}

/// The hosts of a run that are not skipped, by name.
pub(super) struct Survey<'a>(BTreeMap<&'a str, Inspected<'a>>);

impl<'a> Survey<'a> {
    /// Prints the warnings, and fails with the errors of all hosts.
    pub(super) fn take(projects: &'a [Project], args: &ApplyArgs, report: &Reporter) -> anyhow::Result<Self> {
        let (mut survey, mut errors) = (Self(BTreeMap::new()), Vec::new());
        for project in projects {
            errors.extend(survey.inspect(project, args, report).map_err(|error| stopped_at(project, projects, error))?);
        }
        errors.extend(survey.check_builders(&args.build_host)?);
        ensure!(errors.is_empty(), "the machines do not match the inventory, and no host was changed:\n- {}", errors.join("\n- "));
        for project in projects {
            survey.check_placements(project).context("no host was changed").map_err(|error| stopped_at(project, projects, error))?;
        }
        Ok(survey)
    }

    /// The check of `nix flake check`, which an operator may not have run.
    fn check_placements(&self, project: &Project) -> anyhow::Result<()> {
        let read = |name: &str, json: &str| -> anyhow::Result<Option<Machine>> {
            serde_json::from_str(json).with_context(|| format!("{name}: read services.floe.placement"))
        };
        let mut machines = Machines::new();
        for name in project.declared.hosts.keys() {
            if let Some(json) = self.0.get(name.as_str()).and_then(|host| host.needs.placement.as_ref()) {
                machines.extend(read(name, json)?.map(|machine| (name.clone(), machine)));
            }
        }
        let all = machines.values().next().map(|machine| machine.check.machines.clone()).unwrap_or_default();
        for name in all.into_iter().filter(|name| !self.0.contains_key(name.as_str())) {
            // A host may be skipped because its configuration is broken.
            let Some(json) = tools::placement(&project.flake, &name)? else {
                output::warning(&format!("the jobs were not compared with the hosts, because {name} cannot be evaluated"));
                return Ok(());
            };
            machines.extend(read(&name, &json)?.map(|machine| (name, machine)));
        }
        placement::check(&machines)
    }

    fn inspect(&mut self, project: &'a Project, args: &ApplyArgs, report: &Reporter) -> anyhow::Result<Vec<String>> {
        let hosts: Vec<&Host> = project.declared.hosts.values().filter(|host| !args.skip.contains(&host.name)).collect();
        let machines =
            on_each(&hosts, |host| match (Remote(host).login().hardware(&persistent_paths(project, host)), machine::placeholders(host)) {
                (Err(error), left) if !left.is_empty() => {
                    bail!("{error:#}\n{}: {}; floe cluster add writes a real entry", host.name, left.join("; "))
                }
                (result, _) => result,
            })?;
        let mut errors = Vec::new();
        for (host, hardware) in hosts.into_iter().zip(machines.into_values()) {
            report.preparing(&host.name, "checking the machine");
            let needs = tools::requirements(&project.flake, host)?;
            let mut found = machine::check(host, &hardware, &needs, &persistent_paths(project, host));
            if let Some(twin) = self.0.values().find(|other| !hardware.is_installed && other.hardware.boot_id == hardware.boot_id) {
                found.errors.push(format!("it is the same machine as {}: correct its address or targetHost", twin.host.name));
            }
            check_recipient(project, host, &hardware, &mut found)?;
            if !hardware.is_installed {
                check_login(host, &needs, &mut found)?;
            }
            errors.extend(report_findings(host, &found));
            self.0.insert(&host.name, Inspected { host, hardware, needs });
        }
        Ok(errors)
    }

    /// Returns the errors of the machines that would compile floe after they are erased.
    fn check_builders(&self, candidates: &[String]) -> anyhow::Result<Vec<String>> {
        let mut errors = Vec::new();
        for Inspected { host, hardware, needs } in self.0.values() {
            if hardware.is_installed || self.builder(host, candidates).is_none_or(|builder| builder.host.name != host.name) {
                continue;
            }
            let found = machine::check_build(hardware, needs);
            if found != Findings::default() && !tools::is_cached(needs)? {
                errors.extend(report_findings(host, &found));
            }
        }
        Ok(errors)
    }

    pub(super) fn get(&self, name: &str) -> anyhow::Result<&Inspected<'a>> {
        self.0.get(name).with_context(|| format!("invariant: {name} is not skipped, so it was inspected"))
    }

    /// The first of the `candidates` that has the architecture of `host`.
    pub(super) fn builder(&self, host: &Host, candidates: &[String]) -> Option<&Inspected<'a>> {
        let system = &self.0.get(host.name.as_str())?.needs.system;
        candidates.iter().filter_map(|name| self.0.get(name.as_str())).find(|builder| builder.needs.system == *system)
    }
}

/// Prints the warnings, and returns the errors.
fn report_findings(host: &Host, found: &Findings) -> Vec<String> {
    found.warnings.iter().for_each(|warning| output::warning(&format!("{}: {warning}", host.name)));
    found.errors.iter().map(|error| format!("{}: {error}", host.name)).collect()
}

/// An installation has no rollback for a login that fails.
fn check_login(host: &Host, needs: &Requirements, found: &mut Findings) -> anyhow::Result<()> {
    let user = &host.target_user;
    let keys = needs.login_keys.get(user).map_or(&[][..], Vec::as_slice);
    let option = if user == "root" { "cluster.sshKeys".to_owned() } else { format!("users.users.{user}.openssh.authorizedKeys.keys") };
    let has_other_logins = needs.has_other_logins || keys.iter().any(|key| key.contains("cert-authority"));
    match Remote(host).login().match_keys(keys)? {
        KeyMatch::Offered => {}
        KeyMatch::Other(key) if !has_other_logins => found.errors.push(format!(
            "the installed system would not accept the SSH key {key:?}, with which you log in: add its public key to {option}"
        )),
        KeyMatch::Other(_) | KeyMatch::Unknown => {
            found.warnings.push(format!("your SSH key was not found in {option}: make sure that the installed system accepts it"));
        }
    }
    Ok(())
}

/// A rescue system may have another host key at each boot.
fn check_recipient(project: &Project, host: &Host, hardware: &Hardware, found: &mut Findings) -> anyhow::Result<()> {
    let Some(declared) = host.recipient.as_ref().filter(|_| !hardware.is_installed) else { return Ok(()) };
    let is_same_type = |own: &String| ["age1", "ssh-ed25519"].iter().any(|kind| own.starts_with(kind) && declared.starts_with(kind));
    match recipient(project.declared.cluster.secrets, &hardware.host_key)?.filter(is_same_type) {
        Some(own) if declared.starts_with(&own) => {}
        Some(own) => found.errors.push(format!(
            "the machine could not decrypt its secrets: set recipient = {own:?}, and delete secrets/{} in the flake",
            host.name
        )),
        None => {
            found.warnings.push("its recipient was not checked, which needs an Ed25519 host key, and ssh-to-age for sops-nix".to_owned())
        }
    }
    Ok(())
}

fn persistent_paths(project: &Project, host: &Host) -> Vec<String> {
    let secrets = secrets::probe_paths(&project.declared, host).into_iter().filter(|path| !path.starts_with("/run/"));
    PERSISTENT_PATHS.map(str::to_owned).into_iter().chain(secrets).collect()
}
