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
            provide::{self, Rights},
            upgrade,
        },
    },
};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Running},
    Job, JobType,
    data_step::{DataAction, DataStatus},
    job::PeriodicConfig,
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
    begin_upgrade_to(w, shop("db17"));
}

fn begin_upgrade_to(w: &mut World, deploy: Deploy) {
    let found = upgrade::find(&w.state, &deploy, "db15").unwrap();
    let steps = found.plan(&w.state, &deploy, &Rights::default()).unwrap();
    let new = Release { steps, new_volumes: vec![found.place()], ..releases::deploy(&w.state, &deploy).unwrap() };
    let command = Command::from(releases::begin_reviewed(&w.state, new, review(w, &["db15"]).unwrap()).unwrap());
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

fn hourly(job: Job) -> Job {
    let periodic = Some(PeriodicConfig { spec: "@hourly".to_owned(), ..PeriodicConfig::default() });
    let mut job = Job { job_type: JobType::Batch, update: None, periodic, ..job };
    floe_model::canonical::canonicalize(&mut job);
    job
}

/// The shop with the cron `import` and the batch job `backfill`.
fn busy_shop(volume: &str) -> Deploy {
    let batch = |id| crate::support::job(id, JobType::Batch, 1);
    request([shop(volume).jobs, vec![hourly(batch("import")), batch("backfill")]].concat())
}

/// An upgrade that has begun while `backfill` and a run of `import` are running. Returns that run's ID too.
fn upgrading_beside_batch_jobs() -> (World, String) {
    let mut w = three_nodes();
    super::start(&mut w, &busy_shop("db15")).unwrap();
    drive(&mut w, Halt::Never);
    w.advance_clock(3_600);
    for launch in floe_control::periodic::Launcher::new(&w.state).due(w.now, w.now) {
        w.run(launch);
    }
    let run = w.state.jobs().find(|job| job.parent_id == "import").unwrap().id.to_string();
    begin_upgrade_to(&mut w, busy_shop("db17"));
    drive(&mut w, Halt::Never);
    (w, run)
}

fn is_suspended(w: &World) -> bool {
    w.state.job(&key("import")).unwrap().stop
}

#[test]
fn an_upgrade_waits_for_the_batch_jobs_by_name_while_the_site_serves() {
    let (mut w, run) = upgrading_beside_batch_jobs();
    for id in ["backfill", run.as_str()] {
        let awaited = latest(&w).step(DataAction::StopWriters).unwrap().description.clone();
        assert!(awaited.contains(&format!("{id:?}")), "{awaited}");
        assert_eq!((is_suspended(&w), outcome(&w)), (true, ("db15".to_owned(), true, false)));
        w.report_alloc(&w.live_allocs(id)[0].clone(), Complete, None);
        drive(&mut w, Halt::Never);
    }
    assert_eq!((latest(&w).status, is_suspended(&w), outcome(&w)), (ReleaseStatus::Successful, false, ("db17".to_owned(), true, true)));
}

#[test]
fn a_wait_that_ends_early_resumes_the_crons_and_has_stopped_nothing() {
    for is_cancelled in [true, false] {
        let (mut w, run) = upgrading_beside_batch_jobs();
        let running = |w: &World| ["web", "db", "backfill", run.as_str()].map(|id| w.live_allocs(id)[0].id.clone());
        let before = running(&w);
        if is_cancelled {
            w.run(releases::cancel(&w.state, &latest(&w)).into());
        } else {
            w.advance_clock(1_800);
        }
        drive(&mut w, Halt::Never);
        assert_eq!((latest(&w).is_running(), is_suspended(&w), running(&w)), (false, false, before));
        assert!(is_cancelled || latest(&w).description.contains("\"backfill\""), "{}", latest(&w).description);
    }
}

#[test]
fn a_failure_after_the_wait_resumes_the_crons_too() {
    let (mut w, run) = upgrading_beside_batch_jobs();
    for id in ["backfill", run.as_str()] {
        w.report_alloc(&w.live_allocs(id)[0].clone(), Complete, None);
    }
    drive(&mut w, Halt::At(DataAction::Fill));
    fail(&mut w, Halt::At(DataAction::Fill));
    drive(&mut w, Halt::Never);
    assert_eq!((is_suspended(&w), outcome(&w)), (false, ("db15".to_owned(), true, false)));
}

#[test]
fn a_job_that_starts_after_the_dump_keeps_the_database_on_its_volume() {
    let mut w = upgrading(Halt::At(DataAction::Fill));
    let mut again = Job::clone(w.state.job(&key("migrate")).unwrap());
    again.meta.insert("by".to_owned(), "hand".to_owned());
    w.register(&again);
    drive(&mut w, Halt::Never);
    assert!(latest(&w).description.contains("\"migrate\" was started during the upgrade"), "{}", latest(&w).description);
    assert_eq!(outcome(&w), ("db15".to_owned(), true, false));
}

#[test]
fn a_job_with_sqlite_stops_before_its_last_save() {
    let diary = |volume: &str| {
        let mut deploy = shop(volume);
        let block = json!({ "Backup": { "Schedule": "manual", "Database": "sqlite" } });
        deploy.jobs.retain(|job| job.id != "db");
        request([deploy.jobs, vec![with_group_fields(&writer("db", 1, 100, &[volume]), block)]].concat())
    };
    for (halt, volume) in [(Halt::Never, "db17"), (Halt::At(DataAction::Fill), "db15")] {
        let mut w = three_nodes();
        super::start(&mut w, &diary("db15")).unwrap();
        drive(&mut w, Halt::Never);
        // These nodes report no task as started, and a young allocation like that gives up its claim.
        w.advance_clock(3_600);
        begin_upgrade_to(&mut w, diary("db17"));
        drive(&mut w, Halt::At(DataAction::BackUp));
        assert_eq!(w.state.allocs_of_job(&key("db")).filter(|alloc| !alloc.client_status.is_terminal()).count(), 0);
        drive(&mut w, halt);
        fail(&mut w, halt);
        drive(&mut w, Halt::Never);
        assert_eq!(outcome(&w), (volume.to_owned(), true, volume == "db17"), "{}", latest(&w).description);
    }
}

#[test]
fn a_writer_in_the_group_of_a_server_refuses_the_upgrade() {
    let add_task = |db: &mut Job| {
        let site = floe_model::Task { name: "site".to_owned(), ..writer("site", 1, 100, &[]).task_groups[0].tasks[0].clone() };
        db.task_groups[0].tasks.push(site);
    };
    let add_host = |db: &mut Job| *db = with_group_fields(db, json!({ "Services": [{ "Name": "db", "Hostnames": ["db.example.com"] }] }));
    let isolate = |db: &mut Job| *db = with_group_fields(db, json!({ "Networks": [{ "Mode": "none" }] }));
    let cases = [
        (add_task as fn(&mut Job), "task \"site\" cannot be stopped"),
        (add_host, "serves db.example.com"),
        (isolate, "write its volume by itself"),
    ];
    for (edit, expected) in cases {
        let (mut w, mut old) = (three_nodes(), shop("db15"));
        old.jobs.iter_mut().filter(|job| job.id == "db").for_each(edit);
        super::start(&mut w, &old).unwrap();
        drive(&mut w, Halt::Never);
        let refusal = upgrade::find(&w.state, &shop("db17"), "db15").unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn an_app_brings_no_volume_along_that_a_cron_still_writes() {
    let mut w = upgrading(Halt::Never);
    w.register(&hourly(writer("import", 1, 100, &["db17"])));
    w.deregister("db", false);
    drive(&mut w, Halt::Never);
    let volume = written_volumes(&shop("db17").jobs).remove(0);
    let original = |w: &World| provide::original_volume(&w.state, &"shop".into(), &"default".into(), &volume);
    assert!(original(&w).unwrap_err().contains("\"import\" still writes"));
    w.deregister("import", false);
    assert!(original(&w).unwrap().is_some());
}
