//! Property test: random groups whose processes start, fail, exit and are killed at random, under agents that crash with possibly stale
//! records.

use super::*;
use floe_model::alloc::TaskPhase;

/// A generated task: its hook, restart attempts and `after` dependency.
#[derive(Clone, Debug)]
struct TaskShape {
    hook: u8,
    attempts: i64,
    depends_on: Option<(usize, u8)>,
}

fn shape() -> impl Strategy<Value = TaskShape> {
    (0u8..9, 0i64..3, proptest::option::of((0usize..5, 0u8..3))).prop_map(|(hook, attempts, depends_on)| TaskShape {
        hook,
        attempts,
        depends_on,
    })
}

fn group(job_type: JobType, shapes: &[TaskShape], leader_index: Option<usize>) -> Allocation {
    let mut tasks = vec![task("t0", None, 1)];
    for (i, s) in shapes.iter().enumerate() {
        let hook = [None, None, None, PRESTART, PRESTART_SIDECAR, POSTSTART, POSTSTART_SIDECAR, POSTSTOP, POSTSTOP][usize::from(s.hook)];
        // Poststop tasks get no restarts, so that any start after the first is a bug.
        let mut t = task(&format!("t{}", i + 1), hook, if hook == POSTSTOP { 0 } else { s.attempts });
        if let Some((other, state)) = s.depends_on
            && t.lifecycle.is_none()
            && let Some(other) = tasks.get(other).filter(|o: &&Task| o.lifecycle.is_none())
        {
            let state = [AfterState::Started, AfterState::Healthy, AfterState::Exited][usize::from(state)];
            let is_satisfiable = state != AfterState::Exited || job_type.is_batch();
            t = after(t, &other.name.clone(), if is_satisfiable { state } else { AfterState::Started });
        }
        tasks.push(t);
    }
    if let Some(leader) = leader_index.and_then(|l| tasks.get_mut(l)).filter(|t| t.lifecycle.is_none()) {
        leader.leader = true;
        // A task that waits for the leader to exit would never start; validation rejects that.
        let name = leader.name.clone();
        tasks.iter_mut().for_each(|t| t.after.retain(|a| a.task != name || a.state != AfterState::Exited));
    }
    alloc(job_type, tasks)
}

/// The real state of a task: its shim's record of the latest run.
#[derive(Clone, Debug, Default)]
struct Process {
    running: bool,
    signalled: bool,
    last: Option<Exit>,
    starts: usize,
}

struct SimNode {
    alloc: Allocation,
    machine: AllocMachine,
    now: i64,
    processes: BTreeMap<String, Process>,
    /// Starts that were requested and have no result yet.
    pending: BTreeSet<String>,
    poststop_starts: BTreeSet<String>,
    /// Every reported status. The persisted status may lag behind the newest, but is never older than the one at index `flushed`.
    reports: Vec<BTreeMap<String, floe_model::TaskState>>,
    flushed: usize,
    is_cleaned_up: bool,
}

impl SimNode {
    fn new(alloc: Allocation) -> SimNode {
        let machine = AllocMachine::new(&alloc, at(0));
        let processes = alloc.job.as_ref().unwrap().task_groups[0].tasks.iter().map(|t| (t.name.clone(), Process::default())).collect();
        let mut node = SimNode {
            machine,
            alloc,
            now: 0,
            processes,
            pending: BTreeSet::new(),
            poststop_starts: BTreeSet::new(),
            reports: Vec::new(),
            flushed: 0,
            is_cleaned_up: false,
        };
        node.reports.push(node.machine.task_states());
        node.send(Input::Prepared);
        node.flushed = node.reports.len() - 1;
        node
    }

    fn spec(&self, name: &str) -> &Task {
        self.alloc.job.as_ref().unwrap().task_groups[0].task(name).unwrap()
    }
    fn names(&self) -> Vec<String> {
        self.processes.keys().cloned().collect()
    }
    fn tasks_with_hook(&self, hook: Option<(LifecycleHook, bool)>) -> Vec<String> {
        let is = |t: &Task| t.lifecycle.as_ref().map(|l| (l.hook, l.sidecar)) == hook;
        self.names().into_iter().filter(|n| is(self.spec(n))).collect()
    }
    /// Whether the task has a process or a pending start.
    fn is_live(&self, name: &str) -> bool {
        self.processes[name].running || self.pending.contains(name)
    }

    fn send(&mut self, input: Input) {
        let actions = self.machine.handle(input, at(self.now), 0);
        self.execute(actions);
    }

    fn execute(&mut self, actions: Vec<Action>) {
        if actions.contains(&Action::Report) {
            self.reports.push(self.machine.task_states());
        }
        for action in actions {
            match action {
                Action::Start(name) => {
                    self.check_start(&name);
                    assert!(self.pending.insert(name), "started twice");
                }
                Action::StartPoststop(name) => {
                    self.check_poststop_start(&name);
                    self.poststop_starts.insert(name.clone());
                    assert!(self.pending.insert(name), "started twice");
                }
                Action::Signal(name) => {
                    self.check_stop_order(&name);
                    self.processes.get_mut(&name).unwrap().signalled = true;
                }
                Action::Kill(name) => {
                    if self.processes[&name].running {
                        self.exit(&name, 137);
                    }
                }
                Action::CleanUp => {
                    assert!(!self.is_cleaned_up, "cleaned up twice");
                    assert!(self.names().iter().all(|n| !self.is_live(n)), "cleaned up while a process is live");
                    self.is_cleaned_up = true;
                }
                Action::Report | Action::WakeAt(_) => {}
            }
        }
    }

