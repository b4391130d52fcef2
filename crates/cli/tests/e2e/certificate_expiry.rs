//! Agent certificates of machines that were off for days.

use crate::{
    agent::Agent,
    http::Request,
    world::{eventually, world},
};
use floe_model::{Nanos, Timestamp};
use floe_pki::{Ca, ClusterId, Keypair, Role};
use serde_json::{Value, json};
use std::fs;

fn days(count: i64) -> Nanos {
    Nanos::from_hours(24 * count)
}

fn days_ago(count: i64) -> Timestamp {
    Timestamp(i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap() - days(count).0)
}

/// Stops an agent, and gives it a certificate that `ca` issued `age_days` ago.
fn reissue(agent: &Agent, ca: &Ca, age_days: i64) {
    assert!(agent.terminate().success());
    let path = agent.data().join("identity");
    let mut record: Value = rmp_serde::from_slice(&fs::read(&path).unwrap()).unwrap();
    let key = Keypair::from_pkcs8(&serde_json::from_value::<Vec<u8>>(record["key"].clone()).unwrap()).unwrap();
    let request = floe_pki::Request::verify(&key.request(&agent.name().parse().unwrap())).unwrap();
    let role = if agent.is_server() { Role::Server } else { Role::Client };
    record["certificate"] = json!(ca.issue(&request, role, days_ago(age_days), days(30)).unwrap().to_vec());
    record["authorities"] = json!([ca.certificate().to_vec()]);
    if agent.is_server() {
        record["authority_key"] = json!(ca.key());
    }
    fs::write(path, rmp_serde::to_vec_named(&record).unwrap()).unwrap();
}

fn wait_renewed(agent: &Agent) {
    eventually("the certificate is of today", || {
        let issued = floe_agent::certificate_validity(agent.data()).unwrap()?.not_before;
        (days_ago(1) < issued && issued < days_ago(0)).then_some(())
    });
}

#[test]
fn certificates_are_renewed_daily_and_an_expired_one_is_explained_on_both_sides() {
    world(|world| {
        let ca = Ca::create(ClusterId::generate(), days_ago(100), days(1000)).unwrap();
        let server = world.agent("s").server_only().set(|c| {
            c["notifications"] = json!({ "delay": "1s" });
            (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("1s"), json!("3s"));
        });
        let server = server.start();
        // As if the server's clock had been ahead.
        reissue(&server, &ca, -2);
        server.start();
        wait_renewed(&server);
        let client = world.agent("c").client_of(&server).start();
        reissue(&client, &ca, 2);
        client.start();
        wait_renewed(&client);

        reissue(&client, &ca, 31);
        client.launch();
        let explains = |text: String| (text.contains("certificate expired at") && text.contains("floe operator reset")).then_some(());
        eventually("the client logs why", || explains(client.log()));
        eventually("the client's health has why", || {
            explains(client.api().try_send(&Request::new("GET", "/v1/agent/health")).ok()?.text())
        });
        eventually("a problem has why", || explains(server.api().get("/v1/problems").to_string()));
        client.kill();

        let forgotten = world.agent("forgotten").client_of(&server).start();
        reissue(&forgotten, &ca, 31);
        eventually("the nodes are garbage-collected", || {
            server.api().put("/v1/system/gc", &json!({}));
            (server.api().get("/v1/nodes") == json!([])).then_some(())
        });
        forgotten.launch();
        server.api().wait("a problem opens", "/v1/problems", |open| open.to_string().contains("forgotten is locked out").then_some(()));
        forgotten.kill();
    });
}
