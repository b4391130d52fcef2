//! Problems and notifications, with state from the real scheduler and time passing.

mod delivery;
mod traffic;
mod volumes;

use crate::support::{World, job, node, service, with_new_env};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Nanos, NodeStatus, TaskState, Timestamp,
    alloc::{AllocDeploymentStatus, AllocUpdate, TaskPhase},
    child_job::CHILD_JOBS_ATTRIBUTE,
    job::PeriodicConfig,
    problem::{Hostname, HostnameCertificate, NotificationStatus, Silence},
    service::{CheckState, CheckStatus, Service, ServiceCheck, ingress::INGRESS_PORT, requirements::SERVICE_HEALTH},
};
use floe_problems::{
    MAX_LISTED_PROBLEMS, MAX_PROBLEMS, Machine, Observations, Policy, Route, ServerStatus, Tick, Tracker, find,
    message::{Message, Secrets},
};
use floe_state::{
    Command, State,
    children::{LaunchCause, LaunchChild},
    problems::{MAX_QUEUED_NOTIFICATIONS, ProblemChange, ProblemUpdate},
};
use floe_tasks::{Exit, events};

/// A cluster whose leader checks for problems every second.
struct Cluster {
    world: World,
    tracker: Tracker,
    checks: find::JobChecks,
    observed: Observations,
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let mut world = World::default().upgraded();
        for i in 1..=nodes {
            let mut node = node(i);
            node.attributes.extend([SERVICE_HEALTH, CHILD_JOBS_ATTRIBUTE].map(|name| (name.to_owned(), "1".to_owned())));
            world.add_node(node);
        }
        let mut cluster =
            Self { world, tracker: Tracker::default(), checks: find::JobChecks::default(), observed: Observations::default() };
        cluster.pass(20);
        cluster
    }

    fn change(&mut self, change: ProblemChange) {
        self.world.run(Command::Problems(Box::new(change)));
    }

    /// Lets time pass, and returns the messages that were sent.
    fn pass(&mut self, seconds: usize) -> Vec<Message> {
        let policy = Policy { routes: vec![Route { receiver: "r".to_owned(), ..Route::default() }], ..Policy::default() };
        for _ in 0..seconds {
            self.world.advance_clock(1);
            self.world.process_due_evals();
            let (state, now) = (&self.world.state, self.world.now);
            let in_jobs = self.checks.run(state, now);
            assert_eq!(in_jobs, find::in_jobs(state, now));
            let found = [in_jobs, find::in_cluster(state, &self.observed, now)].concat();
            if let Some(update) = self.tracker.step(state, &self.observed, found, &policy, Tick { now, elapsed: Nanos::from_secs(1) }) {
                self.change(ProblemChange::Update(update));
            }
        }
        let queue: Vec<_> = self.world.state.notifications().cloned().collect();
        queue.iter().for_each(|sent| self.change(ProblemChange::Dequeue { receiver: sent.receiver.clone(), id: sent.id.clone() }));
        queue.iter().map(|sent| Message::new(sent, "c", &Secrets::new([]), &None)).collect()
    }

    fn titles(&mut self, seconds: usize) -> Vec<String> {
        self.pass(seconds).into_iter().map(|message| message.title.replace("[c] ", "").replace('"', "")).collect()
    }

    fn kinds(&self) -> Vec<&str> {
        self.world.state.problems().filter(|problem| problem.is_open()).map(|problem| problem.kind.as_str()).collect()
    }

    fn submit(&mut self, job: &Job) {
        self.world.register(job);
        self.world.process_due_evals();
    }

    /// Reports an allocation as running, with its check's output if that fails.
    fn report(&mut self, alloc: &Allocation, failure: Option<&str>) {
        let status = if failure.is_some() { CheckStatus::Critical } else { CheckStatus::Passing };
        let check = CheckState {
            role: None,
            name: "alive".to_owned(),
            service: "shop".to_owned(),
            status,
            output: failure.unwrap_or_default().to_owned(),
        };
        let health = AllocDeploymentStatus { healthy: Some(true), timestamp: self.world.now, ..AllocDeploymentStatus::default() };
        let task = TaskState { state: TaskPhase::Running, started_at: self.world.now, ..TaskState::default() };
        let update = AllocUpdate {
            checks: [("group-g/shop//0".to_owned(), check)].into(),
            deployment_status: failure.is_none().then_some(health),
            ..update(alloc, AllocClientStatus::Running, task)
        };
        self.world.run(Command::UpdateAllocs { updates: vec![update] });
    }

    fn report_all(&mut self, job: &str, failure: Option<&str>) {
        self.world.live_allocs(job).iter().for_each(|alloc| self.report(alloc, failure));
    }

    /// Fails a job's allocations, whose task was killed for memory after `uptime` seconds.
    fn run_out_of_memory(&mut self, job: &str, uptime: i64) {
        let now = self.world.now;
        let exit = Exit { code: 137, signal: 9, oom_killed: true, at: now, ..Exit::default() };
        let events = vec![events::started(now.plus(Nanos::from_secs(-uptime))), events::terminated(&exit)];
        let task = TaskState { state: TaskPhase::Dead, failed: true, finished_at: now, events, ..TaskState::default() };
        let updates = self.world.live_allocs(job).iter().map(|alloc| update(alloc, AllocClientStatus::Failed, task.clone())).collect();
        self.world.run(Command::UpdateAllocs { updates });
    }

    fn with_shop(nodes: usize, count: i64) -> Self {
        let mut cluster = Self::new(nodes);
        cluster.submit(&shop(count));
        cluster.report_all("web", None);
        assert_eq!(cluster.titles(5), NONE);
        cluster
    }
}

