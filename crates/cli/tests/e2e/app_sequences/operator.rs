//! Carries out each action, and checks the rules after it.

use super::{
    fault::Fault,
    project::{Cluster, Database, Project},
};
use crate::{command::Outcome, world::eventually};
use std::collections::BTreeSet;

/// Each action with its relative frequency.
pub(super) const ACTIONS: &[(&str, usize)] = &[
    ("deploy", 4),
    ("repeat", 4),
    ("fail", 1),
    ("rollback", 5),
    ("rename-database", 2),
    ("rename-site", 1),
    ("rename-directory", 2),
    ("change-volume", 2),
    ("change-path", 1),
    ("upgrade", 2),
    ("remove", 2),
    ("delete", 1),
    ("backup", 2),
    ("restore", 2),
    ("reload", 3),
    ("copy", 2),
];

/// The actions that get faults. Repeating each of them is safe.
pub(super) const DISTURBED: &[&str] = &["deploy", "fail", "rename-site", "rename-database", "reload", "copy", "remove", "delete"];

/// An app or a stage, and what it should have.
struct Subject {
    project: Project,
    /// The newest data; `None` if there is none.
    rows: Option<String>,
    /// The volume and the rows of the last backup.
    backup: Option<(String, String)>,
    /// Whether the next deploy runs the migration although its version has run: the job has changed, or its release was undone.
    may_repeat: bool,
    repetitions: usize,
}

pub(super) struct Operator<'w> {
    cluster: Cluster<'w>,
    subjects: Vec<Subject>,
    step: u32,
}

fn repetitions(database: &Database) -> usize {
    database.schema.len() - BTreeSet::from_iter(&database.schema).len()
}

impl<'w> Operator<'w> {
    pub(super) fn new(cluster: Cluster<'w>, projects: Vec<Project>) -> Self {
        let subject = |project| Subject { project, rows: None, backup: None, may_repeat: false, repetitions: 0 };
        Self { cluster, subjects: projects.into_iter().map(subject).collect(), step: 1 }
    }

    /// Returns whether floe accepted the action.
    pub(super) fn perform(&mut self, index: usize, action: &str, fault: Option<Fault>) -> bool {
        self.step += 1;
        if action == "copy" && !self.prepare_copy(index) {
            return false;
        }
        // An upgrade cannot also rename the database, which a rollback may have left under an earlier name.
        if action == "reload" && self.subjects[index].may_repeat && !self.perform(index, "repeat", None) {
            return false;
        }
        let observe = |subjects: &[Subject]| subjects.iter().map(|subject| self.cluster.databases(&subject.project)).collect::<Vec<_>>();
        let mut before = observe(&self.subjects);
        if let Some(fault) = fault {
            self.subjects[index].disturb(&self.cluster, action, self.step, fault);
            before[index] = self.cluster.databases(&self.subjects[index].project);
        }
        let outcome = self.subjects[index].act(&self.cluster, action, self.step);
        let after = observe(&self.subjects);
        let is_accepted = outcome.as_ref().is_some_and(|outcome| outcome.code != Some(1));
        for other in (0..before.len()).filter(|other| *other != index) {
            assert_eq!(after[other], before[other], "a command changed another app: {:?}: {outcome:#?}", self.subjects[other].project);
        }
        if !is_accepted {
            assert_eq!(after[index], before[index], "a refused command changed its app: {outcome:#?}");
        } else if let [database] = &after[index][..] {
            let subject = &mut self.subjects[index];
            assert_eq!(database.rows, subject.rows.clone().unwrap_or_default(), "the app lacks its newest data: {outcome:#?}");
            assert!(self.cluster.copies_of_files(&subject.project) <= 1, "the site and its worker have separate files: {outcome:#?}");
            subject.rows = Some(database.insert(&format!("{}{}", subject.project.name, self.step)));
        }
        // Whether the killed command or its repetition deletes the app depends on how far the first had come.
        is_accepted || (action == "delete" && fault.is_some() && self.subjects[index].rows.is_none())
    }

