//! The data steps of an upgrade, and what is left when each kind of failure ends them. The simulation fails every single step.

use super::{
    latest,
    placement::{three_nodes, writer},
    request, settle,
};
use crate::{
    rollouts::with_group_fields,
    support::{World, key},
    volumes::operations::{act, finish},
};
use floe_control::{
    apps::{self, Consent, Intent},
    releases::{
        self, Deploy,
        data::{
            errand::{self, Errand},
            provide::Rights,
            upgrade,
        },
    },
};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Running},
    Job, JobType,
    data_step::{DATA_STEPS_SINCE, DataAction, DataStatus},
    release::{Release, ReleaseStatus},
    stage::written_volumes,
};
use floe_state::{Command, Outcome, volume_operations::HoldAction};
use serde_json::json;

/// Takes an operation to its successful end.
pub(super) fn complete(w: &mut World, id: &str) {
    if w.state.data_operation(id).unwrap().target.is_some() {
        act(w, id, HoldAction::Commit).unwrap();
    }
    finish(w, id, None);
}

/// No job states that it needs the database.
fn shop(volume: &str) -> Deploy {
    let db =
        with_group_fields(&writer("db", 1, 100, &[volume]), json!({ "Backup": { "Schedule": "manual", "Dump": ["d"], "Load": ["l"] } }));
    let mut migration = crate::support::job("migrate", JobType::Batch, 1);
    migration.meta.insert("for".to_owned(), volume.to_owned());
    let site = json!({ "DependsOn": [{ "Job": "migrate" }], "Services": [{ "Name": "web", "Hostnames": ["shop.example.com"] }] });
    request(vec![db, migration, with_group_fields(&writer("web", 1, 100, &[]), site)])
}

/// Where a run of the nodes and the leader stops.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Halt {
    Never,
    /// When this step runs.
    At(DataAction),
    /// When this job has a new allocation.
    Job(&'static str),
}

/// Lets everything succeed, until `halt`.
fn drive(w: &mut World, halt: Halt) {
    for _ in 0..40 {
        w.advance_clock(5);
        settle(w);
        let release = latest(w);
        let pending: Vec<_> = w.state.allocs().filter(|alloc| !alloc.is_terminal() && alloc.client_status != Running).cloned().collect();
        let has_reached = match halt {
            Halt::Never => false,
            Halt::At(action) => release.step(action).is_some_and(|step| step.status == DataStatus::Running),
            Halt::Job(id) => pending.iter().any(|alloc| alloc.job_id == id),
        };
        if has_reached {
            return;
        }
        for alloc in pending {
            let uses_old_database = w.state.allocs_of_job(&key("db")).any(|db| db.holds_resources() && db.is_server_terminal());
            assert!(alloc.job_id == "db" || !uses_old_database || !release.is_running(), "{} starts beside the old database", alloc.name);
            w.report_alloc(&alloc, if alloc.job_id == "migrate" { Complete } else { Running }, Some(true));
        }
        for operation in w.state.running_data_operations().cloned().collect::<Vec<_>>() {
            assert!(
                release.is_prepared() || !release.is_running() || w.live_allocs("web").is_empty(),
                "the site runs during a {}",
                operation.kind
            );
            if operation.is_cancel_requested {
                finish(w, &operation.id, Some("cancelled"));
            } else {
                complete(w, &operation.id)
            }
        }
        if let Some(position) = errand::due(&latest(w)) {
            match errand::next(&w.state, &latest(w), position, w.now) {
                Errand::Wait => {}
                Errand::Propose(change) => drop(w.run(change.into())),
                _ => drop(w.run(errand::finish(&w.state, &latest(w), position, Ok(())).into())),
            }
        }
    }
    assert_eq!(halt, Halt::Never, "{:#?}", latest(w).steps);
}

/// The review of a deploy of the new file.
fn review(w: &World, leave: &[&str]) -> Result<floe_state::apps::App, String> {
    let deploy = shop("db17");
    let intent = Intent { jobs: deploy.jobs.iter().collect(), stopped: Vec::new(), dropped: Vec::new(), kept: &[], commit: "" };
    let consent = Consent { source: None, take_over: Default::default(), leave: leave.iter().map(|name| (*name).to_owned()).collect() };
    apps::review(&w.state, &w.state.app_or_new(&deploy.namespace, "shop"), &intent, &consent).map(|reviewed| reviewed.app)
}

fn begin_upgrade(w: &mut World) {
    let deploy = shop("db17");
    let found = upgrade::find(&w.state, &deploy, "db15").unwrap();
    let steps = found.plan(&w.state, &deploy, Rights::default()).unwrap();
    let new = Release { steps, new_volumes: vec![found.place()], ..releases::deploy(&w.state, &deploy).unwrap() };
    let command = Command::from(releases::begin_reviewed(&w.state, new, review(w, &["db15"]).unwrap()).unwrap());
    assert_eq!(command.since(), DATA_STEPS_SINCE);
    assert_eq!(w.run(command), Outcome::Done);
}

fn upgrading(halt: Halt) -> World {
    let mut w = three_nodes();
    super::start(&mut w, &shop("db15")).unwrap();
    drive(&mut w, Halt::Never);
    begin_upgrade(&mut w);
    drive(&mut w, halt);
    w
}