const NONE: [&str; 0] = [];

fn update(alloc: &Allocation, client_status: AllocClientStatus, task: TaskState) -> AllocUpdate {
    let task_states = [("task".to_owned(), task)].into();
    AllocUpdate { id: alloc.id.clone(), node_id: alloc.node_id.clone(), client_status, task_states, ..AllocUpdate::default() }
}

fn shop(count: i64) -> Job {
    let mut job = service(count);
    let checks = vec![ServiceCheck { name: "alive".to_owned(), ..ServiceCheck::default() }];
    job.task_groups[0].services.push(Service { name: "shop".to_owned(), checks, ..Service::default() });
    job
}

#[test]
fn problems_survive_a_restart() {
    let mut cluster = Cluster::with_shop(1, 1);
    cluster.report_all("web", Some("down"));
    assert_eq!(cluster.titles(60).len(), 1);
    let before = cluster.world.state.digest();
    (cluster.world.state, cluster.tracker) = (State::decode(&cluster.world.state.encode()).unwrap(), Tracker::default());
    assert_eq!(cluster.world.state.digest(), before);
    assert_eq!(cluster.titles(600), NONE, "a new leader does not repeat it");
    cluster.report_all("web", None);
    assert_eq!(cluster.pass(40)[0].status, NotificationStatus::Resolved);
}

#[test]
fn a_healthy_job_is_examined_again_only_after_a_change() {
    let mut cluster = Cluster::with_shop(1, 3);
    assert_eq!(cluster.checks.examined, 0);
    cluster.report_all("web", None);
    cluster.pass(1);
    assert_eq!(cluster.checks.examined, 3);
}

#[test]
fn repeated_kills_of_child_processes_are_a_problem_until_they_stop() {
    let mut cluster = Cluster::new(1);
    cluster.submit(&service(1));
    cluster.report_all("web", None);
    let (alloc, start) = (cluster.world.find_alloc("web.g[0]"), cluster.world.now);
    for (count, previous, expected) in [(1, None, vec![]), (2, Some(start), vec!["out-of-memory"])] {
        let events = vec![events::started(start), events::out_of_memory(cluster.world.now, count, previous)];
        let task = TaskState { state: TaskPhase::Running, started_at: start, events, ..TaskState::default() };
        cluster.world.run(Command::UpdateAllocs { updates: vec![update(&alloc, AllocClientStatus::Running, task)] });
        assert_eq!((cluster.titles(120).len(), cluster.kinds()), (expected.len(), expected));
    }
    assert_eq!(cluster.titles(2_400), ["Resolved: Job web keeps running out of memory"]);
}

