//! Random operator actions on two apps with colliding names and a Compose project, each with a stage. After each action:
//!
//! - no other app has changed, nor has its own after a refusal;
//! - the app serves its newest data, with the migration of its version;
//! - no migration has run twice unasked;
//! - the site and its worker have one copy of their files;
//! - after a fault, and without further commands, the app serves its old or its new release, on its data.
//!
//! A sequence is written as `shop wiki: shop.deploy blog-qa.rollback shop.reload~cli@300`. The apps before the colon are named in their
//! files; `dumps` there gives the databases dumps, `worker` the sites workers, and `three` the cluster three nodes.
//! An action with a fault is then repeated without.

mod fault;
mod operator;
pub(crate) mod project;

use crate::{histories::mix, world::world};
use fault::Fault;
use operator::{ACTIONS, DISTURBED, Operator};
use project::{Cluster, Project};

const SUBJECTS: [&str; 6] = ["shop", "blog", "wiki", "shop-qa", "blog-qa", "wiki-qa"];

fn generate(seed: u64, length: usize) -> String {
    let mut draws = 0;
    let mut below = |bound: usize| {
        draws += 1;
        usize::try_from(mix(seed, draws) % bound as u64).unwrap()
    };
    let mut named: Vec<_> = SUBJECTS[..3].iter().copied().filter(|_| below(2) == 0).collect();
    let has_backups = below(3) > 0;
    let has_dumps = has_backups && below(3) > 0;
    named.extend(has_dumps.then_some("dumps").into_iter().chain((below(2) == 0).then_some("worker")).chain(["three"]));
    let is_usable = |name: &str| (has_backups || !["backup", "restore", "copy"].contains(&name)) && (has_dumps || name != "reload");
    let choices: Vec<_> = ACTIONS.iter().filter(|(name, _)| is_usable(name)).flat_map(|(name, weight)| vec![*name; *weight]).collect();
    let subjects = [&SUBJECTS[..3], &[SUBJECTS[3 + below(3)]]].concat();
    let mut word = || {
        let action = choices[below(choices.len())];
        let subject = subjects[if action == "copy" { 3 } else { below(4) }];
        let is_long = ["reload", "copy"].contains(&action);
        let is_disturbed = DISTURBED.contains(&action) && below(4) < if is_long { 3 } else { 1 };
        let fault =
            format!("~{}@{}", ["cli", "leader", "retry"][below(if is_long { 3 } else { 2 })], below(if is_long { 6_000 } else { 2_500 }));
        format!("{subject}.{action}{}", if is_disturbed { &fault } else { "" })
    };
    let actions: Vec<_> = (0..length).map(|_| word()).collect();
    format!("{}: {}", named.join(" "), actions.join(" "))
}

/// Runs a sequence on a new cluster. Returns for each action whether it took effect.
fn run(sequence: &str) -> Vec<bool> {
    let (named, actions) = sequence.split_once(':').unwrap();
    let project = |subject: &'static str| {
        let name = &subject[..4];
        let is_named = named.contains(name);
        // The stages of unnamed apps share their names too.
        let stage = (name != subject).then(|| if is_named { "qa" } else { subject }.to_owned());
        Project {
            stage,
            has_dumps: named.contains("dumps"),
            has_worker: named.contains("worker"),
            ..Project::new(name, is_named, name == "wiki")
        }
    };
    let mut effects = Vec::new();
    world(|world| {
        let has_backups = ["backup", "reload", "copy"].iter().any(|action| actions.contains(action));
        let nodes = &["n1", "n2", "n3"][..if named.contains("three") { 3 } else { 1 }];
        let mut operator = Operator::new(Cluster::of_nodes(world, has_backups, nodes), SUBJECTS.map(project).into());
        let mut progress = Progress(format!("{named}:"));
        for word in actions.split_whitespace() {
            progress.0 += &format!(" {word}");
            let (subject, action) = word.split_once('.').unwrap();
            let (action, fault) = action.split_once('~').map_or((action, None), |(action, fault)| (action, Some(Fault::parse(fault))));
            effects.push(operator.perform(SUBJECTS.iter().position(|name| *name == subject).unwrap(), action, fault));
        }
    });
    effects
}