    fn check_start(&self, name: &str) {
        assert!(!self.is_cleaned_up && !self.is_live(name));
        let states = self.machine.task_states();
        let leader_dead = self.names().iter().any(|n| self.spec(n).leader && states[n].state == TaskPhase::Dead);
        let failed = self.names().iter().any(|n| self.spec(n).hook() != Some(LifecycleHook::Poststop) && states[n].failed);
        if self.spec(name).hook() == Some(LifecycleHook::Poststop) {
            panic!("a poststop task without restarts is started again");
        }
        assert!(!leader_dead && !failed, "{name} starts although the group is shutting down");
        if self.processes[name].starts > 0 {
            return;
        }
        let has_succeeded = |n: &String| !self.is_live(n) && self.processes[n].last.as_ref().is_some_and(Exit::is_success);
        if self.spec(name).lifecycle.is_none() {
            assert!(self.tasks_with_hook(PRESTART).iter().all(has_succeeded), "{name} starts before its prestart tasks succeeded");
            assert!(self.tasks_with_hook(PRESTART_SIDECAR).iter().all(|n| self.processes[n].starts > 0));
        }
        if self.spec(name).hook() == Some(LifecycleHook::Poststart) {
            assert!(self.tasks_with_hook(None).iter().all(|n| self.processes[n].starts > 0));
        }
        for wait in &self.spec(name).after {
            assert!(self.processes[&wait.task].starts > 0, "{name} did not wait");
            assert!(wait.state != AfterState::Exited || has_succeeded(&wait.task), "{name} did not wait for an exit");
        }
    }

    fn check_poststop_start(&self, name: &str) {
        assert_eq!(self.spec(name).hook(), Some(LifecycleHook::Poststop));
        assert_eq!(self.processes[name].starts, 0, "{name} must run only once");
        let others = || self.names().into_iter().filter(|n| self.spec(n).hook() != Some(LifecycleHook::Poststop));
        assert!(others().all(|n| !self.is_live(&n)), "{name} runs concurrently with other tasks");
        assert!(others().any(|n| self.processes[&n].starts > 0), "{name} runs although no other task ran");
    }

    /// Checks the stop order: the leader, then the other non-sidecar tasks, then the sidecars.
    fn check_stop_order(&self, name: &str) {
        let stage = |n: &str| if self.spec(n).leader { 0 } else { 1 + u8::from(self.spec(n).is_sidecar()) };
        assert_ne!(self.spec(name).hook(), Some(LifecycleHook::Poststop), "a poststop task is asked to stop");
        let own_stage = stage(name);
        for other in self.names().iter().filter(|n| self.spec(n).hook() != Some(LifecycleHook::Poststop)) {
            assert!(stage(other) >= own_stage || !self.is_live(other), "{name} is asked to stop before {other}");
        }
    }

    fn spawn(&mut self, name: &str) {
        if self.poststop_starts.contains(name) {
            self.flushed = self.reports.len() - 1;
        }
        let process = self.processes.get_mut(name).unwrap();
        *process = Process { running: true, signalled: false, last: None, starts: process.starts + 1 };
    }

    fn started(&mut self, name: &str) {
        if self.pending.remove(name) {
            self.spawn(name);
            self.send(Input::Started { task: name.to_owned(), at: at(self.now) });
        }
    }

    fn end_process(&mut self, name: &str, code: i32) -> Exit {
        let exit = Exit { code, at: at(self.now), ..Exit::default() };
        let process = self.processes.get_mut(name).unwrap();
        process.running = false;
        process.last = Some(exit.clone());
        exit
    }

    fn exit(&mut self, name: &str, code: i32) {
        let exit = self.end_process(name, code);
        self.send(Input::Exited { task: name.to_owned(), exit });
    }

    /// Crashes the agent: pending starts may or may not complete, processes exit unobserved, and the newest reports may be lost.
    fn crash(&mut self, bits: u64, lag: usize) {
        for (i, name) in self.names().iter().enumerate() {
            let bits = bits >> (3 * i);
            if self.pending.remove(name) && bits & 1 == 1 {
                self.spawn(name);
            }
            if self.processes[name].running && bits & 6 == 6 {
                self.end_process(name, if bits & 8 == 8 { 0 } else { 1 });
            }
        }
        self.pending.clear();
        self.poststop_starts.clear();
        // Forget which tasks were signalled. The next agent decides again, and with stale records it may not know that the group was
        // shutting down.
        self.processes.values_mut().for_each(|p| p.signalled = false);
        self.now += 1;
        let newest = (self.reports.len() - 1).saturating_sub(lag).max(self.flushed);
        // Discard the reports that were lost in the crash.
        self.reports.truncate(newest + 1);
        let saved = self.reports[newest].clone();
        let (machine, actions) = AllocMachine::recover(&self.alloc, &saved, self.recovered(), at(self.now), 0);
        self.machine = machine;
        self.reports.push(self.machine.task_states());
        self.execute(actions);
    }

