//! Changes to the host firewall while an agent is running.

use super::{job_run, responds, shell};
use crate::{
    job::web,
    world::{HOST, eventually, world},
};
use std::time::{Duration, Instant};

#[test]
fn port_mappings_survive_a_flush_and_a_drop_policy_is_reported() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").static_port("fixed", 8401, 8080);
        let alloc = agent.api().run_one(&job);
        let pid = agent.task_pid(&alloc, "t");
        let wait_for_port = || eventually("the port responds", || responds(world, HOST, 8401).then_some(()));
        wait_for_port();

        shell(world, "nft flush ruleset");
        let flushed = Instant::now();
        wait_for_port();
        assert!(flushed.elapsed() < Duration::from_secs(5), "{:?}", flushed.elapsed());

        let problem =
            || world.floe(&["node", "status", "-self"]).ok().lines().find(|line| line.contains("drops forwarded")).map(str::to_owned);
        assert_eq!(problem(), None);
        shell(world, "iptables-nft -P FORWARD DROP");
        let advice = eventually("node status reports the firewall", problem);
        assert!(!responds(world, HOST, 8401));
        let outcome = job_run(world, &job);
        assert!(outcome.stderr.contains("bridge networking does not work on node \"n1\": chain FORWARD"), "{outcome:?}");

        advice.split('`').skip(1).step_by(2).for_each(|command| shell(world, command));
        wait_for_port();
        eventually("the firewall warning clears", || problem().is_none().then_some(()));
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
        shell(world, "nft delete table ip filter");
    });
}
