//! A group's `backup` block: which volumes are backed up, when, how consistently, and for how long the backups are kept.

use crate::{Nanos, TaskGroup, app::mount_targets, data_volume::DataVolume, job::PeriodicConfig, report::quoted};

/// The attribute of nodes that search a volume for databases before a live backup.
pub const INSPECTION_ATTRIBUTE: &str = "volumes.inspection";
/// The attribute of nodes that run the steps of dumps and drills, and keep what a restore replaces.
pub const DATABASES_ATTRIBUTE: &str = "volumes.dumps";
/// The attribute of nodes that probe a `backup` block, dump with another image's tools, and mount a CSI volume for an operation.
pub const PROBES_ATTRIBUTE: &str = "volumes.probes";
/// The kind of a dump that no preset has made.
pub const CUSTOM_DUMP: &str = "custom";
/// The schedule of a block that sets none.
pub const DEFAULT_SCHEDULE: &str = "@daily";
/// When a preset's dumps are drilled, unless the block says otherwise.
pub const DEFAULT_DRILL: &str = "@weekly";
/// How many daily backups of a volume without a block are kept.
const DEFAULT_POLICY_DAYS: u32 = 14;
/// The schedule that starts no backups.
pub const MANUAL_SCHEDULE: &str = "manual";
/// The retention of a block that sets none.
pub const DEFAULT_KEEP: &str = "30d";
/// The default time limit of the `before` and `after` commands.
pub const DEFAULT_COMMAND_TIMEOUT: Nanos = Nanos::from_hours(1);
/// The units of `keep`, in hours. `m` is missing because it means minutes in jobs and months in restic.
const KEEP_UNITS: [(char, i64); 4] = [('h', 1), ('d', 24), ('w', 7 * 24), ('y', 365 * 24)];
/// The maximum of `keep`, in hours: 100 years.
const MAX_KEEP_HOURS: i64 = 100 * 365 * 24;

string_enum! {
    /// How a backup is made consistent: not at all, by stopping the volume's users for the final pass, or with a file system snapshot.
    pub enum Consistency { Live = "live", Stop = "stop", Snapshot = "snapshot" }
    /// A preset of the commands that dump, load and check a database.
    #[non_exhaustive]
    pub enum Database { Postgres = "postgres", Mariadb = "mariadb", Mysql = "mysql", Sqlite = "sqlite" }
}

wire! {
    /// floe extension: a group's `backup` block.
    pub struct BackupPolicy {
        /// A cron expression, or `manual`.
        "Schedule" schedule: String,
        "TimeZone" time_zone: String,
        /// Labels of `volume` blocks and names of named volumes. Empty means all node-local volumes that the group writes, or else its CSI volumes.
        "Volumes" volumes: Vec<String>,
        /// Keeps all backups of this age or less, such as `30d`.
        "Keep" keep: String,
        "KeepLast" keep_last: u32,
        "KeepHourly" keep_hourly: u32,
        "KeepDaily" keep_daily: u32,
        "KeepWeekly" keep_weekly: u32,
        "KeepMonthly" keep_monthly: u32,
        "KeepYearly" keep_yearly: u32,
        "Consistency" consistency: Consistency,
        /// The task in which the commands run.
        "Task" task: String,
        /// A command with its arguments.
        "Before" before: Vec<String>,
        /// A command with its arguments. It also runs after a failure.
        "After" after: Vec<String>,
        /// The time limit of each command.
        "Timeout" timeout: Option<Nanos>,
        /// Supplies `Dump`, `Load` and `Check`.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Database" database: Option<Database>,
        /// A command whose output is saved in place of a volume's files.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Dump" dump: Vec<String>,
        /// A command that reads a dump into an empty volume.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Load" load: Vec<String>,
        /// The volume that the dump stands for, as in `Volumes`.
        #[serde(skip_serializing_if = "String::is_empty")]
        "DumpVolume" dump_volume: String,
        /// The command that decides a drill.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Check" check: Vec<String>,
        /// When drills run: a cron expression, or `manual`.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Drill" drill: String,
        /// Whether the write-ahead log is archived, so that any time can be restored.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Archive" archive: bool,
    }
}

impl BackupPolicy {
    /// The policy of a written volume that no block covers.
    pub fn default_policy() -> Self {
        Self { schedule: DEFAULT_SCHEDULE.to_owned(), keep_daily: DEFAULT_POLICY_DAYS, ..Self::default() }
    }

    /// Whether the group's block keeps the default policy from a volume that it does not cover. A list of `volumes` has chosen, and
    /// `schedule = "manual"` is the one line that opts out, also for a CSI volume.
    pub fn replaces_default(&self) -> bool {
        !self.volumes.is_empty() || self.periodic().is_none()
    }

    /// The schedule in the form that `floe_control::cron::Schedule` parses; `None` if backups are manual.
    pub fn periodic(&self) -> Option<PeriodicConfig> {
        self.cron(&self.schedule)
    }

    /// The same for drills.
    pub fn drills(&self) -> Option<PeriodicConfig> {
        self.cron(&self.drill)
    }

