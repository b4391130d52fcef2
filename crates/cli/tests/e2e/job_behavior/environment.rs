//! Compares the task environment with the one that Nomad 2.0 produced for `environment.hcl` on a node with the same address.
//!
//! `environment.txt` lists the variables of host mode and, after an empty line, those that bridge mode adds. It omits the agent's own
//! variables, which Nomad forwards and floe does not. It also omits `NOMAD_CPU_CORES`, which Nomad sets to a space when no core is
//! reserved.

use crate::{
    api::{id, text},
    files::floe,
    job::batch,
    world::world,
};
use serde_json::json;
use std::collections::BTreeSet;

#[test]
fn task_gets_user_variables_and_interpolated_dns_servers() {
    world(|world| {
        let agent = world.start_agent("n1");
        let user = |name| batch(name, "echo $USER $LOGNAME $HOME");
        let dns = json!({ "Servers": ["${attr.unique.network.ip-address}"] });
        for (job, expected) in [
            (user("raw").driver("raw_exec"), "root root /root\n"),
            (user("exec").task(|t| t["Env"] = json!({ "HOME": "/local" })), "nobody nobody /local\n"),
            (
                batch("dns", "head -n1 /etc/resolv.conf").network("bridge").group(|g| g["Networks"][0]["DNS"] = dns),
                "nameserver 192.0.2.1\n",
            ),
        ] {
            let alloc = agent.api().run_one(&job);
            assert_eq!(agent.api().wait_output(&alloc, "t", "\n"), expected);
        }
    });
}

#[test]
fn a_task_has_every_variable_that_nomad_sets() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (common, bridged) = include_str!("environment.txt").split_once("\n\n").unwrap();
        let file = world.file("env.hcl", include_str!("environment.hcl"));
        for (version, mode, added) in [(0, "mode=host", ""), (1, "mode=bridge", bridged)] {
            floe(world, &agent, &["job", "run", "-var", mode, file.to_str().unwrap()]).ok();
            let allocs = agent.api().get("/v1/job/env/allocations");
            let alloc = id(allocs.as_array().unwrap().iter().find(|a| a["JobVersion"] == version).unwrap());
            let full = agent.api().wait_status(&alloc, "complete");
            let expected = format!("{common}\n{added}")
                .replace("<id>", &alloc)
                .replace("<short id>", &alloc[..8])
                .replace("<data>", agent.data().to_str().unwrap())
                .replace("<cgroup>", &format!("{}.n1.slice", world.tag()))
                .replace("<address>", text(&full["NetworkStatus"]["Address"]));
            let output = agent.api().logs(&alloc, "t", "stdout");
            let actual: BTreeSet<&str> = output.lines().collect();
            let missing: Vec<&str> = expected.lines().filter(|line| !actual.contains(line)).collect();
            assert!(missing.is_empty(), "{mode}: missing {missing:#?} in {actual:#?}");
        }
    });
}
