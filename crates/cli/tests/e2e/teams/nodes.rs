//! The servers, not the clients, control node names and which clients are ingress nodes.

use super::job_file;
use crate::{
    job::web,
    world::{eventually, world},
};
use serde_json::json;

#[test]
fn client_cannot_make_itself_an_ingress_node_or_rename_itself() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let ingress = json!({ "directory": world.dir().join("caddy") });
        let client = world.agent("n1").client_of(&server).set(|c| c["client"]["ingress"] = ingress).start();
        let job = web("shop").with_service("shop", &[]).group(|g| g["Services"][0]["Hostnames"] = json!(["shop.example.com"]));
        let plan = || {
            let outcome = world.floe(&["job", "plan", &job_file(world, &job)]);
            outcome.stdout + &outcome.stderr
        };
        let doctor = || world.floe(&["doctor"]).stdout;
        let refusal = "node \"n1\" is not allowed to be an ingress node";
        assert!(plan().contains(refusal) && doctor().contains(refusal), "{}{}", plan(), doctor());
        eventually("node status reports the refusal", || world.floe(&["node", "status", "n1"]).ok().contains(refusal).then_some(()));

        let allow = |name: &str| {
            server.reconfigure(|c| c["server"]["ingress_nodes"] = json!([name]));
            assert!(world.floe(&["config", "reload"]).ok().contains("server.ingress_nodes changed"));
        };
        allow("edge");
        client.terminate();
        client.reconfigure(|c| c["name"] = json!("edge"));
        client.start();
        assert_eq!(server.api().get("/v1/nodes")[0]["Name"], "n1");
        assert!(doctor().contains("node n1 is configured as \"edge\"") && plan().contains(refusal), "{}", doctor());
        allow("n1");
        assert!(!plan().contains("ingress node"), "{}", plan());
    });
}
