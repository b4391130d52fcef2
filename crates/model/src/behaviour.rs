//! The one table of behaviours that differ between releases. Code that chooses between an old and a new behaviour asks for its row, and the
//! manual's tables and `floe operator upgrade status` are made from the rows.
//!
//! Apply reads some of these versions, so a released row never changes its version.

/// What keeps an old behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// A cluster, until the upgrade to the row's version is final.
    Format,
    /// A cluster that was created before the row's version, for good.
    Cluster,
    /// A job or group that was created before the row's version.
    Job,
    /// A stored job that has the old default as a value. Nothing records whether its author stated that value.
    Value,
    /// A command whose `FLOE_COMPAT` names a release before the row's version.
    Script,
    /// A flake whose `flakeVersion` is before the row's version, or missing.
    Flake,
}

impl Scope {
    /// Its name in the API and the CLI.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Format => "format",
            Self::Cluster => "cluster",
            Self::Job => "job",
            Self::Value => "value",
            Self::Script => "script",
            Self::Flake => "flake",
        }
    }
}

struct Row {
    name: &'static str,
    scope: Scope,
    since: u32,
    /// An earlier version whose release had the new behaviour already.
    except: &'static [u32],
    old: &'static str,
}

/// Each row is `Variant "name": Scope since VERSION [except VERSION] => "the old behaviour";`.
macro_rules! behaviours {
    ($($variant:ident $name:literal: $scope:ident since $since:literal $(except $except:literal)? => $old:literal;)*) => {
        /// Something that a cluster version has changed. Each variant's documentation is the old behaviour.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Behaviour {
            $(#[doc = $old] $variant,)*
        }

        impl Behaviour {
            /// All rows, in the table's order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            const fn row(self) -> Row {
                match self {
                    $(Self::$variant => Row { name: $name, scope: Scope::$scope, since: $since, except: &[$($except)?], old: $old },)*
                }
            }
        }
    };
}

