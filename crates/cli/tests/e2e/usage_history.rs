//! The usage history, through `floe top` and the API.

use crate::{
    api::text,
    http::Request,
    job::{batch, service},
    world::{eventually, world},
};
use serde_json::{Value, json};

const MIB: u64 = 1 << 20;
const ALL: &str = "/v1/history?since=1h&namespace=*";

fn total(history: &Value, job: &str) -> Option<Value> {
    Some(history["Series"].as_array()?.iter().find(|series| series["Key"]["JobID"] == job)?["Total"].clone())
}

#[test]
fn a_kill_and_a_short_run_outlive_their_jobs_and_their_agent() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let (node, api) = (world.agent("n1").client_of(&server).start(), server.api());
        api.put("/v1/namespace/team", &json!({ "Name": "team" }));
        let hog = "[ -e /local/ran ] && exec sleep 999; touch /local/ran; exec dd if=/dev/zero of=/dev/null bs=200M count=1";
        api.submit(&service("hog", hog).restarts(1, 10));
        api.submit(&batch("short", "dd if=/dev/zero of=/dev/null bs=20M count=1").set(|j| j["Namespace"] = json!("team")));
        let (hog, short) = eventually("both are recorded", || {
            let history = api.get(ALL);
            total(&history, "hog").filter(|hog| hog["Restarts"] == 1).zip(total(&history, "short"))
        });
        assert_eq!((&hog["OOMKills"], &hog["MemoryPeak"]), (&json!(1), &json!(32 * MIB)), "{hog}");
        assert!((19 * MIB..26 * MIB).contains(&short["MemoryPeak"].as_u64().unwrap()), "{short}");
        let top = |arguments: &[&str]| crate::files::floe(world, &server, &[&["top"], arguments].concat());
        let now = top(&[]).ok();
        assert!(["short@team", "/ 32 / 32", "needs a day", "n1"].iter().all(|part| now.contains(part)), "{now}");

        api.put("/v1/acl/policy/team", &json!({ "Name": "team", "Rules": "namespace \"team\" { capabilities = [\"read-job\"] }" }));
        let token = api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["team"] }));
        let as_team = |path: &str| api.send(Request::get(path).header("X-Nomad-Token", text(&token["SecretID"])));
        let visible: Value = serde_json::from_str(&as_team(ALL).text()).unwrap();
        assert_eq!(visible["Series"].as_array().unwrap().iter().map(|series| &series["Key"]["JobID"]).collect::<Vec<_>>(), ["short"]);
        for path in ["/v1/history?job=hog", "/v1/ingress/requests?namespace=team&job=short"] {
            assert_eq!(as_team(path).status(), 403, "{path}");
        }
        for query in ["since=x", "since=-1h", "until=1h", "since=1h&until=2h", "kind=gpu", "job=a&namespace=*"] {
            assert_eq!(api.send(Request::get(&format!("/v1/history?{query}"))).status(), 400, "{query}");
        }

        api.delete("/v1/job/hog?purge=true");
        node.terminate();
        let away = api.get(ALL);
        assert!(
            total(&away, "hog").is_none() && away["Gaps"][0]["NodeName"] == "n1" && text(&away["Warnings"][0]).contains("n1"),
            "{away}"
        );
        node.start();
        assert_eq!(eventually("the node responds", || total(&api.get(ALL), "hog"))["OOMKills"], 1);
        assert!(top(&["-since", "14d", "hog"]).ok().contains("/ 32 / 32"));
        top(&["typo"]).fails(1, &["typo"]);
        let points = api.get("/v1/history?since=1h&kind=node&points=true");
        let before = api.get(&format!("{ALL}&until={}", text(&points["Series"][0]["Points"][0]["Time"])));
        assert_eq!(before["Series"], json!([]), "until excludes the interval that it starts");

        node.terminate();
        std::fs::write(node.data().join("client/history.redb"), [7; 9_000]).unwrap();
        node.start();
        api.run_one(&service("after", "exec sleep 999"));
        eventually("the damage is named", || top(&[]).stderr.contains("was damaged").then_some(()));
    });
}