/// The actions so far, which are printed after a failure.
struct Progress(String);

impl Drop for Progress {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("FLOE_SEQUENCE='{}'", self.0);
        }
    }
}

/// Runs a sequence in which floe must refuse exactly the actions that end with `!`.
fn check(sequence: &str) {
    let expected: Vec<_> = sequence.split_once(':').unwrap().1.split_whitespace().map(|word| !word.ends_with('!')).collect();
    assert_eq!(run(&sequence.replace('!', "")), expected, "{sequence}");
}

#[test]
fn a_second_app_takes_no_job_service_or_volume() {
    check(": shop.deploy blog.deploy! blog.upgrade! blog.rollback! blog.delete! shop.remove blog.deploy! shop.delete blog.deploy");
}

#[test]
fn a_failed_or_removed_app_keeps_its_jobs() {
    check(": blog.fail shop.rename-site! blog.rename-site blog.remove shop.upgrade! blog.repeat");
}

#[test]
fn a_renamed_service_does_not_hide_a_renamed_directory() {
    check(": wiki.deploy wiki.rename-database wiki.rollback wiki.rename-directory!");
}

#[test]
fn named_apps_and_their_stages_run_side_by_side() {
    check("shop blog: shop.deploy blog.deploy shop-qa.deploy blog-qa.deploy shop-qa.delete blog.remove blog.repeat");
}

#[test]
fn no_deploy_or_rollback_leaves_the_data_unasked() {
    check(": shop.deploy shop.change-volume! shop.change-path! shop.rename-site shop.rename-database shop.upgrade shop.rollback!");
}

#[test]
fn a_renamed_directory_gets_a_warning_and_after_a_removal_a_refusal() {
    check(": wiki.deploy wiki.rename-directory! wiki.remove wiki.rename-directory! wiki.repeat");
}

#[test]
fn a_restore_makes_the_missing_migration_due() {
    check(": shop.deploy shop.backup shop.deploy shop.restore shop.repeat shop.backup shop.restore shop.repeat");
}

#[test]
fn a_dump_is_restored_after_its_job_is_renamed() {
    check("dumps: shop.deploy shop.backup shop.rename-database shop.deploy shop.restore shop.repeat shop.backup");
}

#[test]
fn a_killed_upgrade_or_copy_goes_on_with_all_data_in_one_place() {
    check("shop dumps worker three: shop.deploy shop.reload~cli@2000 shop-qa.copy~retry@1000 shop.reload~leader@2500 shop.delete~cli@300");
}

#[test]
fn a_compose_project_with_a_secret_is_upgraded() {
    check("dumps: wiki.deploy wiki.reload");
}

mod slow {
    use super::{generate, run};
    use std::{env, panic::catch_unwind, sync::Mutex, thread};

    const LENGTH: usize = 40;

    #[test]
    fn seeds() {
        let seeds = env::var("FLOE_SEQUENCE_SEEDS").unwrap_or_else(|_| "0..4".to_owned());
        let ranges = seeds.split(',').map(|range| range.split_once("..").unwrap());
        let sequences: Vec<_> = match env::var("FLOE_SEQUENCE") {
            Ok(text) => text.split(';').map(str::to_owned).collect(),
            Err(_) => {
                ranges.flat_map(|(first, end)| first.parse().unwrap()..end.parse().unwrap()).map(|seed| generate(seed, LENGTH)).collect()
            }
        };
        let queue = Mutex::new(sequences.iter());
        let passed = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for _ in 0..env::var("FLOE_SEQUENCE_PARALLEL").map_or(4, |count| count.parse().unwrap()) {
                scope.spawn(|| {
                    for effects in std::iter::from_fn(|| queue.lock().unwrap().next()).flat_map(|sequence| catch_unwind(|| run(sequence))) {
                        let mut passed = passed.lock().unwrap();
                        passed.push(effects);
                        let all = passed.concat();
                        eprintln!("{} operations passed, of which {} took effect", all.len(), all.iter().filter(|took| **took).count());
                    }
                });
            }
        });
        assert_eq!(passed.into_inner().unwrap().len(), sequences.len());
    }
}