#[test]
fn a_kill_for_the_nodes_memory_is_not_blamed_on_the_tasks_limit() {
    for is_child in [false, true] {
        let mut cluster = Cluster::new(1);
        cluster.submit(&service(1));
        cluster.report_all("web", None);
        let (alloc, now) = (cluster.world.find_alloc("web.g[0]"), cluster.world.now);
        let exit = Exit { code: 137, signal: 9, oom_killed: true, at: now, ..Exit::default() };
        let mut kill = if is_child { events::out_of_memory(now, 2, Some(now)) } else { events::terminated(&exit) };
        floe_tasks::NodeShortage { beyond: vec!["workers/t".to_owned()], beyond_elsewhere: 0 }.explain(&mut kill);
        let run = [events::started(now), kill];
        let events = if is_child { run.to_vec() } else { [&run[..], &run[..], &run[..1]].concat() };
        let task = TaskState { state: TaskPhase::Running, started_at: now, restarts: 2, events, ..TaskState::default() };
        cluster.world.run(Command::UpdateAllocs { updates: vec![update(&alloc, AllocClientStatus::Running, task)] });
        cluster.pass(if is_child { 120 } else { 9 });
        let found = format!("{:?}", cluster.world.state.problems().collect::<Vec<_>>());
        for part in ["is killed because its node runs out of memory", "beyond their reservation: workers/t", "floe top"] {
            assert!(found.contains(part), "{part}: {found}");
        }
        assert!(!found.contains("Raise the task's memory"), "{found}");
    }
}

#[test]
fn a_requested_restart_degrades_a_job_only_after_the_healthy_deadline() {
    let mut cluster = Cluster::with_shop(1, 2);
    let alloc = cluster.world.find_alloc("web.g[0]");
    let restart = |cluster: &mut Cluster| {
        let events = vec![events::restart_signaled(cluster.world.now, events::USER_RESTART)];
        let task = TaskState { state: TaskPhase::Pending, events, ..TaskState::default() };
        cluster.world.run(Command::UpdateAllocs { updates: vec![update(&alloc, AllocClientStatus::Running, task)] });
        cluster.pass(20);
    };
    cluster.pass(1);
    assert!(!cluster.checks.lacks_instances);
    restart(&mut cluster);
    assert_eq!(cluster.kinds(), NONE);
    assert!(cluster.checks.lacks_instances, "the leader must check again soon");
    cluster.pass(300);
    assert_eq!(cluster.kinds(), ["job-degraded"]);
    restart(&mut cluster);
    assert_eq!(cluster.kinds(), ["job-degraded"], "another restart does not hide it");
}

#[test]
fn a_flapping_service_sends_one_message_and_one_recovery() {
    let mut cluster = Cluster::with_shop(1, 3);
    let page = "HTTP 503 <html><head><style>p {}</style></head><body><h1>database unavailable</h1></body></html>";
    cluster.report_all("web", Some(page));
    assert_eq!((cluster.titles(29), cluster.kinds()), (vec![], vec!["service-down"]));
    let [message] = &cluster.pass(3)[..] else { panic!() };
    assert!(message.text.contains("gets HTTP status 503") && message.text.contains("reports an error"), "{}", message.text);
    assert!(!message.text.contains("database"), "check output is task output");
    assert_eq!(cluster.world.state.problems().next().unwrap().check_output, "HTTP 503 database unavailable");
    for failure in [None, Some(page)].repeat(10) {
        cluster.report_all("web", failure);
        assert_eq!(cluster.titles(20), NONE);
    }
    cluster.report_all("web", None);
    assert_eq!((cluster.titles(5), cluster.kinds()), (vec![], vec![]));
    assert_eq!(cluster.titles(600), ["Resolved: Service shop of job web has no passing instance"]);
    assert_eq!(cluster.world.state.problems().count(), 0);
}

