//! One row for each condition of the review. Apps are released through the real scheduler, from one-line descriptions.

use super::*;
use crate::support::{constraint, node, static_port};
use floe_control::apps::{self, Consent, Intent, Review};
use floe_model::{
    JobId, Namespace, Node,
    alloc::AllocDeploymentStatus,
    container::{compose::COMPOSE_ATTRIBUTE, requirements::EXTENDED_CONFIG},
    data_volume::LOCAL_ATTRIBUTE,
    declared::OWNER_KEY,
    service::requirements::SERVICE_HEALTH,
};
use floe_state::apps::{App, AppChange, AppSource};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Accepted,
    Warned,
    Refused,
}
use Verdict::{Accepted, Refused, Warned};

/// `n1` has the class `a`, and `n2` the class `b`. `n3` is in the pool `staging`, and `n4` in the datacenter `dc2`.
fn host(i: usize) -> Node {
    let mut host = node(i);
    host.drivers.insert("docker".to_owned(), host.drivers["exec"].clone());
    for name in [COMPOSE_ATTRIBUTE, EXTENDED_CONFIG, SERVICE_HEALTH, &format!("{LOCAL_ATTRIBUTE}static")] {
        host.attributes.insert(name.to_owned(), "true".to_owned());
    }
    host.host_volumes.insert("static".to_owned(), Default::default());
    match i {
        1 => host.node_class = "a".into(),
        2 => host.node_class = "b".into(),
        3 => host.node_pool = "staging".into(),
        _ => host.datacenter = "dc2".into(),
    }
    host
}

/// `ID WORD...`. The job is a service with the group `g`, unless a word says otherwise.
fn described_job(text: &str) -> Job {
    let mut words = text.split_whitespace();
    let mut job = job(words.next().unwrap(), JobType::Service, 1);
    job.task_groups[0].tasks[0].driver = "docker".to_owned();
    for word in words {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let group = &mut job.task_groups[0];
        let config = &mut group.tasks[0].config;
        let mut set = |key: &str, value| drop(config.insert(key.to_owned(), serde_json::from_value(value).unwrap()));
        match (name, value.split_once(':')) {
            ("volume", Some((source, target))) => set("mount", json!({"source": source, "target": target})),
            ("files", Some((source, target))) => {
                set("mount", json!({"source": source, "target": target, "volume_options": {"files": "image"}}));
            }
            ("compose", _) => set("compose", json!({"project": "shop"})),
            ("static", _) => job = with_group_fields(&job, json!({"Volumes": {"v": {"Type": "host", "Source": "static"}}})),
            ("service", _) => job = with_group_fields(&job, json!({"Services": [{"Name": value, "Provider": "nomad"}]})),
            ("host", _) => group.services[0].hostnames.push(value.to_owned()),
            ("group", _) => value.clone_into(&mut group.name),
            ("port", _) => group.networks.push(static_port("p", value.parse().unwrap())),
            ("class", _) => group.constraints.push(constraint("${node.class}", "=", value)),
            ("pool", _) => job.node_pool = value.into(),
            ("dc", _) => job.datacenters = vec![value.into()],
            ("batch", _) => job.job_type = JobType::Batch,
            ("owner", _) => drop(job.meta.insert(OWNER_KEY.to_owned(), value.to_owned())),
            _ => panic!("unknown word {word:?}"),
        }
    }
    job
}

/// `APP WORD... | JOB, JOB`. The app is unnamed, in the namespace `default`, and from the repository `acme/shop`.
struct Step {
    app: App,
    jobs: Vec<Job>,
    consent: Consent,
    commit: String,
    stopped: Vec<JobId>,
    dropped: Vec<JobId>,
    /// In a history: the release never becomes healthy, its jobs are stopped afterwards, or they are registered without a release.
    flags: BTreeSet<String>,
}

