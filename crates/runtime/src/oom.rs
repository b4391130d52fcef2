//! Decides which task the kernel kills when the node runs out of memory, and tells such a kill from one for a task's own limit.
//!
//! The kernel kills the process with the most points: its share of the memory, in thousandths, plus its `oom_score_adj`. It ignores
//! `memory.low`, and does not add up a cgroup's processes. So the scores are chosen to give a task's largest process these points:
//!
//! | task | points |
//! |---|---|
//! | limited to its reservation | its share |
//! | within its reservation, and free to grow | up to 500, so that growth which the agent has not yet seen counts against it |
//! | beyond its reservation | 850 to 950, by its excess |
//! | with `oom_score_adj = 1000`, such as a drill | over 1000 |

use std::fs;
use std::io;
use std::path::Path;

use crate::cgroup::Cgroup;
use crate::error::{Context, SystemError};
use crate::records::{self, EXIT_FILE, ExitStatus, TASK_FILE};
use crate::spec::{Driver, TaskSpec};

const GROWING_POINTS: u64 = 500;
const BEYOND_POINTS: u64 = 850;
/// Scores are multiples of this, so that small changes in usage cause no writes.
const SCORE_STEP: u64 = 10;
/// The kernel charges memory in batches, so a cgroup that has hit its limit may have a slightly lower peak.
const PEAK_TOLERANCE_BYTES: u64 = 1 << 20;
/// The shim's copy of how often the task's own limit called the OOM killer, which is lost with the cgroup. Only cgroup v2 counts that.
const LIMIT_OOMS_FILE: &str = "limit-ooms";

/// The memory of a task that can use more than it reserves.
#[derive(Debug, Clone)]
pub struct Reservation {
    cgroup: Cgroup,
    bytes: u64,
    /// The job's own score, which is never lowered.
    own_score: u16,
}

/// What a task uses, without the page cache that the kernel can drop.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    bytes: u64,
    largest_process_bytes: u64,
}

impl Reservation {
    /// That of the task in the shim directory `dir`. `None` if it cannot exceed its reservation, or has ended.
    ///
    /// # Errors
    /// If the task's spec cannot be read.
    pub fn load(dir: &Path) -> Result<Option<Self>, SystemError> {
        records::read(&dir.join(TASK_FILE))?.map_or(Ok(None), |spec| Self::of(&spec))
    }

    fn of(spec: &TaskSpec) -> Result<Option<Self>, SystemError> {
        let (bytes, own_score) = (spec.resources.memory_bytes, spec.resources.oom_score_adj);
        if limit_bytes(spec) <= bytes {
            return Ok(None);
        }
        Ok(Some(Self { cgroup: Cgroup::new(spec.cgroup())?, bytes, own_score }))
    }

    fn score(&self, usage: Usage) -> Result<u16, SystemError> {
        let machine = nix::sys::sysinfo::sysinfo().context(|| "read the size of the node's memory")?.ram_total();
        // Under a limit on all tasks together, the kernel measures a process's share against that.
        Ok(score(self.bytes, machine.min(self.cgroup.inherited_memory_limit()), usage).max(self.own_score))
    }

    /// Whether the task now uses more than it reserves.
    pub fn is_exceeded(&self) -> bool {
        self.cgroup.resident_bytes() > self.bytes
    }

    /// Gives the task's processes the score that its usage calls for, and returns it. `previous` is the result of the last call.
    ///
    /// # Errors
    /// If the score of a running process cannot be set.
    pub fn rank(&self, previous: Option<u16>) -> Result<u16, SystemError> {
        let bytes = self.cgroup.resident_bytes();
        let resting = self.score(Usage::default())?;
        if bytes <= self.bytes && previous == Some(resting) {
            return Ok(resting);
        }
        let pids = self.cgroup.processes();
        let largest_process_bytes = pids.iter().filter_map(|pid| resident_bytes(*pid)).max().unwrap_or(0);
        let wanted = self.score(Usage { bytes, largest_process_bytes })?;
        // An unchanged score is written too: a process that was forked during the last call has inherited the one before.
        for pid in pids {
            match fs::write(format!("/proc/{pid}/oom_score_adj"), wanted.to_string()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH) => {}
                result => result.context(|| format!("set the OOM score of process {pid}"))?,
            }
        }
        Ok(wanted)
    }
}

/// The score with which a task's processes start.
pub(crate) fn initial_score(spec: &TaskSpec) -> Result<u16, SystemError> {
    Reservation::of(spec)?.map_or(Ok(spec.resources.oom_score_adj), |reservation| reservation.score(Usage::default()))
}

/// The score of a task that can exceed its reservation.
fn score(reserved_bytes: u64, node_bytes: u64, usage: Usage) -> u16 {
    let share = |bytes: u64| (bytes.saturating_mul(1000) / node_bytes.max(1)).min(1000);
    let score = match usage.bytes.saturating_sub(reserved_bytes) {
        0 => GROWING_POINTS.saturating_sub(share(reserved_bytes)),
        excess => (BEYOND_POINTS + share(excess) / 10).saturating_sub(share(usage.largest_process_bytes)),
    };
    u16::try_from(score - score % SCORE_STEP).unwrap_or(0)
}

