//! The event stream and its consumers, and `floe status` lookups by ID prefix.

use crate::{
    cluster::{three_servers, write_retrying},
    command::Running,
    files::floe,
    job::service,
    world::world,
};

#[test]
fn every_server_streams_the_same_events() {
    world(|world| {
        let servers = three_servers(world);
        ["a", "b"].iter().for_each(|job| write_retrying(&servers[0], job));
        let index = servers[0].api().get("/v1/job/b")["CreateIndex"].to_string();
        let arguments = ["events", "-json", "-count", "2", "-topic", "Job", "-topic", "Evaluation", "-index", &index];
        let outputs: Vec<_> = servers.iter().map(|server| floe(world, server, &arguments).ok()).collect();
        assert!(
            outputs.iter().all(|output| *output == outputs[0] && output.contains(r#""Type":"JobRegistered","Key":"b""#)),
            "{outputs:?}"
        );
    });
}

#[test]
fn event_stream_survives_a_restart_and_status_accepts_any_id() {
    world(|world| {
        let agent = world.start_agent("n1");
        let follower = Running::start(world.command(&["events", "-index", "0", "-address", &format!("http://{}", agent.http())]));
        let job = service("web", "exec sleep 1000");
        let alloc = agent.api().run_one(&job);
        follower.wait_for(&alloc);
        let row = agent.api().alloc(&alloc);
        for id in ["ID", "NodeID", "EvalID", "DeploymentID"].map(|field| row[field].as_str().unwrap()) {
            assert_eq!(floe(world, &agent, &["status", "-json", &id[..7]]).json()["ID"], id);
        }
        assert!(floe(world, &agent, &["status", "we"]).ok().contains(&alloc[..8]));
        floe(world, &agent, &["status", "unknown"]).fails(1, &["unknown"]);
        agent.terminate();
        agent.start();
        agent.api().stop(&job);
        follower.wait_for("JobDeregistered");
        assert_eq!(follower.stdout().matches("JobRegistered").count(), 1);
    });
}

#[test]
fn a_client_agent_forwards_the_stream_without_acl_events() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c").client_of(&server).start();
        let token = server.api().put("/v1/acl/token", &serde_json::json!({"Type": "management"}));
        write_retrying(&server, "a");
        let (secret, index) = (token["SecretID"].as_str().unwrap(), token["CreateIndex"].to_string());
        let first = |agent, topic| floe(world, agent, &["events", "-token", secret, "-index", &index, "-count", "1", "-topic", topic]);
        assert!(first(&server, "*").ok().contains("ACLToken") && !first(&client, "*").ok().contains("ACLToken"));
        first(&client, "Variable").fails(1, &["a server agent"]);
    });
}

mod slow {
    use super::super::programs::{isolated, serve};
    use crate::{http::Request, job::web, world::eventually};
    use serde_json::json;

    #[test]
    fn traefik_in_watch_mode_follows_services() {
        isolated(|world| {
            let agent = world.start_agent("n1");
            let api = agent.api();
            api.put("/v1/acl/policy/traefik", &json!({"Rules": "namespace \"default\" { capabilities = [\"read-job\"] }"}));
            let token = api.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["traefik"]}));
            let line = format!(
                "traefik --global.checkNewVersion=false --entrypoints.web.address=127.0.0.1:8000 --providers.nomad.watch=true \
                 --providers.nomad.refreshInterval=1h --providers.nomad.endpoint.address=http://{} --providers.nomad.endpoint.token={}",
                agent.http(),
                token["SecretID"],
            );
            let _traefik = serve(world, 8000, &line);
            let wait_status = |status| {
                let send = || Request::get("/").send(([127, 0, 0, 1], 8000).into()).ok();
                eventually(&format!("Traefik returns {status}"), || send().filter(|response| response.status() == status));
            };
            wait_status(404);
            let job = web("web").with_service("www", &["traefik.http.routers.www.rule=PathPrefix(`/`)"]);
            api.run_one(&job);
            wait_status(200);
            api.stop(&job);
            wait_status(404);
        });
    }
}
