//! `floe cluster apply`. The work that can fail without harming a host runs first: probing the hosts, building, planning and copying.
//! `floe_inventory::deploy` chooses the deployment steps, and the `run` module performs them.

mod activate;
mod health;
mod install;
mod regions;
mod report;
mod run;
mod silence;
mod tools;
mod volumes;

pub(super) use regions::command;

use super::{
    project::Project,
    remote::{Locks, Probe, Remote, RemoteApi, probe_all},
    secrets::{self, SecretStore, Upload},
};
use crate::args::ApplyArgs;
use anyhow::Context;
use floe_inventory::{
    Host,
    deploy::{DeployError, Deployment, Facts, Machine, Step, Target, deploy},
};
use report::Reporter;
use std::{collections::BTreeMap, path::Path, time::Duration};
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
    /// The declared hosts that are not skipped.
    hosts: Vec<&'a Host>,
    api: RemoteApi<'a>,
    report: &'a Reporter,
}

/// Deploys one region. Returns whether its plan had any steps.
fn apply(args: &ApplyArgs, project: &Project, store: &SecretStore, report: &Reporter) -> anyhow::Result<bool> {
    let declared = &project.declared;
    let hosts: Vec<&Host> = declared.hosts.values().filter(|host| !args.skip.contains(&host.name)).collect();
    let servers: Vec<&Host> = hosts.iter().copied().filter(|host| host.role.is_server()).collect();
    let apply = Apply { args, project, store, hosts, api: RemoteApi::new(servers.clone()), report };

    let probes = apply.probe()?;
    let mut locks = Locks::acquire(servers.iter().copied().filter(|_| !args.dry_run))?;
    if !args.dry_run {
        apply.create_secrets(&probes)?;
    }
    let nix = Nix::new(&project.flake)?;
    let build = |host: &&Host| {
        report.preparing(&host.name, "building");
        Ok((host.name.clone(), nix.build_system(host)?))
    };
    let targets = apply.hosts.iter().map(build).collect::<anyhow::Result<BTreeMap<_, _>>>()?;
    let prepared = apply.prepare(&nix, &targets)?;
    let steps = &prepared.deployment.steps;
    report.plan(&prepared.machines, steps, prepared.is_first_start);
    apply.check_volumes(steps)?;
    if args.dry_run || steps.is_empty() {
        return Ok(!steps.is_empty());
    }
    report::confirm(steps, args.yes, &args.erase)?;
    apply.copy_systems(&prepared)?;
    let mut run = || run::StepRunner { apply: &apply, prepared: &prepared }.run_all(&mut locks);
    if prepared.is_first_start { run() } else { silence::during(&servers, run) }?;
    Ok(true)
}

impl Apply<'_> {
    fn probe(&self) -> anyhow::Result<BTreeMap<String, Probe>> {
        let declared = &self.project.declared;
        probe_all(&self.hosts, |host| secrets::probe_paths(declared, host))
    }

    /// Creates missing secrets. The cluster-wide secrets are created only for a new cluster: no host has joined or holds a secret, and the
    /// flake has no encrypted secrets.
    fn create_secrets(&self, probes: &BTreeMap<String, Probe>) -> anyhow::Result<()> {
        let is_new =
            probes.values().all(|probe| !probe.facts.has_joined && probe.digests.is_empty()) && !secrets::has_encrypted(self.project);
        let mut written = if is_new { self.store.create_shared()? } else { Vec::new() };
        let is_on_a_host = |path: &str| probes.values().any(|probe| probe.digests.contains_key(path));
        written.extend(self.store.create_for_backup(self.project, is_on_a_host)?);
        written.extend(self.store.create_for_federation(self.project, &self.args.project, is_on_a_host)?);
        written.extend(self.store.update_encrypted(self.project)?);
        written.iter().for_each(|path| self.report.preparing("secrets", &format!("wrote {}", path.display())));
        Ok(())
    }

    fn prepare(&self, nix: &Nix<'_>, targets: &BTreeMap<String, Target>) -> anyhow::Result<Prepared<'_>> {
        let mut prepared = self.plan(targets)?;
        let steps = &mut prepared.deployment.steps;
        if !(self.args.dry_run && prepared.is_first_start) {
            self.hosts.iter().zip(prepared.uploads.values()).try_for_each(|(host, uploads)| self.store.check_available(host, uploads))?;
        }
        let has_jobs = targets.values().any(|target| Path::new(&target.system.path).join("etc/floe/cluster-jobs").exists());
        if has_jobs && (!steps.is_empty() || !self.run_jobs("-dry-run")?.0) {
            steps.push(Step::Jobs);
        }
        for host in self.hosts.iter().filter(|host| steps.contains(&Step::Install { host: host.name.clone() })) {
            prepared.disko_scripts.insert(host.name.clone(), nix.build_disko_script(host)?);
        }
        Ok(prepared)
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
        let declared = &self.project.declared;
        let (mut machines, mut uploads, mut members) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        // All three iterators are sorted by host name.
        for ((host, probe), target) in self.hosts.iter().zip(self.probe_after_rollback(targets)?.into_values()).zip(targets.values()) {
            let missing = self.store.missing_on(declared, host, &probe)?;
            members.extend((host.role.is_server() && probe.facts.has_joined).then_some(*host));
            let notifications = missing.iter().filter(|upload| upload.kind.needs_no_restart()).count();
            let facts =
                Facts { lacks_secrets: missing.len() > notifications, lacks_notification_secrets: notifications > 0, ..probe.facts };
            machines.insert(host.name.clone(), Machine { facts, target: target.clone() });
            uploads.insert(host.name.clone(), missing);
        }
        let is_first_start = members.is_empty();
        let deployment = deploy(declared, RemoteApi::new(members).running_cluster().ok().as_ref(), &machines)?;
        Ok(Prepared { deployment, machines, uploads, disko_scripts: BTreeMap::new(), is_first_start })
    }

    /// Runs `floe cluster jobs` on a server. Returns whether it succeeded, and its output.
    fn run_jobs(&self, flag: &str) -> anyhow::Result<(bool, String)> {
        let text = self.api.try_servers(|host| Remote(host).run(&["cluster_jobs", flag])).context("submit the declared jobs")?;
        let (output, code) = text.trim_end().rsplit_once('\n').unwrap_or(("", text.trim_end()));
        Ok((code == "0", output.to_owned()))
    }

    fn copy_systems(&self, prepared: &Prepared<'_>) -> anyhow::Result<()> {
        for (host, Machine { facts, target }) in self.hosts.iter().zip(prepared.machines.values()) {
            if facts.is_installed && facts.current.path != target.system.path {
                self.report.preparing(&host.name, "copying its system");
                tools::copy_system(host, &target.system.path)?;
            }
        }
        Ok(())
    }
}
