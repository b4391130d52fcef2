//! The commands of a `backup` block with a preset. Jobs do not store them, so a new script must load the dumps of all earlier ones.
//!
//! A script runs as `sh -c SCRIPT KIND ACTION PATH OPTION...`, and reports findings in lines that start with `floe-warning: `.

use floe_model::{TaskGroup, app::mount_targets, backup_policy::BackupPolicy};

/// What a load does about faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rigor {
    /// An error fails the load. What is wrong with its result is listed, because a restore that was possible must stay so.
    #[default]
    Normal,
    /// What is wrong with the result fails the load too. After a drill or an upgrade, the original is still there.
    Strict,
    /// Errors are listed too.
    IgnoreErrors,
}

impl Rigor {
    /// The script's option.
    pub(super) fn option(self) -> Option<&'static str> {
        match self {
            Self::Normal => None,
            Self::Strict => Some("strict"),
            Self::IgnoreErrors => Some("ignore-errors"),
        }
    }
}

/// A preset's script, and the text tools without which it could neither find the data directory nor check the accounts.
fn script_of(kind: &str) -> Option<(&'static str, &'static str)> {
    match kind {
        "postgres" => Some((include_str!("postgres.sh"), "psql pg_dump pg_isready cat dd grep mktemp od rm sed sleep sort touch uniq")),
        "mariadb" | "mysql" => Some((include_str!("mysql.sh"), "cat dd grep mktemp od rm sleep sort tr uniq")),
        "sqlite" => Some((include_str!("sqlite.sh"), "sqlite3 dd mkfifo od readlink sed tail tee")),
        _ => None,
    }
}

/// Runs the function `action` of a preset's script, for the volume at `path` in the task. It first names all tools that the task lacks.
pub(super) fn command(kind: &str, action: &str, path: &str, options: &[&str]) -> Option<Vec<String>> {
    let (script, tools) = script_of(kind)?;
    let script = format!(
        r#"absent=
for tool in {tools}; do command -v "$tool" >/dev/null || absent="$absent $tool"; done
[ -z "$absent" ] || {{ echo "the preset $0 needs these tools on the task's PATH:$absent" >&2; exit 1; }}
{script}"#
    );
    Some(["sh", "-c", &script, kind, action, path].iter().chain(options).map(|word| (*word).to_owned()).collect())
}

/// An action of the block's preset on the volume that it dumps; `None` without a preset.
fn of_block(policy: &BackupPolicy, group: &TaskGroup, action: &str, options: &[&str]) -> Option<Vec<String>> {
    let target = mount_targets(group, group.task(&policy.task)?, &policy.dumped(group, "")?).into_iter().next()?;
    command(policy.dump_kind()?, action, &target.path, options)
}

/// The command that makes a group's dumps.
pub fn dump(policy: &BackupPolicy, group: &TaskGroup) -> Vec<String> {
    of_block(policy, group, "dump", &[]).unwrap_or_else(|| policy.dump.clone())
}

/// The same for a task of another image, in the network of the database's.
pub fn remote_dump(policy: &BackupPolicy, group: &TaskGroup) -> Option<Vec<String>> {
    of_block(policy, group, "dump", &["remote"])
}

/// The command that dumps what is not damaged, after a dump has failed.
pub fn salvage(policy: &BackupPolicy, group: &TaskGroup) -> Option<Vec<String>> {
    of_block(policy, group, "salvage", &[])
}

/// The command that fails if a dump would, for a cause that is quick to find.
pub fn probe(policy: &BackupPolicy, group: &TaskGroup) -> Option<Vec<String>> {
    of_block(policy, group, "probe", &[])
}

/// The `load` command of a scratch task that recovers an archive. The task does that by itself, and leaves its errors, its findings and
/// whether it prefers the backup in files. `otherwise` then loads that backup's dump; it is empty if there is none.
pub fn await_recovery(otherwise: &[String]) -> Vec<String> {
    let script = r#"home=/dev/shm/floe-postgres
until [ -e $home/result ]; do sleep 0.2; done
[ ! -s $home/result ] || { cat $home/result >&2; exit 1; }
[ ! -e $home/findings ] || cat $home/findings >&2
[ -e $home/passed-over ] || exit 0
[ $# = 0 ] || exec "$@"
echo "the archive ends before the volume's latest backup; restore that with -backup ID" >&2
exit 1"#;
    ["sh", "-c", script, "floe-recovery"].map(str::to_owned).into_iter().chain(otherwise.iter().cloned()).collect()
}