    /// Deletes a stage, and backs up its running original. The stage then gets the original's file, and expects its rows.
    fn prepare_copy(&mut self, index: usize) -> bool {
        let Some(original) = index.checked_sub(3).filter(|original| !self.cluster.databases(&self.subjects[*original].project).is_empty())
        else {
            return false;
        };
        self.perform(index, "delete", None);
        self.perform(original, "backup", None);
        let (project, rows) = (self.subjects[original].project.clone(), self.subjects[original].backup.clone().unwrap().1);
        let repetitions = repetitions(&self.cluster.database(&project));
        let stage = &mut self.subjects[index];
        *stage = Subject {
            project: Project { stage: stage.project.stage.clone(), ..project },
            rows: Some(rows),
            backup: None,
            may_repeat: false,
            repetitions,
        };
        true
    }
}

impl Subject {
    /// The volume's name in the cluster.
    fn volume(&self) -> String {
        let project = &self.project;
        let prefix = if project.is_named { project.name } else { &project.directory };
        if project.is_compose { format!("{prefix}_{}", project.volume) } else { project.volume.clone() }
    }

    /// The arguments of the action's command, if it can have a fault or is a deploy.
    fn arguments(&self, action: &str) -> String {
        match action {
            "remove" => "app remove -yes".to_owned(),
            "delete" => "app remove -yes -delete-data".to_owned(),
            "reload" => format!("deploy -prune -upgrade {}", self.volume()),
            "copy" => format!("deploy -prune -from {}", if self.project.is_named { self.project.name } else { "default" }),
            _ => "deploy -prune".to_owned(),
        }
    }

    /// Runs the action's command with a fault, and checks what the app does by itself.
    fn disturb(&mut self, cluster: &Cluster<'_>, action: &str, step: u32, fault: Fault) {
        let was_serving = !cluster.sites(&self.project).is_empty();
        let is_removal = ["remove", "delete"].contains(&action);
        let Some(new) = (if is_removal { Some(self.project.clone()) } else { self.changed(cluster, action, step) }) else { return };
        let versions = [cluster.sites(&self.project), vec![new.version]].concat();
        fault.strike(cluster, &new, &self.arguments(action));
        if action == "delete" && cluster.sh(&new, "floe app status").code == Some(1) {
            (self.rows, self.backup) = (None, None);
        }
        if was_serving && !is_removal && !fault.is_hasty {
            let serves = || matches!(cluster.sites(&new)[..], [version] if versions.contains(&version));
            eventually("the app serves its old or its new release, without further commands", || serves().then_some(()));
            assert_eq!(cluster.database(&new).rows, self.rows.clone().unwrap_or_default(), "the app lacks its data after the fault");
        }
    }

    /// The project that a deploy's action leaves; `None` if that makes no sense now.
    fn changed(&self, cluster: &Cluster<'_>, action: &str, step: u32) -> Option<Project> {
        let mut new = self.project.clone();
        match action {
            "deploy" | "copy" => new.version = step,
            "reload" if cluster.sites(&new).is_empty() && cluster.databases(&new).is_empty() => return None,
            "reload" => (new.version, new.volume) = (step, format!("data{step}")),
            "repeat" => {}
            "fail" => new.is_broken = true,
            "rename-database" => new.job = format!("db{step}"),
            "rename-site" => new.site = format!("{}{step}", new.name),
            "rename-directory" => new.directory = format!("{}{step}", new.name),
            "change-volume" => new.volume = format!("data{step}"),
            "change-path" if self.rows.is_none() => return None,
            "change-path" => new.path = "/elsewhere",
            "upgrade" => {
                new.job = format!("db{step}");
                new.volume = format!("data{step}");
            }
            _ => panic!("unknown action {action:?}"),
        }
        Some(new)
    }