#[test]
fn a_slow_update_of_a_single_instance_is_no_problem_until_its_deadline() {
    let mut cluster = Cluster::with_shop(1, 1);
    for (version, seconds, expected) in [("a", 280, 0), ("b", 340, 1)] {
        let old = cluster.world.find_alloc("web.g[0]");
        cluster.submit(&with_new_env(&shop(1), version));
        cluster.world.report_alloc(&old, AllocClientStatus::Complete, None);
        cluster.world.process_due_evals();
        cluster.report_all("web", Some("Connection refused"));
        assert_eq!(cluster.titles(seconds).len(), expected, "{version}");
        cluster.report_all("web", None);
    }
}

#[test]
fn an_out_of_memory_loop_stays_one_problem_across_rescheduling() {
    let mut cluster = Cluster::with_shop(2, 1);
    let mut titles = Vec::new();
    for round in 0..4 {
        cluster.run_out_of_memory("web", 20);
        while cluster.world.live_allocs("web").is_empty() {
            titles.extend(cluster.titles(1));
        }
        cluster.report_all("web", None);
        titles.extend(cluster.titles(20));
        assert!(round == 0 || cluster.kinds().contains(&"out-of-memory"), "round {round}: {:?}", cluster.kinds());
    }
    assert_eq!(titles.len(), 1, "{titles:?}");
    assert!(matches!(&cluster.titles(600)[..], [title] if title.starts_with("Resolved")));
}

#[test]
fn a_machine_with_many_jobs_is_one_incident() {
    let mut cluster = Cluster::new(1);
    let names: Vec<_> = (0..MAX_LISTED_PROBLEMS).map(|i| format!("j{i}")).collect();
    for name in &names {
        let mut job = job(name, JobType::Service, 1);
        job.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(10);
        cluster.submit(&job);
        cluster.report_all(name, None);
    }
    cluster.observed.servers = vec![ServerStatus { id: "n1".to_owned(), name: "node-1".to_owned(), is_voter: true, is_healthy: false }];
    cluster.pass(20);
    cluster.world.set_node_status("n1", NodeStatus::Down);
    let [message] = &cluster.pass(200)[..] else { panic!() };
    assert_eq!((message.title.as_str(), message.problems.len()), ("[c] Critical: Node node-1 is down, and 51 more problems", 25));
    cluster.observed.servers[0].is_healthy = true;
    cluster.world.set_node_status("n1", NodeStatus::Ready);
    assert_eq!(cluster.titles(60), NONE, "the recovery waits for the jobs");
    cluster.world.process_blocked_evals();
    names.iter().for_each(|name| cluster.report_all(name, None));
    assert_eq!(cluster.titles(200), ["Resolved: Node node-1 is down, and 51 more problems"]);
}

#[test]
fn a_silence_postpones_a_message_until_the_delay_after_its_end() {
    let mut cluster = Cluster::with_shop(1, 1);
    let end_time = cluster.world.now.plus(Nanos::from_mins(10));
    cluster.change(ProblemChange::Silence(Silence { node_name: "node-1".to_owned(), end_time, ..Silence::default() }));
    cluster.world.set_node_status("n1", NodeStatus::Down);
    assert_eq!((cluster.titles(625), cluster.kinds()), (vec![], vec!["service-down", "placement-blocked", "node-down"]));
    assert_eq!(cluster.titles(10), ["Critical: Node node-1 is down, and 2 more problems"]);
}

