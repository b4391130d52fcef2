//! Restarts that an operator requests.

use crate::{
    api::event,
    files::floe,
    job::{seconds, web},
    world::{eventually, world},
};
use serde_json::json;
use std::{fs, thread};

#[test]
fn a_restart_deregisters_then_delays_and_returns_after_the_exit() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "trap 'echo signaled $(date +%s%N); until [ -e /local/go ]; do sleep 0.1; done; exit 0' INT
                      echo ready; while :; do sleep 0.1; done";
        let job = web("slow").script(script).announced("of-group", &[]).group(|g| g["ShutdownDelay"] = json!(seconds(1))).task(|t| {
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