    fn act(&mut self, cluster: &Cluster<'_>, action: &str, step: u32) -> Option<Outcome> {
        if ["rollback", "remove", "delete", "backup", "restore"].contains(&action) {
            return self.operate(cluster, action);
        }
        let new = self.changed(cluster, action, step)?;
        // The directory names such a project, so beside the running one it is a second app, which the subject does not follow.
        if action == "rename-directory" && new.is_compose && !new.is_named && !cluster.databases(&self.project).is_empty() {
            let plan = cluster.sh(&new, "floe deploy -prune -dry-run");
            assert!(plan.stderr.contains("without volume"), "a project would start empty without a warning: {plan:#?}");
            return None;
        }
        let mut outcome = cluster.sh(&new, &format!("floe {}", self.arguments(action)));
        if action == "upgrade"
            && let Some((_, flags)) =
                outcome.stderr.split_once("If that is intended, add").filter(|(_, flags)| !flags.contains("-take-over"))
        {
            outcome = cluster.sh(&new, &format!("floe deploy -prune {flags}"));
            self.rows.take_if(|_| outcome.code == Some(0));
        }
        if outcome.code == Some(1) {
            // Only an unnamed job file has a neighbour with its names.
            let may_collide = !new.is_named && !new.is_compose && new.stage.is_none() && outcome.stderr.contains("belongs to app");
            let moves_data = action.starts_with("change") || (action == "rename-directory" && new.is_compose && !new.is_named);
            assert!(may_collide || (moves_data && self.rows.is_some()), "a harmless deploy was refused: {outcome:#?}");
            return Some(outcome);
        }
        assert_eq!(outcome.code, Some(if new.is_broken { 2 } else { 0 }), "a deploy has the wrong result: {outcome:#?}");
        assert!(action != "reload" || !outcome.stderr.contains("is not copied"), "an upgrade warns of a loss: {outcome:#?}");
        let database = cluster.database(&new);
        assert!(new.is_broken || database.schema.contains(&new.version), "the data lacks its migration: {database:?} {outcome:#?}");
        let allowed = self.repetitions + usize::from(self.may_repeat || new.job != self.project.job);
        assert!(repetitions(&database) <= allowed, "a migration ran twice: {database:?} {outcome:#?}");
        self.repetitions = repetitions(&database);
        self.may_repeat = new.is_broken;
        self.project = Project { is_broken: false, ..new };
        Some(outcome)
    }

    fn operate(&mut self, cluster: &Cluster<'_>, action: &str) -> Option<Outcome> {
        let project = self.project.clone();
        let volume = self.volume();
        let is_running = !cluster.databases(&project).is_empty();
        let line = match action {
            "rollback" => "floe rollback -yes".to_owned(),
            "remove" | "delete" => format!("floe {}", self.arguments(action)),
            "backup" if is_running => format!("floe volume backup {volume}"),
            "restore" if is_running && self.backup.as_ref()?.0 == volume => format!("floe volume restore -yes {volume}"),
            _ => return None,
        };
        let outcome = cluster.sh(&project, &line);
        if outcome.code == Some(1) && (action == "rollback" || self.rows.is_none()) {
            return Some(outcome);
        }
        assert_eq!(outcome.code, Some(0), "a command failed: {outcome:#?}");
        match action {
            "rollback" => {
                assert_eq!(repetitions(&cluster.database(&project)), self.repetitions, "a rollback ran a migration");
                self.may_repeat = true;
            }
            "backup" => self.backup = Some((volume, self.rows.clone()?)),
            "restore" => {
                self.rows = Some(self.backup.clone()?.1);
                self.repetitions = repetitions(&cluster.database(&project));
                self.may_repeat |= outcome.stderr.contains("the next deploy runs it again");
            }
            _ => assert_eq!(cluster.databases(&project), [], "a removed app still runs"),
        }
        if action == "delete" {
            self.rows = None;
            self.backup = None;
        }
        Some(outcome)
    }
}
