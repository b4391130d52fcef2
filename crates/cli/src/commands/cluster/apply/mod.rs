//! `floe cluster apply`. The work that can fail without harming a host runs first: probing the hosts, building, planning and copying.
//! `floe_inventory::deploy` chooses the deployment steps, and the `run` module performs them.

mod activate;
mod build_space;
mod health;
mod install;
mod jobs;
mod preflight;
mod regions;
mod repair;
mod report;
mod run;
mod silence;
pub(super) mod tools;
mod unattended;
mod volumes;

pub(super) use regions::command;

use super::{
    project::Project,
    remote::{Locks, Probe, Remote, RemoteApi, probe_all},
    secrets::{self, SecretStore, Upload},
};
use crate::args::ApplyArgs;
use anyhow::{Context, ensure};
use floe_inventory::{
    Host,
    deploy::{Activation, DeployError, Deployment, Facts, Machine, Step, Target, deploy},
    machine::disk_report,
};
use preflight::Survey;
use report::{Disks, Reporter};
use std::{collections::BTreeMap, time::Duration};
use tools::Nix;

/// Number of planning attempts before a possibly transient error is reported.
const PLAN_ATTEMPTS: u32 = 3;
/// Interval between polls of a host or the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A deployment plan and the inputs of its steps.
struct Prepared<'a> {
    deployment: Deployment,
    machines: BTreeMap<String, Machine>,
    uploads: BTreeMap<String, Vec<Upload<'a>>>,
    /// The disko partitioning script of each host to be installed.
    disko_scripts: BTreeMap<String, String>,
    is_first_start: bool,
}

/// The context of one `floe cluster apply` run in one region.
struct Apply<'a> {
    args: &'a ApplyArgs,
    project: &'a Project,
    store: &'a SecretStore,
    survey: &'a Survey<'a>,
    /// The declared hosts that are not skipped.
    hosts: Vec<&'a Host>,
    api: RemoteApi<'a>,
    report: &'a Reporter,
}

/// Deploys one region. Returns whether its plan had any steps.
fn apply(args: &ApplyArgs, project: &Project, store: &SecretStore, survey: &Survey<'_>, report: &Reporter) -> anyhow::Result<bool> {
    let declared = &project.declared;
    let hosts: Vec<&Host> = declared.hosts.values().filter(|host| !args.skip.contains(&host.name)).collect();
    let servers: Vec<&Host> = hosts.iter().copied().filter(|host| host.role.is_server()).collect();
    let apply = Apply { args, project, store, survey, hosts, api: RemoteApi::new(servers.clone()), report };

    let probes = apply.probe()?;
    let mut locks = Locks::acquire(servers.iter().copied().filter(|_| !args.dry_run))?;
    if args.unattended {
        apply.require_members(&probes)?;
    } else {
        apply.prepare_secrets(&probes)?;
    }
    if !args.build_host.is_empty() {
        crate::commands::build::warn_if_build_host_misses_caches(&project.flake)?;
    }
    let nix = Nix::new(&project.flake)?;
    let targets = apply.hosts.iter().map(|host| Ok((host.name.clone(), apply.build(&nix, host)?))).collect::<anyhow::Result<_>>()?;
    match apply.plan(&targets) {
        Ok(prepared) => apply.roll_out(&nix, prepared, &mut locks),
        Err(error) if repair::is_leaderless(&error) && !args.unattended => {
            apply.repair(error, &targets, &mut locks)?;
            if !args.dry_run {
                let result = apply.plan(&targets).and_then(|prepared| apply.roll_out(&nix, prepared, &mut locks));
                result.context("the cluster has a leader again, but the plan after the repair stopped")?;
            }
            Ok(true)
        }
        Err(error) => Err(error),
    }
}

