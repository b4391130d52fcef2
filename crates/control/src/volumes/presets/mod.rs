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

/// The scripts of one kind of database.
struct Preset {
    full: &'static str,
    /// Dumps, loads and checks as release 0b91ab73 does, so that a task that has no more than that release needs keeps its backups.
    basic: &'static str,
    /// What only `full` needs.
    tools: &'static str,
}

impl Preset {
    fn of(kind: &str) -> Option<Self> {
        let (full, basic, tools) = match kind {
            "postgres" => {
                let tools = "psql pg_dump pg_isready cat dd grep mktemp od rm sed sleep sort touch uniq";
                (include_str!("postgres.sh"), include_str!("basic/postgres.sh"), tools)
            }
            "mariadb" | "mysql" => {
                (include_str!("mysql.sh"), include_str!("basic/mysql.sh"), "cat dd grep mktemp od rm sleep sort tr uniq")
            }
            "sqlite" => (include_str!("sqlite.sh"), include_str!("basic/sqlite.sh"), "dd mkfifo od readlink sed tail tee"),
            _ => return None,
        };
        Some(Self { full, basic, tools })
    }

    /// The full script, preceded by the basic one for a task that lacks a tool.
    fn with_fallback(&self) -> String {
        let Self { full, basic, tools } = self;
        format!(
            r#"absent=
for tool in {tools}; do command -v "$tool" >/dev/null || absent="$absent $tool"; done
if [ -n "$absent" ]; then
echo "floe-warning: this $1 neither checks nor repairs what the app needs besides its rows, because the task's PATH lacks:$absent" >&2
{basic}
exit
fi
{full}"#
        )
    }
}

/// Whether a basic script can do this. A strict load goes on with the warning, as drills and upgrades of that release did.
fn is_basic(action: &str, options: &[&str]) -> bool {
    ["dump", "load", "check"].contains(&action) && options.iter().all(|option| Some(*option) == Rigor::Strict.option())
}

/// Runs the function `action` of a preset's script, for the volume at `path` in the task.
pub(super) fn command(kind: &str, action: &str, path: &str, options: &[&str]) -> Option<Vec<String>> {
    let preset = Preset::of(kind)?;
    let script = if is_basic(action, options) { preset.with_fallback() } else { preset.full.to_owned() };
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

/// The `load` command of a scratch task that recovers an archive. The task does that by itself, and writes its result to this file.
pub fn await_recovery() -> Vec<String> {
    let script =
        r#"result=/dev/shm/floe-postgres/result; until [ -e $result ]; do sleep 1; done; [ ! -s $result ] || { cat $result >&2; exit 1; }"#;
    ["sh", "-c", script].map(str::to_owned).into()
}