impl Step {
    fn new(text: &str) -> Self {
        let (head, jobs) = text.split_once('|').unwrap();
        let mut words = head.split_whitespace();
        let mut app = App { name: words.next().unwrap().to_owned(), namespace: "default".into(), ..App::default() };
        let mut source = AppSource { repository: "acme/shop".to_owned(), ..AppSource::default() };
        let (mut consent, mut commit, mut flags) = (Consent::default(), String::new(), BTreeSet::new());
        let (mut stopped, mut dropped) = (Vec::new(), Vec::new());
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("named", _) => (app.is_named, app.namespace) = (true, app.name.as_str().into()),
                ("stage", name) => (app.stage, app.namespace) = (name.to_owned(), format!("{}--{name}", app.name).into()),
                ("namespace", name) => app.namespace = name.into(),
                ("repository", path) => source.repository = path.to_owned(),
                ("root", hash) => source.root = hash.to_owned(),
                ("commit", hash) => commit = hash.to_owned(),
                ("leave", name) => consent.leave.push(name.to_owned()),
                ("stop", id) => stopped.push(id.into()),
                ("drop", id) => dropped.push(id.into()),
                ("unhealthy" | "stopped" | "plain", _) => drop(flags.insert(word.to_owned())),
                _ => panic!("unknown word {word:?}"),
            }
        }
        let mut jobs: Vec<_> = jobs.split(',').map(|text| Job { namespace: app.namespace.clone(), ..described_job(text) }).collect();
        jobs.iter_mut().for_each(canonicalize);
        Self { app, jobs, consent: Consent { source: Some(source), ..consent }, commit, stopped, dropped, flags }
    }

    fn review(&self, w: &World, consent: &Consent) -> Result<Review, String> {
        let (stopped, dropped) = (self.stopped.clone(), self.dropped.clone());
        let intent = Intent { jobs: self.jobs.iter().collect(), stopped, dropped, commit: &self.commit, ..Intent::default() };
        apps::review(&w.state, &w.state.app(&self.app.namespace, &self.app.name).unwrap_or_else(|| self.app.clone()), &intent, consent)
    }

    /// Carries the step out, whatever its review objects to.
    fn play(&self, w: &mut World) {
        let App { namespace, name, .. } = &self.app;
        if w.state.namespace(namespace).is_none() {
            assert_eq!(w.run(AppChange::Create(self.app.clone()).into()), Outcome::Done);
        }
        if self.flags.contains("plain") {
            self.jobs.iter().for_each(|job| w.register(job));
        } else {
            let all = vec!["*".to_owned()];
            let row = self.review(w, &Consent { take_over: all.clone(), leave: all, ..self.consent.clone() }).unwrap().app;
            let (jobs, removed) = (self.jobs.clone(), self.stopped.clone());
            let request = Deploy { namespace: namespace.clone(), app: name.clone(), jobs, removed, ..Deploy::default() };
            let release = Release { commit: self.commit.clone(), ..releases::deploy(&w.state, &request).unwrap() };
            assert_eq!(w.run(releases::begin_reviewed(&w.state, release, row).unwrap().into()), Outcome::Done);
        }
        let is_healthy = !self.flags.contains("unhealthy");
        for _ in 0..5 {
            tick(w);
            report_tasks(w, namespace, is_healthy.then_some(true));
            let running = w.state.latest_release(namespace, name).filter(|release| release.is_running());
            if let Some(change) = running.and_then(|release| releases::advance(&w.state, release, w.now)) {
                assert_eq!(w.run(change.into()), Outcome::Done);
            }
        }
        if let Some(release) = w.state.latest_release(namespace, name) {
            assert_eq!(
                release.status == Status::Successful,
                is_healthy,
                "{name}: {:?}",
                Vec::from_iter(release.jobs.iter().map(|job| &job.description))
            );
        }
        for job in self.jobs.iter().filter(|_| self.flags.contains("stopped")) {
            w.run(Command::DeregisterJob { key: job.key(), purge: false, no_shutdown_delay: false });
            tick(w);
            report_tasks(w, namespace, is_healthy.then_some(true));
        }
    }
}

/// Reports the namespace's tasks as running, or as ended if they were stopped. A task without a start time would have written nothing.
fn report_tasks(w: &mut World, namespace: &Namespace, healthy: Option<bool>) {
    let live = w.state.allocs().filter(|alloc| alloc.namespace == *namespace && !alloc.client_status.is_terminal());
    let updates = live.map(|alloc| {
        let (client_status, state) = if alloc.is_server_terminal() { (Complete, TaskPhase::Dead) } else { (Running, TaskPhase::Running) };
        AllocUpdate {
            id: alloc.id.clone(),
            node_id: alloc.node_id.clone(),
            client_status,
            task_states: [("task".to_owned(), TaskState { state, started_at: w.now, ..TaskState::default() })].into(),
            deployment_status: Some(AllocDeploymentStatus { healthy, timestamp: w.now, ..AllocDeploymentStatus::default() }),
            ..AllocUpdate::default()
        }
    });
    let updates = updates.collect();
    w.run(Command::UpdateAllocs { updates });
}