/// The database's volume, whether the site runs, and whether the new volume exists.
fn outcome(w: &World) -> (String, bool, bool) {
    let running: Vec<Job> = w.live_allocs("db").iter().map(|alloc| Job::clone(alloc.job.as_ref().unwrap())).collect();
    let volumes: Vec<_> = written_volumes(&running).into_iter().map(|volume| volume.name).collect();
    (volumes.join(" "), w.live_allocs("web").len() == 1, w.state.known_volumes().iter().any(|known| known.volume.name == "db17"))
}

fn fail(w: &mut World, halt: Halt) {
    match halt {
        Halt::At(DataAction::Fetch) => {
            let alloc = w.state.allocs().find(|alloc| alloc.job_id.as_str().contains("fetch")).unwrap().clone();
            w.report_alloc(&alloc, Failed, None);
        }
        Halt::At(action) => _ = finish(w, &latest(w).step(action).unwrap().operation_id.clone(), Some("broken")),
        Halt::Job("migrate") => w.report_alloc(&w.live_allocs("migrate")[0].clone(), Failed, None),
        Halt::Job(id) => {
            w.report_alloc(&w.live_allocs(id)[0].clone(), Running, Some(false));
            w.advance_clock(900);
        }
        Halt::Never => {}
    }
}

#[test]
fn an_upgrade_ends_on_the_old_or_the_new_volume_whatever_fails() {
    use {DataAction::*, ReleaseStatus::Successful};
    let failed = ReleaseStatus::Failed;
    for (halt, status, volume) in [
        (Halt::Never, Successful, "db17"),
        (Halt::At(Fetch), failed, "db15"),
        (Halt::At(BackUp), failed, "db15"),
        (Halt::At(Fill), failed, "db15"),
        (Halt::At(SaveFiles), failed, "db15"),
        (Halt::Job("db"), failed, "db15"),
        (Halt::Job("migrate"), failed, "db17"),
        (Halt::Job("web"), failed, "db17"),
        (Halt::At(FirstDump), Successful, "db17"),
    ] {
        let mut w = upgrading(halt);
        fail(&mut w, halt);
        drive(&mut w, Halt::Never);
        assert_eq!((latest(&w).status, outcome(&w)), (status, (volume.to_owned(), true, volume == "db17")), "{halt:?}: {}", w.log);
        assert_eq!(review(&w, &[]).is_err(), volume == "db15", "{halt:?}: the new file would start on an empty volume");
        assert_eq!(upgrade::has_happened(&w.state, &shop("db17"), "db15"), volume == "db17");
        if volume == "db15" {
            begin_upgrade(&mut w);
            drive(&mut w, Halt::Never);
            assert_eq!((latest(&w).status, outcome(&w).0.as_str()), (Successful, "db17"), "repeated after {halt:?}");
        }
    }
}

#[test]
fn no_release_follows_an_upgrade_until_it_is_cancelled_and_undone() {
    for action in [DataAction::Fetch, DataAction::BackUp, DataAction::Fill, DataAction::SaveFiles] {
        let mut w = upgrading(Halt::At(action));
        assert!(super::start(&mut w, &shop("db15")).unwrap_err().contains("is changing its data"));
        w.run(releases::cancel(&w.state, &latest(&w)).into());
        drive(&mut w, Halt::Never);
        assert_eq!(outcome(&w), ("db15".to_owned(), true, false), "{action:?}");
        super::start(&mut w, &shop("db15")).unwrap();
    }
}

#[test]
fn a_stop_ends_when_its_operation_does_not_begin() {
    let mut w = upgrading(Halt::At(DataAction::BackUp));
    w.advance_clock(601);
    settle(&mut w);
    assert!(latest(&w).description.contains("has waited for other operations"), "{}", latest(&w).description);
    assert_eq!(w.live_allocs("web").len(), 1, "{}", w.log);
}

#[test]
fn a_site_that_a_release_leaves_stopped_is_a_problem() {
    let kinds = |w: &World| {
        floe_problems::find::in_cluster(&w.state, &Default::default(), w.now)
            .into_iter()
            .map(|found| found.problem.kind)
            .collect::<Vec<_>>()
    };
    let mut w = upgrading(Halt::At(DataAction::Fill));
    assert!(!kinds(&w).contains(&"site-stopped".to_owned()));
    // Another job takes the host name meanwhile, so the site cannot be registered again.
    let site = json!({ "Services": [{ "Name": "other", "Hostnames": ["shop.example.com"] }] });
    let mut other = Job { namespace: "other".into(), ..with_group_fields(&writer("other", 1, 100, &[]), site) };
    floe_model::canonical::canonicalize(&mut other);
    let namespace = floe_model::tenancy::NamespaceSpec { name: "other".into(), ..Default::default() };
    w.run(Command::Tenancy(Box::new(floe_state::tenancy::TenancyChange::PutNamespace(namespace))));
    w.register(&other);
    fail(&mut w, Halt::At(DataAction::Fill));
    drive(&mut w, Halt::Never);
    assert!(kinds(&w).contains(&"site-stopped".to_owned()), "{:?}", kinds(&w));
}