    fn recovered(&self) -> BTreeMap<String, Recovered> {
        let record = |p: &Process| match &p.last {
            _ if p.running => Some(Recovered::Running),
            Some(exit) => Some(Recovered::Exited(exit.clone())),
            None => None,
        };
        self.processes.iter().filter_map(|(n, p)| Some((n.clone(), record(p)?))).collect()
    }

    /// Checks that recovering from the records reproduces the machine's state.
    fn check_replay(&self) {
        if !self.pending.is_empty() || self.is_cleaned_up {
            return;
        }
        let (replayed, actions) = AllocMachine::recover(&self.alloc, &self.machine.task_states(), self.recovered(), at(self.now), 0);
        let phases = |m: &AllocMachine| m.task_states().into_iter().map(|(n, s)| (n, (s.state, s.failed))).collect::<BTreeMap<_, _>>();
        assert_eq!(phases(&replayed), phases(&self.machine));
        assert_eq!(replayed.status().0, self.machine.status().0);
        let starts: Vec<&Action> = actions.iter().filter(|s| matches!(s, Action::Start(_) | Action::StartPoststop(_))).collect();
        assert_eq!(starts, Vec::<&Action>::new(), "recovery starts additional tasks");
        let signals: BTreeSet<&str> =
            actions.iter().filter_map(|s| if let Action::Signal(t) = s { Some(t.as_str()) } else { None }).collect();
        let is_signalled = |n: &&String| self.processes[*n].running && self.processes[*n].signalled;
        assert_eq!(
            signals,
            self.names().iter().filter(is_signalled).map(String::as_str).collect(),
            "recovery signals the same tasks again"
        );
    }

    /// Stops the allocation and executes the requested actions until it is cleaned up.
    fn finish(&mut self) {
        self.alloc.desired_status = floe_model::AllocDesiredStatus::Stop;
        self.send(Input::Stop { reason: "the test ends".to_owned() });
        for _ in 0..200 {
            if self.is_cleaned_up {
                return;
            }
            let pending: Vec<String> = self.pending.iter().cloned().collect();
            pending.iter().for_each(|n| self.started(n));
            for name in self.names() {
                let stops = self.processes[&name].signalled || self.spec(&name).hook() == Some(LifecycleHook::Poststop);
                if self.processes[&name].running && stops {
                    self.exit(&name, 0);
                }
            }
            self.now += 1;
            self.send(Input::Tick);
        }
        panic!("the allocation does not finish: {:?}", self.machine);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    #[test]
    fn lifecycle_order_holds_under_random_events(
        batch in any::<bool>(),
        shapes in proptest::collection::vec(shape(), 0..6),
        leader_index in proptest::option::of(0usize..6),
        operations in proptest::collection::vec((0u8..10, 0usize..6, any::<u64>()), 0..60),
    ) {
        let job_type = if batch { JobType::Batch } else { JobType::Service };
        let mut node = SimNode::new(group(job_type, &shapes, leader_index));
        for (kind, which, bits) in operations {
            node.now += i64::try_from(bits % 7).unwrap();
            node.send(Input::Tick);
            let names = node.names();
            let name = names[which % names.len()].clone();
            match kind {
                0..=2 => node.started(&name),
                3 if node.pending.remove(&name) => {
                    node.send(Input::StartFailed { task: name, error: "no such command".to_owned(), fatal: bits % 3 == 0 });
                }
                4 | 5 if node.processes[&name].running => node.exit(&name, 0),
                6 if node.processes[&name].running => node.exit(&name, 1),
                7 if !node.is_cleaned_up => node.crash(bits, usize::try_from((bits >> 32) % 4).unwrap()),
                8 if bits % 8 == 0 => {
                    node.alloc.desired_status = floe_model::AllocDesiredStatus::Stop;
                    node.send(Input::Stop { reason: "the job was stopped".to_owned() });
                }
                _ => {}
            }
            node.check_replay();
        }
        node.finish();
        prop_assert!(node.machine.status().0.is_terminal());
        let ran = |hook_is_stop: bool| {
            let is = |n: &&String| (node.spec(n).hook() == Some(LifecycleHook::Poststop)) == hook_is_stop;
            node.processes.keys().filter(is).map(|n| node.processes[n].starts).collect::<Vec<_>>()
        };
        let any_ran = ran(false).iter().any(|starts| *starts > 0);
        // A failed start is an attempt, but does not count as a start.
        let tried = |n: &String| node.machine.task_states()[n].events.iter().any(|e| e.event_type == event::DRIVER_FAILURE);
        for name in node.tasks_with_hook(POSTSTOP) {
            let wanted = usize::from(any_ran && !tried(&name));
            prop_assert_eq!(node.processes[&name].starts, wanted, "{}: {:?}", name, node.machine);
        }
    }
}