#[test]
fn a_failed_run_stays_a_problem_after_garbage_collection_until_one_succeeds() {
    let mut cluster = Cluster::new(1);
    let mut nightly = job("nightly", JobType::Batch, 1);
    nightly.periodic = Some(PeriodicConfig { specs: vec!["0 0 1 1 *".to_owned()], ..PeriodicConfig::default() });
    cluster.submit(&nightly);
    let launch = |cluster: &mut Cluster| {
        cluster.world.run(Command::LaunchChild(Box::new(LaunchChild { parent: nightly.key(), cause: LaunchCause::Force })));
        cluster.world.process_due_evals();
        cluster.world.state.children_of(&nightly).last().unwrap().id.to_string()
    };
    let run = launch(&mut cluster);
    for _ in 0..2 {
        cluster.run_out_of_memory(&run, 5);
        assert_eq!(cluster.titles(10), NONE);
    }
    assert_eq!(cluster.titles(30), ["Critical: The last run of job nightly failed"]);
    assert!(cluster.world.state.problems().all(|problem| problem.command.contains(&run)));
    for command in floe_control::garbage::collect(&cluster.world.state, cluster.world.now, floe_control::garbage::Thresholds::ZERO) {
        cluster.world.run(command);
    }
    assert_eq!((cluster.world.state.jobs().count(), cluster.titles(300)), (1, vec![]));
    let run = launch(&mut cluster);
    cluster.world.report(&format!("{run}.g[0]"), AllocClientStatus::Complete);
    assert_eq!(cluster.titles(60), ["Resolved: The last run of job nightly failed"]);
}

#[test]
fn a_run_whose_task_never_starts_is_reported() {
    let mut cluster = Cluster::new(1);
    cluster.submit(&job("backup", JobType::Batch, 1));
    assert_eq!((cluster.titles(290), cluster.kinds()), (vec![], vec![]));
    assert_eq!(cluster.titles(320), ["Warning: Job backup does not start"]);
    cluster.world.report("backup.g[0]", AllocClientStatus::Complete);
    assert_eq!(cluster.titles(60), ["Resolved: Job backup does not start"]);
}

#[test]
fn a_recovery_does_not_wait_for_a_failed_run_of_the_same_message() {
    let mut cluster = Cluster::with_shop(1, 1);
    let once = serde_json::json!({"ReschedulePolicy": {"Attempts": 0, "Unlimited": false}});
    cluster.submit(&crate::rollouts::with_group_fields(&job("import", JobType::Batch, 1), once));
    cluster.run_out_of_memory("import", 5);
    cluster.report_all("web", Some("down"));
    assert_eq!((cluster.titles(60).len(), cluster.kinds().len()), (1, 2));
    cluster.report_all("web", None);
    assert_eq!(cluster.titles(40), ["Resolved: Service shop of job web has no passing instance"]);
}

#[test]
fn an_expiring_certificate_is_notified_again_when_it_becomes_critical() {
    let mut cluster = Cluster::new(0);
    let mut ingress = node(1);
    ingress.attributes.insert(INGRESS_PORT.to_owned(), "80".to_owned());
    cluster.world.add_node(ingress);
    let day = |n: i64| Timestamp(cluster.world.now.0 + Nanos::from_hours(24 * n).0);
    let certificate = Some(HostnameCertificate { not_before: day(0), not_after: day(90), automatic: true });
    cluster.observed.hostnames = vec![Hostname { hostname: "a.test".to_owned(), certificate, ..Hostname::default() }];
    let mut after_days = |days: i64| {
        cluster.world.advance_clock(days * 86_400);
        cluster.titles(60).join("|")
    };
    let expected = ["", "Warning: The certificate of a.test expires soon", "", "Critical: The certificate of a.test expires soon", ""];
    assert_eq!([74, 2, 5, 6, 5].map(&mut after_days), expected);
}

#[test]
fn a_leader_with_a_wrong_clock_is_reported_instead_of_the_others() {
    let mut cluster = Cluster::new(0);
    let machine = |name: &str, offset| {
        (name.to_owned(), Machine { name: name.to_owned(), clock_offset: Nanos::from_secs(offset), ..Machine::default() })
    };
    cluster.observed.machines = [machine("leader", 0), machine("b", -60), machine("c", -61)].into();
    assert_eq!(cluster.titles(60), ["Warning: The clock of leader is wrong"]);
}