/// A cluster after the steps.
fn after_steps(steps: &[&str]) -> World {
    let mut w = World::default();
    (1..=4).for_each(|i| w.add_node(host(i)));
    steps.iter().for_each(|text| Step::new(text).play(&mut w));
    w
}

/// The condition; the steps, of which the last is reviewed; its verdict; and part of its text.
type Row<'a> = (&'a str, &'a [&'a str], Verdict, &'a str);

fn check(rows: &[Row<'_>]) {
    let mut wrong = Vec::new();
    for (condition, steps, expected, fragment) in rows {
        let (last, history) = steps.split_last().unwrap();
        let step = Step::new(last);
        let (verdict, text) = match step.review(&after_steps(history), &step.consent) {
            Ok(review) if review.warnings.is_empty() => (Accepted, String::new()),
            Ok(review) => (Warned, review.warnings.join("\n")),
            Err(refusal) => (Refused, refusal),
        };
        if verdict != *expected || (verdict != Accepted && !text.contains(fragment)) {
            wrong.push(format!("{condition}: {verdict:?} {text}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn what_becomes_of_an_apps_own_volumes() {
    const DB: &str = "shop | db volume=data:/d service=db";
    const PLACE: &str = "volume \"new\" would take its place";
    check(&[
        ("unchanged", &[DB, DB], Accepted, ""),
        ("exchanged_for", &[DB, "shop | db volume=new:/d"], Refused, PLACE),
        ("exchanged_for an older one", &[DB, "shop | db volume=new:/d", DB], Refused, "the older volume \"data\""),
        ("goes_to_another_job", &[DB, "shop stop=db | pg volume=data:/d"], Accepted, ""),
        ("alike_successor by path", &[DB, "shop stop=db | pg volume=new:/d"], Refused, PLACE),
        ("alike_successor by service", &[DB, "shop stop=db | pg volume=new:/p service=db"], Refused, PLACE),
        ("alike_successor of a dropped job", &[DB, "shop drop=db | pg volume=new:/d"], Refused, PLACE),
        ("unlike_successor", &[DB, "shop stop=db | pg volume=new:/p"], Refused, PLACE),
        ("unlike_successor with files", &[DB, "shop stop=db | pg files=new:/p"], Accepted, ""),
        ("not ends_now", &[DB, "shop drop=db | pg volume=new:/p"], Accepted, ""),
        ("stays_mounted", &["shop | db volume=data:/d, cron volume=data:/c", "shop stop=cron | pg volume=new:/p"], Accepted, ""),
        ("not gained", &["shop | a volume=data:/d, b volume=new:/b", "shop stop=a | c volume=new:/c"], Accepted, ""),
        ("at_another_path", &[DB, "shop | db volume=data:/p"], Refused, "it would move from \"/d\" to \"/p\""),
        ("is_dropped_by_its_service", &[DB, "shop | db"], Refused, "would run without it"),
        ("dropped by a batch job", &["shop | db volume=data:/d, seed batch volume=data:/s", "shop | seed batch"], Accepted, ""),
        ("dropped files", &["shop | db files=data:/d", "shop | db"], Accepted, ""),
        (
            "alike_survivor",
            &["shop | db volume=data:/d, pg volume=new:/d", "shop stop=db | pg volume=new:/d"],
            Refused,
            "only volume \"new\"",
        ),
        ("no successor", &[DB, "shop stop=db | web"], Accepted, ""),
        ("written_twice", &[DB, "shop drop=db | pg volume=data:/d"], Refused, "would both write"),
    ]);
}

#[test]
fn an_app_that_keeps_running_is_no_predecessor() {
    const ONE: &str = "one | one volume=one:/d";
    const GONE: &str = "one stopped | one volume=one:/d";
    const TWO: &str = "two | two volume=two:/d";
    const THREE: &str = "three | three volume=three:/d";
    const SITE: &str = "one | one volume=one:/d service=one host=shop.test";
    const WITHOUT: &str = "without volume \"one\" of app \"one\"";
    check(&[
        ("keeps_running", &[ONE, TWO], Warned, "which looks alike and keeps running"),
        ("keeps_running, named", &["one named | db volume=one:/d", "two named | db volume=two:/d"], Warned, WITHOUT),
        ("not keeps_running", &[GONE, TWO], Refused, "deploy with -app one"),
        ("not is_live", &["one | one batch volume=one:/d", TWO], Refused, WITHOUT),
        ("its URL", &[SITE, "two repository=other | two group=x volume=two:/d service=two host=shop.test"], Refused, WITHOUT),
        ("ends by its ID", &[ONE, "two | one volume=two:/d"], Refused, "it would start without"),
        ("ends by its inventory", &["one | db owner=i volume=one:/d", "one named | db owner=i volume=one:/d"], Refused, WITHOUT),
        ("the newest of two", &[GONE, "two stopped | two volume=two:/d", THREE], Refused, "of app \"two\""),
        ("behind a newer customer", &[GONE, TWO, THREE], Refused, WITHOUT),
        ("behind a customer that is left", &[GONE, TWO, "three leave=two | three volume=three:/d"], Accepted, ""),
        ("nothing wanted", &[GONE, "two | two"], Accepted, ""),
        ("nothing written", &["one stopped | one", TWO], Accepted, ""),
        ("is_established", &[TWO, GONE, TWO], Accepted, ""),
        ("is_newer_than_own_data", &["two stopped | two volume=two:/d", GONE, TWO], Refused, WITHOUT),
        ("not is_newer_than_own_data", &[GONE, "two stopped | two volume=two:/d", TWO], Accepted, ""),
    ]);
}

#[test]
fn which_apps_look_alike() {
    const GONE: &str = "one stopped | a volume=data:/d, b group=b, c group=c";
    const NAMED_GONE: &str = "one named stopped | a volume=data:/d";
    const WITHOUT: &str = "without volume \"data\" of app \"one\"";
    check(&[
        ("is_same_file", &[GONE, "two | x volume=new:/d, y group=b, z group=c"], Refused, WITHOUT),
        ("is_same_file, named", &[NAMED_GONE, "two named | a volume=new:/d"], Refused, "first give the volume that name"),
        ("has_same_shape in most groups", &[GONE, "two | x volume=new:/d, y group=b, z group=z"], Refused, WITHOUT),
        ("not has_same_shape", &[GONE, "two | x volume=new:/d, y group=y, z group=z"], Accepted, ""),
        ("a host name", &[GONE, "two | x volume=new:/d service=x host=x.test, y group=b, z group=c"], Accepted, ""),
        ("not has_same_repository", &[GONE, "two repository=other | x volume=new:/d, y group=b, z group=c"], Accepted, ""),
        ("one inventory", &["one stopped | a owner=i volume=data:/d", "two | x owner=i volume=new:/d"], Accepted, ""),
        ("two environments", &[GONE, "one namespace=test | a volume=data:/d, b group=b, c group=c"], Accepted, ""),
        ("is_namesake", &[NAMED_GONE, "one | x group=x volume=data:/d"], Refused, "or name the app in its file"),
        ("not may_have_same_source", &[NAMED_GONE, "one repository=other | a volume=data:/d"], Accepted, ""),
        ("is_getting_its_name", &[GONE, "one named | x group=x volume=data:/d"], Refused, "deploy with -from default"),
        ("is_getting another name", &[GONE, "two named repository= | a volume=data:/d, b group=b, c group=c"], Refused, WITHOUT),
        ("not may_precede", &[NAMED_GONE, "one named stage=qa | a volume=data:/d"], Accepted, ""),
        ("goes_on_with a copy", &[GONE, "one named leave=default/* | a volume=data:/d"], Accepted, ""),
        ("goes_on_with the volume", &[GONE, "two | x volume=data:/d, y group=b, z group=c"], Refused, "volume \"data\" belongs to app"),
        (
            "has_copy, not is_established",
            &["one named unhealthy | a volume=data:/d", GONE, "one named leave=default/* | a volume=data:/d"],
            Refused,
            "it would run on its own copy",
        ),
    ]);
}

#[test]
fn a_named_app_follows_plain_jobs_that_end() {
    const NAMED: &str = "shop named | db volume=data:/d, web service=web host=shop.test";
    const WITHOUT: &str = "without volume \"data\" of job \"db\"";
    check(&[
        ("it keeps running", &["none plain | db volume=data:/d", NAMED], Warned, WITHOUT),
        ("not is_live", &["none plain stopped | db volume=data:/d", NAMED], Refused, WITHOUT),
        ("takes_url_beside", &["none plain | db volume=data:/d, site service=site host=shop.test", NAMED], Refused, WITHOUT),
        ("ends", &["none plain | db owner=i volume=data:/d", "shop named | db owner=i volume=data:/d"], Refused, WITHOUT),
        ("a host volume", &["none plain | db static", "shop named | db static"], Refused, "without volume \"static\""),
        ("not is_plain", &["none plain stopped | db owner=i volume=data:/d", NAMED], Accepted, ""),
        ("not may_follow_plain_jobs", &["none plain stopped | db volume=data:/d", "shop namespace=test | db volume=data:/d"], Accepted, ""),
        ("it is copied", &["none plain stopped | db volume=data:/d", "shop named leave=default/* | db volume=data:/d"], Accepted, ""),
    ]);
}

#[test]
fn a_port_is_refused_only_on_a_node_that_both_jobs_could_get() {
    const ORIGINAL: &str = "mqtt named | mqtt port=1883 dc=dc1";
    const OF_CLASS: &str = "one | one port=1883 class=a";
    check(&[
        ("a stage", &[ORIGINAL, "mqtt named stage=qa | mqtt port=1883"], Refused, "would take port 1883"),
        ("a stage in another pool", &[ORIGINAL, "mqtt named stage=qa | mqtt port=1883 pool=staging"], Accepted, ""),
        ("a stage in another datacenter", &[ORIGINAL, "mqtt named stage=qa | mqtt port=1883 dc=dc2"], Accepted, ""),
        ("a stage in all pools", &[ORIGINAL, "mqtt named stage=qa | mqtt port=1883 pool=all"], Refused, "would take port 1883"),
        ("another app", &[OF_CLASS, "two | two port=1883"], Refused, "port 1883 belongs to app \"one\""),
        ("another class", &[OF_CLASS, "two | two port=1883 class=b"], Accepted, ""),
        ("another port", &[OF_CLASS, "two | two port=1884"], Accepted, ""),
    ]);
}

#[test]
fn a_shared_service_is_refused_only_if_it_splits_data() {
    const TAKEN: &str = "service \"www\" belongs to app \"blue\"";
    const WITH_DATA: &str = "blue | blue service=www volume=data:/d";
    check(&[
        ("blue and green", &["blue | blue service=www", "green | green service=www"], Warned, TAKEN),
        ("the same data", &[WITH_DATA, "green | green service=www volume=data:/d"], Refused, "belongs to app \"blue\""),
        ("two databases", &[WITH_DATA, "green repository=other | green service=www volume=new:/d"], Refused, TAKEN),
        ("data on one side", &[WITH_DATA, "green | green service=www"], Refused, TAKEN),
    ]);
}

#[test]
fn a_mirror_is_no_other_source() {
    const LAPTOP: &str = "shop root=r commit=c1 | web compose";
    const OTHER: &str = "another source, the repository acme/shop";
    check(&[
        ("is_mirror", &[LAPTOP, "shop repository=mirrors/acme/shop commit=c2 | web compose"], Warned, OTHER),
        ("is_mirror, first", &["shop repository=mirrors/acme/shop | web compose", LAPTOP], Warned, "mirrors/acme/shop"),
        ("not is_mirror", &[LAPTOP, "shop repository=mirrors/acme/shop root=x | web compose"], Refused, OTHER),
        ("is_shallow_copy", &[LAPTOP, "shop repository=ci/build commit=c1-dirty | web compose"], Warned, OTHER),
        ("the original after a copy", &[LAPTOP, "shop repository=ci/build commit=c1 | web compose", LAPTOP], Accepted, ""),
        ("a fork", &[LAPTOP, "shop repository=team/store root=r commit=c1 | web compose"], Refused, OTHER),
        ("a shallow fork", &[LAPTOP, "shop repository=team/shop commit=c2 | web compose"], Refused, OTHER),
        ("is_unrelated", &[LAPTOP, "shop repository=acme/blog commit=c2 | web compose"], Refused, OTHER),
    ]);
}