behaviours! {
    HostNetworks "host-networks": Format since 13 => "The scheduler ignores the addresses and reserved ports of host networks.";
    WorkloadIdentity "workload-identity": Format since 13 => "There are no signing keys and no workload policies.";
    CheckedServiceNames "checked-service-names": Format since 14 => "A service is registered even if its interpolated name is invalid.";
    IngressRoutes "ingress-routes": Format since 14 => "Jobs cannot have `ingress` blocks or wildcard host names.";
    Multiregion "multiregion": Format since 14 => "Jobs cannot have a `multiregion` block.";
    NamedJoinTokens "named-join-tokens": Format since 14 => "The join token of a host secret is not bound to its host's name.";
    NetworkVolumes "network-volumes": Format since 14 => "Containers cannot have network volumes.";
    Problems "problems": Format since 14 => "There are no notifications and no silences.";
    Regions "regions": Format since 14 => "The region cannot be linked to another.";
    ScopedIdempotency "scoped-idempotency": Format since 14 => "All namespaces share their idempotency tokens.";
    ServiceProxy "service-proxy": Format since 14 => "A policy cannot grant `service-proxy`.";
    SigningAlgorithms "signing-algorithms": Format since 14 => "A key rotation cannot choose the signing algorithm.";
    StorageProblems "storage-problems": Format since 14 => "A node with a storage problem still gets placements.";
    TemplateKeys "template-keys": Format since 14 => "Templates read keys from Consul.";
    Uploads "uploads": Format since 14 => "The servers store no pushed images or Nix closures.";
    VolumeBackups "volume-backups": Format since 14 => "There are no `backup` blocks and no volume operations.";
    ComposeSettings "compose-settings": Format since 15 => "Tasks cannot have the settings that Compose projects need.";
    PendingRecipients "pending-recipients": Format since 15 => "Messages for a refused e-mail address are logged and dropped.";
    Releases "releases": Format since 15 => "There are no releases, consoles or stages.";
    Traffic "traffic": Format since 15 => "There is no problem history, and no `max_error_rate`, `compress` or `maintenance`.";
    VolumeMarks "volume-marks": Format since 15 => "Volumes have no identities, so a task can start on one that has lost its data.";
    VolumeSets "volume-sets": Format since 15 => "Scheduled backups save each volume alone.";
    Alarms "alarms": Format since 16 => "Jobs cannot have `max_success_drop`, `tolerated_error_rate` or `tolerated_latency`.";
    Apps "apps": Format since 16 => "Files cannot name their app, and apps do not remember their source.";
    Databases "databases": Format since 16 => "There are no dumps or drills, and a restore cannot be undone.";
    EligibleAfterDrain "eligible-after-drain": Format since 16 => "The servers do not make a node eligible again when its drain ends.";
    TmpfsOptions "tmpfs-options": Format since 16 => "A Compose `tmpfs` loses its `uid`, `gid` and `exec`.";
    CsiBackups "csi-backups": Format since 17 =>
        "CSI volumes have no backups, and `floe deploy -upgrade` dumps with the old image's tools.";
    StoppedBackupBlocks "stopped-backup-blocks": Format since 17 =>
        "After a job is renamed, the old job's `backup` block with `schedule = \"manual\"` still applies, so dumps fail until that job is purged.";
    DataSteps "data-steps": Format since 17 =>
        "The CLI carries out `deploy -upgrade`, `deploy -from` and deletions, so they end when it is killed, and each job places its volumes alone.";
    Failover "failover": Format since 17 => "Checks have no `role`, groups have no `failover` block, and there are no archives.";
    StageTokens "stage-tokens": Format since 17 =>
        "An app's token reaches every namespace whose name starts with `APP--`, and there are no tokens for previews.";

    Advice "advice": Cluster since 15 =>
        "`floe problems` exits with 0 if it lists only advice: `listen-failed`, `nixpkgs-outdated`, `raid-rebuilding` and `unit-failed`.";
    RequestLog "request-log": Cluster since 15 => "`client.ingress.request_log` defaults to `false`.";
    WholeSetBackups "whole-set-backups": Cluster since 15 => "A token that may mount only one volume of a set saves that volume alone.";
    WholeSetRestores "whole-set-restores": Cluster since 15 =>
        "The first volume that `floe volume backup` named can be restored without its set, with a warning, while that operation is listed.";
    AppGuards "app-guards": Cluster since 16 => "An unnamed app gets warnings in place of most refusals.";
    BypassedVolumes "bypassed-volumes": Cluster since 16 =>
        "Outside named apps, no problem is raised for a job whose data lies beside the volume that it backs up.";
    MigrationOnNewVolume "migration-on-new-volume": Cluster since 16 =>
        "An unnamed app's migration does not run again when its database gets another volume.";
    VolumeOfApp "volume-of-app": Cluster since 16 =>
        "A job of an unnamed app that gains a named volume does not go to the node on which another of the app's jobs has it.";
    DelayedRestarts "delayed-restarts": Cluster since 17 except 15 =>
        "A task whose `restart` block has `mode = \"delay\"` may crash until its deployment's deadline before the release fails.";
    NewServiceOrder "new-service-order": Cluster since 17 except 15 =>
        "A new service without `depends_on` starts before the migration in every release, not only until the app's first successful one.";
    OtherSourceKeys "other-source-keys": Cluster since 17 =>
        "A command in the directory of another repository only warns before it replaces or deletes a key of the app's variables, or the app's data.";
    SpreadSites "spread-sites": Cluster since 17 =>
        "The instances of a site that share one node move apart only if its job or group has `meta.\"floe.spread\" = \"true\"`.";
    SplitVolumes "split-volumes": Cluster since 17 =>
        "Outside named apps, no problem is raised for jobs that have separate copies of a `single-node-multi-writer` volume.";

    TaskDefaults "task-defaults": Job since 14 => "Tasks have floe's earlier defaults in place of those of Nomad and Docker.";
    PurgedRuns "purged-runs": Job since 16 => "Purging a periodic or parameterized job leaves its runs running.";
    SiteTolerances "site-tolerances": Job since 16 => "`tolerated_error_rate` and `tolerated_latency` have no defaults.";

    ContainerNetwork "container-network": Value since 13 => "A container without a network mode is in the node's network.";
    ServiceNames "service-names": Value since 13 => "An unnamed group service is called `JOB-GROUP-group`, not `JOB-GROUP`.";
    CanaryTraffic "canary-traffic": Value since 14 => "Canaries get ingress traffic, until their service has an `ingress` block.";
    CronDialect "cron-dialect": Value since 14 =>
        "A cron step such as `MON/2` reaches Sunday, and a year step counts from 0, until the expression changes.";
    DefaultDisk "default-disk": Value since 14 => "The default disk size of 300 MiB is a limit, until something else in the job changes.";

    AdviceExitCode "advice-exit-code": Script since 15 => "`problems` exits with 0 for advice alone, in every cluster.";
    ConvertedJobs "converted-jobs": Script since 15 =>
        "`job convert` writes jobs that 0.1.0 accepts, but not the same text: keep your converted files.";
    DeployAsRelease "deploy-as-release": Script since 15 =>
        "`deploy` registers all jobs at once, without a release, unless a flag or Compose needs one.";
    PinnedInstaller "pinned-installer": Script since 15 => "`cluster apply` prefers a nixos-anywhere on `PATH`.";
    RestartHealthWait "restart-health-wait": Script since 15 => "`job restart` acts as with `-no-health-wait`.";
    RestoreOfSet "restore-of-set": Script since 15 => "`volume restore` acts as with `-only`.";
    AdviceByCluster "advice-by-cluster": Script since 16 except 14 => "`problems` exits with 2 for advice alone, in every cluster.";
    BuildArchitecture "build-architecture": Script since 16 =>
        "`deploy` accepts a build whose programs are all for another architecture, for nodes that emulate it.";
    Consent "consent": Script since 16 =>
        "`deploy`, `rollback` and `job reconcile` only warn where they would need `-take-over` or `-leave`.";
    SshKeyCheck "ssh-key-check": Script since 16 => "`cluster apply` only warns if the installed system may not accept your SSH key.";
    UnchangedJobHealth "unchanged-job-health": Script since 16 =>
        "`deploy`, `rollback` and `releases` exit with 0 after a successful release, even if an unchanged job is down.";

    FlakeFindings "flake-findings": Flake since 17 =>
        "`nix flake check` and `floe cluster apply` only warn of a job that cannot run on the hosts, and of a cluster without SSH keys.";
    JobSystems "job-systems": Flake since 17 =>
        "All jobs are built for `jobSystem` or the first client by name, without a constraint to it, and all hosts get their packages.";
    RehearsalSkips "rehearsal-skips": Flake since 17 => "A rehearsal only warns of a job that it leaves out although `skip` does not name it.";
}

impl Behaviour {
    /// Its name in the API, the CLI and the manual.
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// What keeps the old behaviour.
    pub const fn scope(self) -> Scope {
        self.row().scope
    }

    /// The cluster version from which the new behaviour applies.
    pub const fn since(self) -> u32 {
        self.row().since
    }

    /// One sentence, in Markdown, that describes the old behaviour.
    pub const fn old(self) -> &'static str {
        self.row().old
    }

    /// Whether a cluster, job or script of this cluster version has the old behaviour. Version 0 is a new cluster before its first command.
    pub fn is_old_at(self, version: u32) -> bool {
        (1..self.since()).contains(&version) && !self.row().except.contains(&version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique() {
        assert_eq!(Behaviour::ALL.iter().map(|row| row.name()).collect::<BTreeSet<_>>().len(), Behaviour::ALL.len());
    }

    #[test]
    fn only_earlier_versions_without_an_exception_are_old() {
        let versions = [0, 14, 15, 16, 17];
        assert_eq!(versions.map(|version| Behaviour::AppGuards.is_old_at(version)), [false, true, true, false, false]);
        assert_eq!(versions.map(|version| Behaviour::NewServiceOrder.is_old_at(version)), [false, true, false, true, false]);
    }
}