impl Apply<'_> {
    /// Shows a plan, and carries it out once it is confirmed. Returns whether it has any steps.
    fn roll_out(&self, nix: &Nix<'_>, mut prepared: Prepared<'_>, locks: &mut Locks<'_>) -> anyhow::Result<bool> {
        if self.args.unattended {
            self.check_unattended(&prepared)?;
        }
        let disks = self.prepare(nix, &mut prepared)?;
        let steps = &prepared.deployment.steps;
        self.report.plan(&prepared.machines, steps, &disks, prepared.is_first_start);
        self.check_volumes(steps)?;
        if self.args.dry_run || steps.is_empty() {
            return Ok(!steps.is_empty());
        }
        report::confirm(steps, &disks, self.args.yes || self.args.unattended, &self.args.erase)?;
        self.copy_systems(&prepared)?;
        if self.args.unattended {
            // The copies may have taken long.
            self.require_no_critical_problem()?;
        }
        let servers: Vec<&Host> = self.hosts.iter().copied().filter(|host| host.role.is_server()).collect();
        let mut run = || run::StepRunner { apply: self, prepared: &prepared }.run_all(locks);
        if prepared.is_first_start { run() } else { silence::during(&servers, run) }?;
        Ok(true)
    }

    /// The host that builds for `host`; `None` for the workstation.
    fn builder(&self, host: &Host) -> Option<&Host> {
        self.survey.builder(host, &self.args.build_host).map(|builder| builder.host)
    }

    fn build(&self, nix: &Nix<'_>, host: &Host) -> anyhow::Result<Target> {
        let Some(builder) = self.builder(host) else {
            self.report.preparing(&host.name, "building");
            return nix.build_system(host);
        };
        // An earlier region may have installed it.
        if self.survey.get(&builder.name)?.hardware.is_installed || Remote(builder).login().hardware(&[])?.is_installed {
            self.report.preparing(&host.name, &format!("building on {}", builder.name));
            let space = build_space::BuildSpace::on_host(self.survey.get(&builder.name)?);
            return space.during(&self.survey.get(&host.name)?.needs.package, self.report, || nix.build_system_on(host, builder));
        }
        ensure!(
            !self.survey.get(&host.name)?.hardware.is_installed && (self.args.dry_run || self.hosts.contains(&builder)),
            "-build-host {}: it has no NixOS yet, so it cannot build for {1}: use -build-host {1}",
            builder.name,
            host.name
        );
        self.report.preparing(&host.name, &format!("evaluating; {} builds it during the installation", builder.name));
        nix.evaluate_system(host)
    }

    fn probe(&self) -> anyhow::Result<BTreeMap<String, Probe>> {
        let declared = &self.project.declared;
        probe_all(&self.hosts, |host| secrets::probe_paths(declared, host))
    }

    fn prepare_secrets(&self, probes: &BTreeMap<String, Probe>) -> anyhow::Result<()> {
        if !self.args.dry_run {
            self.create_secrets(probes)?;
        }
        for (host, probe) in self.hosts.iter().zip(probes.values()) {
            let errors = self.store.unsupplied(self.project, host, probe)?;
            // A new cluster can be planned before its secrets exist.
            ensure!(errors.is_empty() || self.args.dry_run, "{}", errors.join("\n"));
            errors.iter().for_each(|error| crate::output::warning(&format!("before you apply: {error}")));
        }
        Ok(())
    }

    /// Creates missing secrets. The cluster-wide secrets are created only for a new cluster: no host has joined or holds a secret, and the
    /// flake has no encrypted secrets.
    fn create_secrets(&self, probes: &BTreeMap<String, Probe>) -> anyhow::Result<()> {
        let is_new =
            probes.values().all(|probe| !probe.facts.has_joined && probe.digests.is_empty()) && !secrets::has_encrypted(self.project);
        let mut written = if is_new { self.store.create_shared()? } else { Vec::new() };
        let is_on_a_host = |path: &str| probes.values().any(|probe| probe.digests.contains_key(path));
        written.extend(self.store.create_for_backup(self.project, is_on_a_host)?);
        written.extend(self.store.create_for_variables(self.project, is_on_a_host)?);
        written.extend(self.store.create_for_federation(self.project, &self.args.project, is_on_a_host)?);
        written.extend(self.store.update_encrypted(self.project)?);
        written.iter().for_each(|path| self.report.preparing("secrets", &format!("wrote {}", path.display())));
        Ok(())
    }

    /// Completes a plan, and returns the disks of the hosts that it installs.
    fn prepare(&self, nix: &Nix<'_>, prepared: &mut Prepared<'_>) -> anyhow::Result<Disks<'_>> {
        if !(self.args.dry_run && prepared.is_first_start) {
            self.check_secrets(prepared)?;
        }
        let steps = &mut prepared.deployment.steps;
        // A build host is installed before those that it builds for.
        let is_preparation = |step: &Step| matches!(step, Step::Install { .. } | Step::Activate(Activation { id: None, .. }));
        for new in steps.split_mut(|step| !is_preparation(step)) {
            new.sort_by_key(|step| !self.args.build_host.iter().any(|name| step.host() == Some(name)));
        }
        let (mut disks, mut has_jobs) = (Disks::new(), false);
        for host in &self.hosts {
            let machine = self.survey.get(&host.name)?;
            has_jobs |= machine.needs.has_jobs;
            if steps.contains(&Step::Install { host: host.name.clone() }) {
                ensure!(
                    !machine.hardware.is_installed,
                    "{}: it ran NixOS when it was checked, and no longer does: run this command again",
                    host.name
                );
                disks.insert(&host.name, disk_report(&machine.hardware, &machine.needs));
                if self.builder(host).is_none() {
                    prepared.disko_scripts.insert(host.name.clone(), nix.build_disko_script(host)?);
                }
            }
        }
        // A skipped host has not been confirmed.
        if !prepared.is_first_start && self.hosts.len() == self.project.declared.hosts.len() {
            let is_upgrade = prepared.machines.values().any(|machine| machine.facts.upgrades_server(&machine.target));
            if is_upgrade || self.api.upgrade_status()?.can_finalize() {
                steps.push(Step::Finalize);
            }
        }
        if has_jobs && (!steps.is_empty() || self.has_unfinished_jobs()?) {
            steps.push(Step::Jobs);
        }
        Ok(disks)
    }

    fn check_secrets(&self, prepared: &Prepared<'_>) -> anyhow::Result<()> {
        self.hosts.iter().zip(prepared.uploads.values()).try_for_each(|(host, uploads)| self.store.check_available(host, uploads))
    }

    /// Probes the hosts. First rolls back any unconfirmed (trial) generation that an interrupted run left behind, unless it is the target
    /// system.
    fn probe_after_rollback(&self, targets: &BTreeMap<String, Target>) -> anyhow::Result<BTreeMap<String, Probe>> {
        let probes = self.probe()?;
        let mut is_changed = false;
        for ((host, probe), target) in self.hosts.iter().zip(probes.values()).zip(targets.values()) {
            if !self.args.dry_run && probe.facts.unconfirmed_system.as_ref().is_some_and(|system| *system != target.system.path) {
                self.report.preparing(&host.name, "rolling back an unconfirmed generation");
                activate::roll_back(Remote(host))?;
                is_changed = true;
            }
        }
        if is_changed { self.probe() } else { Ok(probes) }
    }

    /// Plans the deployment, retrying errors that may be due to an election or a host that is still joining.
    fn plan(&self, targets: &BTreeMap<String, Target>) -> anyhow::Result<Prepared<'_>> {
        use DeployError::{Cluster, NoCluster, NotAMember, StillAlive};
        let mut attempt = 1;
        loop {
            let planned = self.observe_and_plan(targets);
            let deploy_error = planned.as_ref().err().and_then(|error| error.downcast_ref());
            if attempt == PLAN_ATTEMPTS
                || !matches!(deploy_error, Some(Cluster(_) | NoCluster { .. } | NotAMember { .. } | StillAlive { .. }))
            {
                return planned;
            }
            attempt += 1;
            std::thread::sleep(2 * POLL_INTERVAL);
        }
    }

    fn observe_and_plan(&self, targets: &BTreeMap<String, Target>) -> anyhow::Result<Prepared<'_>> {
        let observed = self.observe(targets)?;
        let running = RemoteApi::new(self.joined_servers(&observed.machines)).running_cluster().ok();
        Ok(Prepared { deployment: deploy(&self.project.declared, running.as_ref(), &observed.machines)?, ..observed })
    }

    fn joined_servers(&self, machines: &BTreeMap<String, Machine>) -> Vec<&Host> {
        let hosts = self.hosts.iter().zip(machines.values());
        hosts.filter(|(host, machine)| host.role.is_server() && machine.facts.has_joined).map(|(host, _)| *host).collect()
    }

    /// Probes the hosts, and returns a plan without steps.
    fn observe(&self, targets: &BTreeMap<String, Target>) -> anyhow::Result<Prepared<'_>> {
        let declared = &self.project.declared;
        let (mut machines, mut uploads) = (BTreeMap::new(), BTreeMap::new());
        // All three iterators are sorted by host name.
        for ((host, probe), target) in self.hosts.iter().zip(self.probe_after_rollback(targets)?.into_values()).zip(targets.values()) {
            let missing = self.store.missing_on(declared, host, &probe)?;
            let notifications = missing.iter().filter(|upload| upload.kind.needs_no_restart()).count();
            let facts =
                Facts { lacks_secrets: missing.len() > notifications, lacks_notification_secrets: notifications > 0, ..probe.facts };
            machines.insert(host.name.clone(), Machine { facts, target: target.clone() });
            uploads.insert(host.name.clone(), missing);
        }
        let is_first_start = self.joined_servers(&machines).is_empty();
        Ok(Prepared { deployment: Deployment::default(), machines, uploads, disko_scripts: BTreeMap::new(), is_first_start })
    }

    fn copy_systems(&self, prepared: &Prepared<'_>) -> anyhow::Result<()> {
        for (host, Machine { facts, target }) in self.hosts.iter().zip(prepared.machines.values()) {
            let builder = self.builder(host);
            if facts.is_installed && facts.current.path != target.system.path && builder != Some(host) {
                self.report.preparing(&host.name, "copying its system");
                tools::copy_system(builder, &tools::store_url("ssh", &host.target_user, host), &target.system.path)
                    .with_context(|| format!("{}: copying its system failed, and no host was changed", host.name))?;
            }
        }
        Ok(())
    }
}
