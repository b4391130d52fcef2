//! Sequences of operator actions: their generation from a seed, and their text form.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Static,
    Dynamic,
    Named,
}

/// One of the two clients. The names are relative, so that a sequence keeps its meaning wherever the scheduler places the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The node that has the current data, or had it last.
    Home,
    Other,
}

/// Every action can be tried in every state. floe may refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Submits a new version with a count of 1, also of a stopped or purged job.
    Update,
    /// The same, as a release.
    Deploy,
    Rollback,
    RenameGroup,
    /// Stops the job, and submits it under another name without waiting.
    RenameJob,
    /// Stops the job, and submits it again without waiting.
    Resubmit,
    Scale(u8),
    Stop,
    Purge,
    Revert,
    CollectGarbage,
    Drain(Target),
    /// Drains with `-move-volumes`.
    Evacuate,
    Move,
    Backup,
    Prune,
    Restore(Target),
    RestoreOldest,
    /// Runs each `floe volume accept` that a problem suggests.
    Accept,
    SaveSnapshot,
    /// Restores the last saved snapshot. The first one predates the job and its volumes.
    RestoreSnapshot,
    /// Resets the only server, and recovers it from that snapshot.
    RecoverServer,
    RebootServer,
    Reboot(Target),
    RebootWithoutDisk(Target),
    PowerOff(Target),
    /// Joins with a new ID and the old volumes, and revokes the old ID.
    Reset(Target),
    /// The same, with empty disks.
    Reinstall(Target),
    Revoke(Target),
    Partition(Target),
    /// Ends all faults and drains. If the data is gone, restores it or accepts the loss.
    Repair,
}

use Action::*;
use Target::{Home, Other};

const KINDS: [(&str, Kind); 3] = [("static", Kind::Static), ("dynamic", Kind::Dynamic), ("named", Kind::Named)];
/// Each action with its name and relative frequency.
const ACTIONS: &[(&str, Action, usize)] = &[
    ("update", Update, 4),
    ("rename-group", RenameGroup, 5),
    ("rename-job", RenameJob, 5),
    ("resubmit", Resubmit, 3),
    ("scale-0", Scale(0), 2),
    ("scale-1", Scale(1), 1),
    ("scale-2", Scale(2), 2),
    ("stop", Stop, 2),
    ("purge", Purge, 3),
    ("revert", Revert, 4),
    ("gc", CollectGarbage, 3),
    ("drain", Drain(Home), 2),
    ("drain-other", Drain(Other), 1),
    ("evacuate", Evacuate, 2),
    ("move", Move, 6),
    ("backup", Backup, 8),
    ("prune", Prune, 2),
    ("restore", Restore(Home), 3),
    ("restore-to-other", Restore(Other), 4),
    ("restore-oldest", RestoreOldest, 2),
    ("accept", Accept, 1),
    ("save-snapshot", SaveSnapshot, 4),
    ("restore-snapshot", RestoreSnapshot, 4),
    ("recover-server", RecoverServer, 1),
    ("reboot-server", RebootServer, 1),
    ("reboot", Reboot(Home), 3),
    ("reboot-other", Reboot(Other), 1),
    ("reboot-without-disk", RebootWithoutDisk(Home), 3),
    ("reboot-other-without-disk", RebootWithoutDisk(Other), 1),
    ("power-off", PowerOff(Home), 2),
    ("power-off-other", PowerOff(Other), 1),
    ("reset", Reset(Home), 1),
    ("reinstall", Reinstall(Home), 2),
    ("reinstall-other", Reinstall(Other), 1),
    ("revoke", Revoke(Home), 2),
    ("revoke-other", Revoke(Other), 1),
    ("partition", Partition(Home), 3),
    ("partition-other", Partition(Other), 1),
    ("repair", Repair, 0),
    ("deploy", Deploy, 0),
    ("rollback", Rollback, 0),
];

impl Action {
    pub(super) fn name(self) -> &'static str {
        ACTIONS.iter().find(|(_, action, _)| *action == self).unwrap().0
    }
}

/// The volumes that the group writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) kind: Kind,
    pub(super) volumes: &'static [&'static str],
    pub(super) is_single_writer: bool,
}

const VOLUMES: &[&str] = &["data", "wal"];

/// Written as `static 2 single-writer: backup move restore`, where 2 is the number of volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    pub(super) setup: Setup,
    pub(super) actions: Vec<Action>,
}

