//! What each fault costs the writers of a replicated database. With `--nocapture`, each prints a row of the table in SPECIFICATION.md.
//! The times are never asserted.

use super::shop::{Shop, now, on_machines};
use crate::{api::text, cluster::leader, world::eventually};
use std::{thread, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerCut,
    Partition,
    /// The machine is cut off for this many seconds.
    Blip(u64),
    /// The machine sends, but receives nothing from the others.
    OneWay,
    /// The power fails again a few seconds after it has returned.
    TwoPowerCuts,
    /// All three machines lose power.
    Blackout,
    /// Patroni stops while its PostgreSQL runs.
    FrozenPatroni,
    HungDisk,
    /// A drain and a reboot, as `cluster apply` does them.
    Reboot,
    AgentRestart,
    /// The agents of the two other machines stop.
    QuorumLoss,
    /// The cluster's state goes back to before all other faults.
    SnapshotRestore,
    Switchover,
}

/// Longer than Patroni's lease.
const OUTAGE: Duration = Duration::from_secs(30);

/// Runs an operator's command. An election may be under way, or a standby may have just missed a check. Neither refusal changes anything.
pub(super) fn operate(shop: &Shop<'_>, machine: usize, line: &str) {
    let is_temporary = |error: &str| ["no cluster leader", "a standby is behind"].iter().any(|reason| error.contains(reason));
    eventually(line, || Some(shop.sh_on(machine, line)).filter(|outcome| !is_temporary(&outcome.stderr))).ok();
}

/// Causes the fault, and ends it once the other machines write again and `at_least` has passed.
fn cause(shop: &Shop<'_>, fault: Fault, victim: usize, at_least: Duration) {
    let (machines, others) = (&shop.machines, [(victim + 1) % 3, (victim + 2) % 3]);
    let (machine, name) = (&machines.all[victim], machines.all[victim].agent.name());
    let last = || {
        thread::sleep(at_least);
        shop.await_writes(&others);
    };
    match fault {
        Fault::PowerCut => {
            machines.power_off(victim, &[]);
            last();
            eventually("exec reaches the living primary", || {
                let outcome = shop.sh_on(others[0], "floe exec -job db psql -U shop -Atc 'SELECT pg_is_in_recovery()' </dev/null");
                (outcome.stdout == "f\n").then_some(())
            });
            machines.boot(victim);
        }
        Fault::Partition => {
            machines.isolate(Some(victim));
            last();
            machines.isolate(None);
        }
        Fault::Blip(seconds) => {
            machines.isolate(Some(victim));
            thread::sleep(Duration::from_secs(seconds));
            machines.isolate(None);
            last();
        }
        Fault::OneWay => {
            machine.host.drop_all_from(&others.map(|other| machines.all[other].host));
            last();
            machines.isolate(None);
        }
        Fault::TwoPowerCuts => {
            machines.power_off(victim, &[]);
            machines.boot(victim);
            thread::sleep(at_least.min(Duration::from_secs(8)));
            cause(shop, Fault::PowerCut, victim, Duration::ZERO);
        }
        Fault::Blackout => {
            (0..3).for_each(|index| machines.power_off(index, &[]));
            thread::scope(|scope| (0..3).for_each(|index| drop(scope.spawn(move || machines.boot(index)))));
        }
        Fault::FrozenPatroni => {
            // The task's first process is its init.
            let init = machine.agent.task_pid(&shop.member_on(victim), "db");
            shop.sh(&format!("pkill -STOP -P {init} -x patroni")).ok();
            thread::sleep(OUTAGE);
            last();
            shop.sh(&format!("pkill -CONT -P {init} -x patroni")).ok();
        }
        Fault::HungDisk => {
            machine.disk.as_ref().unwrap().hang();
            last();
            machine.disk.as_ref().unwrap().recover();
        }
        Fault::Reboot => {
            operate(shop, others[0], &format!("floe node drain -enable -yes -deadline 2m {name}"));
            assert!(machine.agent.terminate().success());
            machines.power_off(victim, &[]);
            last();
            machines.boot(victim);
            eventually("the node is eligible", || {
                shop.sh_on(others[0], &format!("floe node eligibility -enable {name}")).code.filter(|code| *code == 0)
            });
        }
        Fault::AgentRestart => {
            assert!(machine.agent.terminate().success());
            last();
            machine.agent.start();
        }
        Fault::QuorumLoss => {
            others.iter().for_each(|other| machines.all[*other].agent.kill());
            last();
            others.iter().for_each(|other| machines.all[*other].agent.launch());
            others.iter().for_each(|other| machines.all[*other].agent.wait_ready());
        }
        Fault::SnapshotRestore => {
            operate(shop, 0, "floe operator snapshot restore first.snap");
            last();
        }
        Fault::Switchover => operate(shop, 0, "floe failover switchover db"),
    }
}

pub(super) fn make_leader(shop: &Shop<'_>, index: usize) {
    let agents = Vec::from_iter(shop.machines.all.iter().map(|machine| machine.agent.clone()));
    eventually("the machine leads", || {
        let id = agents[index].api().try_get("/v1/agent/self")?["stats"]["client"]["node_id"].clone();
        let leads = leader(&agents, &agents[index]).name() == agents[index].name();
        if !leads {
            shop.sh(&format!("floe operator raft transfer-leadership -peer-id {}", text(&id)));
        }
        leads.then_some(())
    });
}