    fn cron(&self, spec: &str) -> Option<PeriodicConfig> {
        let config = || PeriodicConfig { spec: spec.to_owned(), time_zone: self.time_zone.clone(), ..PeriodicConfig::default() };
        (!["", MANUAL_SCHEDULE].contains(&spec)).then(config)
    }

    /// The preset's name or [`CUSTOM_DUMP`], if the block makes dumps.
    pub fn dump_kind(&self) -> Option<&'static str> {
        self.database.map(|preset| preset.as_str()).or((!self.dump.is_empty()).then_some(CUSTOM_DUMP))
    }

    /// Whether its restores or drills start a copy of its task.
    pub fn uses_scratch(&self) -> bool {
        self.dump_kind().is_some() || !self.check.is_empty()
    }

    /// The volume of the named allocation that a dump stands for; `None` if that is ambiguous.
    pub fn dumped(&self, group: &TaskGroup, alloc_name: &str) -> Option<DataVolume> {
        let task = self.dump_kind().and(group.task(&self.task))?;
        let covered = self.covered(group, "");
        let is_candidate = |volume: &&DataVolume| {
            !mount_targets(group, task, volume).is_empty() && (self.dump_volume.is_empty() || selects(&self.dump_volume, group, "", volume))
        };
        let mut candidates: Vec<_> = covered.iter().filter(is_candidate).collect();
        if candidates.len() > 1 {
            candidates.retain(|volume| mount_targets(group, task, volume).iter().all(|target| !target.has_files));
        }
        self.covered(group, alloc_name).into_iter().nth(covered.iter().position(|volume| candidates == [volume])?)
    }

    /// The age up to which all backups are kept; `None` if `keep` is unset or invalid.
    pub fn keep_within(&self) -> Option<Nanos> {
        parse_keep(&self.keep).ok()
    }

    /// Whether the block has a command that runs during a backup.
    pub fn has_commands(&self) -> bool {
        !self.before.is_empty() || !self.after.is_empty() || self.dump_kind().is_some()
    }

    /// The time limit of each command.
    pub fn command_timeout(&self) -> Nanos {
        self.timeout.unwrap_or(DEFAULT_COMMAND_TIMEOUT)
    }

    /// The volumes of the named allocation that the block covers.
    pub fn covered(&self, group: &TaskGroup, alloc_name: &str) -> Vec<DataVolume> {
        let mut volumes = DataVolume::with_csi(group, alloc_name);
        let has_only_csi = volumes.iter().all(|volume| volume.is_csi);
        volumes.retain(|volume| {
            let is_named_by = |entry: &String| selects(entry, group, alloc_name, volume);
            // Beside other volumes, a block has always left out a CSI volume, which may be far larger than the repository.
            let is_default = !volume.is_csi || has_only_csi || is_named_by(&self.dump_volume);
            if self.volumes.is_empty() { is_default } else { self.volumes.iter().any(is_named_by) }
        });
        volumes
    }

    /// Fills in the defaults. Idempotent.
    pub(crate) fn canonicalize(&mut self, main_tasks: &[&str]) {
        if self.schedule.is_empty() {
            DEFAULT_SCHEDULE.clone_into(&mut self.schedule);
        }
        let counts = [self.keep_last, self.keep_hourly, self.keep_daily, self.keep_weekly, self.keep_monthly, self.keep_yearly];
        if self.keep.is_empty() && counts == [0; 6] {
            DEFAULT_KEEP.clone_into(&mut self.keep);
        }
        if self.database.is_some() && self.drill.is_empty() {
            DEFAULT_DRILL.clone_into(&mut self.drill);
        }
        if self.has_commands() || self.uses_scratch() {
            self.timeout.get_or_insert(DEFAULT_COMMAND_TIMEOUT);
            if let ([only], "") = (main_tasks, self.task.as_str()) {
                (*only).clone_into(&mut self.task);
            }
        }
    }
}

impl crate::Job {
    /// Whether the job has backups that start a scratch job, or mounts a volume with several writers.
    pub fn uses_database_features(&self) -> bool {
        self.task_groups.iter().any(|group| group.backup.as_ref().is_some_and(BackupPolicy::uses_scratch))
            || self.has_task(|task| crate::container::compose::volume_mounts(task).any(crate::data_volume::is_shared_mount))
    }
}

/// Whether an entry of `volumes` refers to `volume`.
pub fn selects(entry: &str, group: &TaskGroup, alloc_name: &str, volume: &DataVolume) -> bool {
    if volume.is_named {
        return entry == volume.name;
    }
    group.volumes.get(entry).is_some_and(|request| volume.is_requested_by(request, alloc_name))
}

/// Parses `keep`: a whole number and a unit.
pub fn parse_keep(text: &str) -> Result<Nanos, String> {
    let hours = KEEP_UNITS.iter().find_map(|(unit, hours)| Some(i64::from(text.strip_suffix(*unit)?.parse::<u32>().ok()?) * hours));
    hours.filter(|hours| (1..=MAX_KEEP_HOURS).contains(hours)).map(Nanos::from_hours).ok_or_else(|| {
        format!(
            "keep {} is not a time from 1h to 100y; write hours, days, weeks or years, such as \"48h\", \"30d\", \"8w\" or \"1y\"",
            quoted(text)
        )
    })
}