#[test]
fn a_failed_unit_of_a_server_is_notified_after_five_minutes_unlike_a_rebuilding_array() {
    use find::host::{FAILED_UNITS, MONITORED, REBUILDING_ARRAYS};
    let mut cluster = Cluster::new(0);
    let tags = [MONITORED, FAILED_UNITS, REBUILDING_ARRAYS].map(|name| (name.to_owned(), "x".to_owned())).into();
    cluster.observed.machines = [("s".to_owned(), Machine { name: "s".to_owned(), tags, ..Machine::default() })].into();
    assert_eq!((cluster.titles(290).len(), cluster.kinds()), (0, vec!["raid-rebuilding", "unit-failed"]));
    assert_eq!(cluster.titles(60), ["Warning: A systemd unit of s has failed"]);
}

#[test]
fn a_floating_ip_that_may_not_fail_over_is_a_warning_until_it_is_down() {
    let mut cluster = Cluster::new(0);
    cluster.observed.floating_ip.obstacles = vec!["the token may not write; replace it".to_owned()];
    assert_eq!(cluster.titles(60), ["Warning: The floating IP may not fail over"]);
    (cluster.observed.floating_ip.error, cluster.observed.floating_ip.is_down) = (Some("refused".to_owned()), true);
    assert_eq!(cluster.titles(60), ["Critical: The floating IP reaches no working ingress node"]);
}

#[test]
fn problems_and_queues_are_bounded() {
    let mut cluster = Cluster::new(0);
    for count in [MAX_PROBLEMS, MAX_PROBLEMS + 5] {
        cluster.observed.receiver_errors = (0..count).map(|i| (i.to_string(), "down".to_owned())).collect();
        cluster.pass(5);
        assert_eq!(
            (cluster.kinds().len(), cluster.kinds().contains(&"too-many-problems")),
            (count.min(MAX_PROBLEMS + 1), count > MAX_PROBLEMS)
        );
    }
    let check_index = cluster.world.state.table_index(floe_state::Table::Problems);
    for (check_index, count, dropped) in [(0, 1, None), (check_index, MAX_QUEUED_NOTIFICATIONS, Some(0)), (check_index, 3, Some(3))] {
        cluster.change(ProblemChange::Update(ProblemUpdate { check_index, notify: vec![Default::default(); count], ..Default::default() }));
        assert_eq!(cluster.world.state.notifications().next().map(|oldest| oldest.dropped), dropped);
    }
    assert_eq!(cluster.world.state.notifications().count(), MAX_QUEUED_NOTIFICATIONS);
}

#[test]
fn a_reverted_declared_job_is_a_problem_until_the_next_deployment() {
    use floe_control::{declarations::Record, garbage};
    let deploy = |cluster: &mut Cluster, job: &Job| {
        let record = Record { deploy_time: cluster.world.now, ..Record::default() };
        cluster.observed.declarations.insert("cluster".to_owned(), record.into());
        cluster.submit(job);
    };
    let mut good = shop(1);
    good.meta.insert(floe_model::declared::OWNER_KEY.to_owned(), "cluster".to_owned());
    good.task_groups[0].update.get_or_insert_default().auto_revert = Some(true);
    let mut cluster = Cluster::new(1);
    deploy(&mut cluster, &good);
    cluster.report_all("web", None);
    cluster.pass(5);
    deploy(&mut cluster, &with_new_env(&good, "bad"));
    cluster.pass(5);
    let id = cluster.world.state.latest_deployment(&good.key()).unwrap().id.clone();
    let status = floe_model::deployment::DeploymentStatus::Failed;
    cluster.world.run(Command::UpdateDeployment { id, status, description: "Failed".to_owned() });
    cluster.pass(1);
    cluster.report_all("web", None);
    cluster.pass(60);
    assert_eq!(cluster.kinds(), ["deployment-failed"]);
    cluster.world.advance_clock(7200);
    for command in garbage::collect(&cluster.world.state, cluster.world.now, garbage::Thresholds::ZERO) {
        cluster.world.run(command);
    }
    cluster.pass(90);
    assert_eq!(cluster.kinds(), ["declaration-not-applied"]);
    deploy(&mut cluster, &good);
    cluster.pass(90);
    assert_eq!(cluster.kinds(), NONE);
}