/// Causes a fault on the machine at `offset` from the primary's, and checks the rows.
fn measure(shop: &Shop<'_>, fault: Fault, offset: usize, leads: bool, at_least: Duration) {
    let victim = (shop.settle() + offset) % 3;
    make_leader(shop, if leads { victim } else { (victim + 1) % 3 });
    let started = now();
    cause(shop, fault, victim, at_least);
    shop.settle();
    let pause = shop.longest_pause(&[(victim + 1) % 3, (victim + 2) % 3], started);
    let role = if offset == 0 { "primary" } else { "standby" };
    eprintln!("| {fault:?} | {role}{} | {pause:.1} s | 0 of {} |", if leads { ", leader" } else { "" }, shop.verify());
}

#[test]
fn the_loss_of_the_primary_loses_no_row() {
    on_machines(&[0, 1, 2], |shop| {
        shop.open();
        for (fault, leads) in [(Fault::PowerCut, false), (Fault::PowerCut, true), (Fault::Partition, true), (Fault::HungDisk, true)] {
            measure(shop, fault, 0, leads, Duration::from_secs(2));
        }
    });
}

#[test]
fn a_short_loss_of_the_link_causes_no_failover_and_a_longer_one_loses_no_row() {
    on_machines(&[], |shop| {
        shop.open();
        let timeline = shop.timeline();
        for leads in [false, true] {
            measure(shop, Fault::Blip(3), 0, leads, Duration::from_secs(8));
        }
        assert_eq!(shop.timeline(), timeline);
        // The link returns during the vote, or the election.
        for seconds in 5..=8 {
            measure(shop, Fault::Blip(seconds), 0, false, Duration::from_secs(5));
        }
    });
}

#[test]
fn rare_faults_lose_no_row() {
    on_machines(&[], |shop| {
        shop.open();
        for fault in [Fault::OneWay, Fault::TwoPowerCuts, Fault::FrozenPatroni, Fault::Blackout] {
            measure(shop, fault, 0, false, Duration::from_secs(4));
        }
    });
}

#[test]
fn planned_work_and_the_loss_of_floe_lose_no_row() {
    on_machines(&[], |shop| {
        shop.open();
        operate(shop, 0, "floe operator snapshot save first.snap");
        for (fault, offset, at_least) in [
            (Fault::Switchover, 0, Duration::ZERO),
            // The first one leaves its key behind.
            (Fault::Switchover, 0, Duration::ZERO),
            (Fault::Reboot, 1, Duration::ZERO),
            (Fault::Reboot, 0, Duration::ZERO),
            (Fault::AgentRestart, 0, OUTAGE),
            (Fault::QuorumLoss, 0, OUTAGE),
            (Fault::SnapshotRestore, 0, OUTAGE),
        ] {
            measure(shop, fault, offset, true, at_least);
        }
        let started = now();
        let command = r#"args = [ "/start" "start_postgres" "postgres" "-c" "max_connections=150" ];"#;
        let output = shop.sh(&format!("sed -i 's|volume_driver|{command} &|' jobs.nix; floe deploy 2>&1")).ok();
        assert!(!output.contains("critical"), "{output}");
        shop.settle();
        assert_eq!(
            shop.sh("floe exec -job db psql -U shop -Atc \"SELECT pg_is_in_recovery(), current_setting('max_connections')\"").ok(),
            "f|150\n"
        );
        eprintln!("| Update | all | {:.1} s | 0 of {} |", shop.longest_pause(&[0, 1, 2], started), shop.verify());
        eventually("no problem is open", || {
            shop.sh("floe problems -json || true")
                .json()
                .as_array()
                .filter(|open| open.iter().all(|problem| problem["Namespace"] != "shop"))
                .map(drop)
        });
    });
}

/// `FLOE_FAULT_SEED` chooses another batch.
#[test]
fn random_faults_lose_no_row() {
    use Fault::{AgentRestart, Blackout, Blip, FrozenPatroni, HungDisk, OneWay, Partition, PowerCut, QuorumLoss, Reboot};
    use Fault::{SnapshotRestore, Switchover, TwoPowerCuts};
    const KINDS: [Fault; 15] = [
        PowerCut,
        PowerCut,
        Partition,
        Blip(6),
        Blip(7),
        OneWay,
        TwoPowerCuts,
        Blackout,
        FrozenPatroni,
        HungDisk,
        Reboot,
        AgentRestart,
        QuorumLoss,
        SnapshotRestore,
        Switchover,
    ];
    let seed: u64 = std::env::var("FLOE_FAULT_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut draws = (1..).map(move |draw| crate::histories::mix(seed, draw));
    let mut below = move |limit: usize| usize::try_from(draws.next().unwrap()).unwrap() % limit;
    on_machines(&[0, 1, 2], move |shop| {
        shop.open();
        operate(shop, 0, "floe operator snapshot save first.snap");
        for _ in 0..10 {
            let (fault, offset) = (KINDS[below(KINDS.len())], [0, 0, 1, 2][below(4)]);
            measure(shop, fault, offset, below(2) == 0, Duration::from_secs(below(25) as u64));
        }
    });
}
