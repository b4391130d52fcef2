//! Variable interpolation in services and checks, node address changes, and template reloads when a service changes.

use crate::{
    api::{id, text},
    dynamic_templates::{live_template, restarts},
    files::floe,
    job::{seconds, service, web},
    world::{HOST, eventually, world},
};
use serde_json::json;

#[test]
fn services_and_checks_are_interpolated_and_follow_the_node() {
    world(|world| {
        let agent = world.start_agent("n1");
        let check = |path| json!([{ "Type": "http", "Path": path, "Interval": seconds(1), "Timeout": seconds(5) }]);
        let job = live_template(web("shop"), "PAGE=index.html", "secrets/env", |t| t["Envvars"] = json!(true))
            .task(|t| t["Services"] = json!([{ "Name": "page", "PortLabel": "http", "Tags": ["${PAGE}"], "Checks": check("/${PAGE}") }]))
            .group(|g| {
                g["Meta"] = json!({ "page": "index.html", "port": "http" });
                g["Services"] = json!([{
                    "Name": "shop-${NOMAD_ALLOC_INDEX}",
                    "PortLabel": "${NOMAD_META_port}",
                    "Address": "${attr.unique.network.ip-address}",
                    "Tags": ["job=${NOMAD_JOB_NAME}", "${meta.rack}"],
                    "Checks": check("/${NOMAD_META_page}"),
                }]);
            });
        let alloc = agent.api().run_one(&job);
        let listed = |name: &str| {
            let all = agent.api().get(&format!("/v1/service/{name}"));
            json!([all[0]["Address"], all[0]["Tags"]])
        };
        assert_eq!(listed("shop-0"), json!([HOST, ["job=shop", "${meta.rack}"]]));
        assert_eq!(listed("page"), json!([HOST, ["index.html"]]));
        agent.api().wait_alloc(&alloc, "passes its checks", |a| a["DeploymentStatus"]["Healthy"] == true);
        floe(world, &agent, &["node", "meta", "apply", "rack=r1"]).ok();
        eventually("the tag follows the node's metadata", || (listed("shop-0")[1][1] == "r1").then_some(()));

        let (pid, moved) = (agent.task_pid(&alloc, "t"), "192.0.2.77");
        assert!(agent.terminate().success());
        let address = |verb| crate::command::run(world.program("ip", &["address", verb, "192.0.2.77/32", "dev", "lo"])).ok();
        address("add");
        agent.reconfigure(|c| c["client"]["advertise_ip"] = json!(moved));
        agent.start();
        eventually("both services have the new address", || (listed("shop-0")[0] == moved && listed("page")[0] == moved).then_some(()));
        assert_eq!(listed("page")[1], json!(["index.html"]));

        // An in-place update is healthy only if the checks still pass.
        let job = job.task(|t| t["Services"][0]["Tags"] = json!(["${NOMAD_TASK_NAME}@${NOMAD_IP_http}"]));
        assert_eq!(agent.api().run_one(&job), alloc);
        agent.api().wait_alloc(&alloc, "passes its checks again", |a| a["DeploymentStatus"]["Healthy"] == true);
        eventually("the tag is updated", || (text(&listed("page")[1][0]) == "t@192.0.2.77").then_some(()));
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
        address("del");
    });
}

#[test]
fn reload_signal_is_sent_while_a_template_restart_is_blocked() {
    world(|world| {
        let agent = world.start_agent("n1");
        let source = "backends={{ len (nomadService \"backend\") }}\n";
        // No allocation becomes healthy during the test, so `max_parallel` blocks every template restart. Signals must still be delivered.
        let update = json!({ "MaxParallel": 1, "MinHealthyTime": seconds(280) });
        let proxy = service("proxy", "trap 'cat /local/upstreams' HUP; echo ready; while :; do sleep 0.1; done");
        let proxy =
            live_template(proxy.copies(3).set(|j| j["Update"] = update), source, "local/static", |t| t["ChangeMode"] = json!("restart"));
        let proxy = live_template(proxy, source, "local/upstreams", |t| {
            t["ChangeMode"] = json!("signal");
            t["ChangeSignal"] = json!("SIGHUP");
        });
        let allocs: Vec<String> = agent.api().run(&proxy).iter().map(id).collect();
        let wait_all_print = |expected| allocs.iter().for_each(|alloc| drop(agent.api().wait_output(alloc, "t", expected)));
        wait_all_print("ready");
        let backend = web("backend").with_service("backend", &[]);
        agent.api().run(&backend);
        wait_all_print("backends=1");
        agent.api().stop(&backend);
        wait_all_print("backends=0");
        assert!(allocs.iter().all(|alloc| restarts(&agent, alloc) == 0));
    });
}