impl Sequence {
    pub(super) fn generate(seed: u64, length: usize) -> Self {
        let mut draws = 0_u64;
        let mut below = |bound: usize| {
            draws += 1;
            usize::try_from(crate::histories::mix(seed, draws) % bound as u64).unwrap()
        };
        let kind = KINDS[below(3)].1;
        let setup = Setup { kind, volumes: &VOLUMES[..=below(2)], is_single_writer: kind != Kind::Named && below(2) == 0 };
        let choices: Vec<Action> = ACTIONS.iter().flat_map(|(_, action, weight)| vec![*action; *weight]).collect();
        // Without this bias, most actions would meet a broken cluster or a stopped job, and be refused.
        let (mut actions, mut is_broken, mut is_stopped) = (Vec::new(), false, false);
        while actions.len() < length {
            let action = match below(12) {
                0..3 if is_broken => Repair,
                3 if is_broken => [Restore(Other), Accept][below(2)],
                4..8 if is_stopped => Update,
                _ => choices[below(choices.len())],
            };
            match action {
                Restore(_) | RestoreOldest | Prune if !actions.contains(&Backup) => {
                    actions.push(Backup);
                    continue;
                }
                Drain(_) | Evacuate | RebootWithoutDisk(_) | PowerOff(_) | Reinstall(Home) | Revoke(_) | Partition(_) => is_broken = true,
                Repair => is_broken = false,
                Stop | Purge | Scale(0) | RestoreSnapshot | RecoverServer => is_stopped = true,
                Update | RenameGroup | RenameJob | Resubmit => is_stopped = false,
                _ => {}
            }
            // Half of the updates and reverts are releases. That takes no draw, so that a seed keeps its other actions.
            actions.push(match action {
                Update if actions.len() % 2 == 0 => Deploy,
                Revert if actions.len() % 2 == 0 && actions.contains(&Deploy) => Rollback,
                _ => action,
            });
        }
        Self { setup, actions }
    }

    pub(super) fn parse(text: &str) -> Self {
        let (setup, actions) = text.split_once(':').expect("a sequence such as `static 1: backup restore`");
        let (kind, count, is_single_writer) = match setup.split_whitespace().collect::<Vec<_>>()[..] {
            [kind, count] => (kind, count, false),
            [kind, count, "single-writer"] => (kind, count, true),
            _ => panic!("invalid setup {setup:?}"),
        };
        let kind = KINDS.iter().find(|(name, _)| *name == kind).expect("static, dynamic or named").1;
        let action = |word: &str| ACTIONS.iter().find(|(name, ..)| *name == word).unwrap_or_else(|| panic!("unknown action {word:?}")).1;
        let setup = Setup { kind, volumes: &VOLUMES[..count.parse().expect("1 or 2 volumes")], is_single_writer };
        Self { setup, actions: actions.split_whitespace().map(action).collect() }
    }

    /// Removes ever smaller runs of actions for as long as the rest still fails.
    pub(super) fn shrink(mut self, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let mut size = self.actions.len();
        while size > 1 {
            size = size.div_ceil(2);
            let mut start = 0;
            while start + size <= self.actions.len() {
                let mut shorter = self.clone();
                shorter.actions.drain(start..start + size);
                if fails(&shorter) {
                    self = shorter;
                } else {
                    start += size;
                }
            }
        }
        self
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = KINDS.iter().find(|(_, kind)| *kind == self.setup.kind).unwrap().0;
        write!(f, "{kind} {}{}:", self.setup.volumes.len(), if self.setup.is_single_writer { " single-writer" } else { "" })?;
        self.actions.iter().try_for_each(|action| write!(f, " {}", action.name()))
    }
}

#[test]
fn sequences_cover_all_actions_and_parse_as_printed() {
    let all: Vec<_> = (0..100).map(|seed| Sequence::generate(seed, 25)).collect();
    for sequence in &all {
        assert_eq!(&Sequence::parse(&sequence.to_string()), sequence);
    }
    for (name, action, _) in ACTIONS {
        assert!(all.iter().any(|sequence| sequence.actions.contains(action)), "{name}");
    }
}

#[test]
fn shrinking_keeps_only_the_actions_that_matter() {
    let long = Sequence::parse("named 2: update move gc stop backup purge reboot");
    assert_eq!(long.shrink(|s| s.actions.contains(&Move) && s.actions.contains(&Purge)).to_string(), "named 2: move purge");
}