fn limit_bytes(spec: &TaskSpec) -> u64 {
    if spec.driver == Driver::RawExec { u64::MAX } else { spec.resources.memory_max_bytes.unwrap_or(spec.resources.memory_bytes) }
}

/// `None` if the process has exited.
fn resident_bytes(pid: i32) -> Option<u64> {
    let pages: u64 = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?.split(' ').nth(1)?.parse().ok()?;
    let page_bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok()??;
    Some(pages.saturating_mul(page_bytes.unsigned_abs()))
}

/// The OOM killer's work in one run of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OomCounts {
    /// How many processes it has killed.
    pub kills: u64,
    /// Rises when the task's own limit calls it.
    at_limit: u64,
}

impl OomCounts {
    /// Those of the task in the shim directory `dir`, which may have ended.
    ///
    /// # Errors
    /// If the task's records cannot be read.
    pub fn read(dir: &Path) -> Result<Self, SystemError> {
        let Some(spec) = records::read::<TaskSpec>(&dir.join(TASK_FILE))? else { return Ok(Self::default()) };
        let cgroup = Cgroup::new(spec.cgroup())?;
        let running = (cgroup.stats(), cgroup.limit_ooms());
        // The shim removes the cgroup after it has written the exit status, so without one the figures above are complete.
        let (usage, limit_ooms) = match records::read::<ExitStatus>(&dir.join(EXIT_FILE))? {
            Some(exit) => (*exit.usage.unwrap_or_default(), records::read(&dir.join(LIMIT_OOMS_FILE))?),
            None => running,
        };
        Ok(Self::new(usage.oom_kills, limit_ooms, usage.memory_peak_bytes, limit_bytes(&spec)))
    }

    /// Without the kernel's count, a kill is put down to the limit unless the task has never reached that. A peak of 0 is unknown.
    fn new(kills: u64, limit_ooms: Option<u64>, peak_bytes: u64, limit_bytes: u64) -> Self {
        let has_stayed_below = peak_bytes > 0 && peak_bytes.saturating_add(PEAK_TOLERANCE_BYTES) < limit_bytes;
        Self { kills, at_limit: limit_ooms.unwrap_or(if has_stayed_below { 0 } else { kills }) }
    }

    /// Whether there were kills since `earlier`, and the task's own limit caused none of them.
    pub fn are_for_node_since(self, earlier: Self) -> bool {
        self.kills > earlier.kills && self.at_limit <= earlier.at_limit
    }
}

/// Saves what [`OomCounts::read`] needs after the task's cgroup is gone.
pub(crate) fn record_limit_ooms(dir: &Path, cgroup: &Cgroup) -> Result<(), SystemError> {
    cgroup.limit_ooms().map_or(Ok(()), |count| records::write(&dir.join(LIMIT_OOMS_FILE), &count))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's points for the largest process of a task that may grow, on a node with 1000 bytes.
    fn points(reserved: u64, bytes: u64, largest_process_bytes: u64) -> u64 {
        largest_process_bytes + u64::from(score(reserved, 1000, Usage { bytes, largest_process_bytes }))
    }

    #[test]
    fn a_task_beyond_its_reservation_has_more_points_than_one_within_and_fewer_than_a_drill() {
        let within = [points(10, 10, 10), points(300, 290, 290), points(800, 800, 800), points(300, 100, 5)];
        let beyond = [points(10, 11, 1), points(100, 700, 5), points(10, 900, 900), points(600, 610, 610)];
        assert!(within.iter().max() < beyond.iter().min() && beyond.iter().all(|points| *points < 1000), "{within:?} {beyond:?}");
        assert!(points(100, 700, 5) > points(100, 150, 150), "the larger excess goes first");
    }

    #[test]
    fn growth_that_is_not_yet_seen_outranks_a_large_neighbour_with_a_fixed_limit() {
        assert!(score(50, 1000, Usage::default()) > 400);
    }

    #[test]
    fn a_kill_is_for_the_node_unless_the_limit_can_have_caused_it() {
        const LIMIT: u64 = 256 << 20;
        let first_for_limit = OomCounts::new(1, Some(3), LIMIT, LIMIT);
        for (earlier, kills, limit_ooms, peak, expected) in [
            // On cgroup v2, a page cache that has filled the limit does not mislead.
            (OomCounts::default(), 1, Some(0), LIMIT, true),
            (OomCounts::default(), 1, Some(1), LIMIT, false),
            (first_for_limit, 2, Some(3), LIMIT, true),
            (first_for_limit, 2, Some(4), LIMIT, false),
            (OomCounts::default(), 1, None, 200 << 20, true),
            (OomCounts::default(), 1, None, LIMIT - 4096, false),
            (OomCounts::default(), 1, None, 0, false),
            (OomCounts::default(), 0, Some(0), 1, false),
        ] {
            let counts = OomCounts::new(kills, limit_ooms, peak, LIMIT);
            assert_eq!(counts.are_for_node_since(earlier), expected, "{earlier:?} {kills} {limit_ooms:?} {peak}");
        }
    }
}
