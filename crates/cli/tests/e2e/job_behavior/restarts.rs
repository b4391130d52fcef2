//! Restarts that an operator or a template requests.

use crate::{
    api::event,
    dynamic_templates::live_template,
    files::floe,
    job::{seconds, web},
    world::{eventually, world},
};
use serde_json::json;
use std::{fs, thread};

#[test]
fn a_task_that_lists_its_own_service_stays_registered_while_a_template_restarts_it() {
    world(|world| {
        let agent = world.start_agent("n1");
        let peer = web("peer").script("trap 'echo signaled' INT; while [ ! -e /local/go ]; do sleep 0.1; done").task(|t| {
            t["KillTimeout"] = json!(seconds(30));
            t["Services"] = json!([{ "Name": "peer", "PortLabel": "http" }]);
        });
        let peer = live_template(peer, "{{ len (nomadService \"peer\") }}", "local/peers", |t| {
            t["ChangeMode"] = json!("restart");
            t["Wait"] = json!({ "Min": seconds(3), "Max": seconds(3) });
        });
        let alloc = agent.api().run_one(&peer);
        agent.api().wait_output(&alloc, "t", "signaled");
        agent.api().wait_alloc(&alloc, "reports the restart", |a| a.to_string().contains("Restart Signaled"));
        assert_eq!(agent.api().get("/v1/service/peer")[0]["AllocID"], alloc.as_str());
        fs::write(agent.data().join(format!("alloc/{alloc}/t/local/go")), "").unwrap();
    });
}

#[test]
fn restart_deregisters_services_applies_shutdown_delay_and_waits_for_exit() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "trap 'echo signaled $(date +%s%N); until [ -e /local/go ]; do sleep 0.1; done; exit 0' INT
                      echo ready; while :; do sleep 0.1; done";
        let job = web("slow").script(script).with_service("of-group", &[]).group(|g| g["ShutdownDelay"] = json!(seconds(1))).task(|t| {
            t["ShutdownDelay"] = json!(seconds(1));
            t["KillTimeout"] = json!(seconds(30));
            t["Services"] = json!([{ "Name": "of-task", "PortLabel": "http" }]);
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "ready");
        let listed = || ["of-group", "of-task"].map(|name| agent.api().get(&format!("/v1/service/{name}"))[0].is_object());
        assert_eq!(listed(), [true; 2]);
        thread::scope(|scope| {
            let request = scope.spawn(|| floe(world, &agent, &["alloc", "restart", &alloc]).ok());
            let output = agent.api().wait_output(&alloc, "t", "signaled");
            let signaled: u64 = output.split_whitespace().last().unwrap().parse().unwrap();
            assert_eq!(listed(), [false; 2]);
            let requested = event(&agent.api().alloc(&alloc), "t", "Restart Signaled")["Time"].as_u64().unwrap();
            assert!(signaled - requested >= seconds(2), "signaled after {} ns", signaled - requested);
            assert!(!request.is_finished(), "the request returned before the task exited");
            fs::write(agent.data().join(format!("alloc/{alloc}/t/local/go")), "").unwrap();
        });
        eventually("both services are back", || (listed() == [true; 2]).then_some(()));
    });
}
