//! A Compose service without a restart policy.

use super::*;

fn started() -> (Allocation, Sim) {
    let config = [("compose".to_owned(), floe_model::Value::from_iter([("may_exit", true)]))].into();
    let alloc = alloc(JobType::Service, vec![Task { driver: "docker".to_owned(), config, ..task("t", None, 0) }]);
    let mut sim = Sim::new(&alloc);
    sim.prepared();
    sim.started("t");
    (alloc, sim)
}

#[test]
fn success_is_final_through_a_backup_and_a_reboot() {
    let (alloc, mut sim) = started();
    assert_eq!(sim.exited("t", 0), "");
    assert_eq!(sim.send(Input::Pause("backup".to_owned())) + &sim.send(Input::Updated(Box::new(alloc.clone()))), "");
    sim.machine = AllocMachine::recover(&alloc, &sim.machine.task_states(), BTreeMap::new(), at(0), 0).0;
    assert_eq!((sim.advance(60).as_str(), sim.status(), sim.machine.is_healthy()), ("", AllocClientStatus::Running, true));
    assert_eq!((sim.stop().as_str(), sim.status()), ("clean up", AllocClientStatus::Complete));
}

#[test]
fn a_crash_is_final_but_a_shutdown_is_not() {
    let (alloc, mut sim) = started();
    let saved = sim.machine.task_states();
    assert_eq!((sim.exited("t", 143).as_str(), sim.status()), ("clean up", AllocClientStatus::Failed));
    for found in [Recovered::Exited(Exit { code: 143, at: at(0), ..Exit::default() }), Recovered::Lost("reboot".to_owned())] {
        sim.machine = AllocMachine::recover(&alloc, &saved, [("t".to_owned(), found)].into(), at(0), 0).0;
        assert_eq!(sim.advance(1), "start t");
        sim.send(Input::StartFailed { task: "t".to_owned(), error: "no disk yet".to_owned(), fatal: false });
        assert_eq!(sim.advance(10), "start t");
    }
}
