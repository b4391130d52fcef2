//! `floe import`, with a second floe agent as the source.

use crate::{files::floe, job::service, keyring::kek, world::world};
use serde_json::json;

#[test]
fn objects_are_copied_without_starting_jobs_or_replacing_anything() {
    world(|world| {
        let (old, new) = (world.agent("old").server_only().start(), world.agent("new").server_only().start());
        old.api().put("/v1/namespace/apps", &json!({"Description": "Team apps"}));
        old.api().put("/v1/node/pool/edge", &json!({"Description": "theirs"}));
        new.api().put("/v1/node/pool/edge", &json!({"Description": "ours"}));
        let mut job = service("web", "exec sleep 600").json().clone();
        job["Namespace"] = json!("apps");
        old.api().put("/v1/jobs", &json!({"Job": job}));
        let from = format!("http://{}", old.http());
        let import = |flags: &[&str]| floe(world, &new, &[&["import", "-from", &from], flags].concat()).ok();

        assert!(import(&["-dry-run"]).contains("job \"web\" in namespace \"apps\": would be copied, stopped"));
        assert_eq!(new.api().try_get("/v1/namespace/apps"), None);
        import(&[]);
        assert_eq!(new.api().get("/v1/namespace/apps")["Description"], "Team apps");
        assert_eq!(new.api().get("/v1/node/pool/edge")["Description"], "ours");
        assert_eq!(new.api().get("/v1/job/web?namespace=apps")["Stop"], true);
        import(&["-overwrite", "-start"]);
        assert_eq!(new.api().get("/v1/node/pool/edge")["Description"], "theirs");
        assert_eq!(new.api().get("/v1/job/web?namespace=apps")["Stop"], false);
        floe(world, &old, &["import", "-from", &from]).fails(1, &["the same agent"]);
    });
}

#[test]
fn jobs_are_checked_against_what_the_import_adds() {
    world(|world| {
        let keyring = json!({"file": {"path": kek(world, "a.kek")}});
        let [old, new] = ["old", "new"].map(|name| world.agent(name).server_only().set(|c| c["keyring"] = keyring.clone()).start());
        let caller = json!({"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 5432}]}});
        for (name, port, sidecar) in [("db", "5432", json!({})), ("front", "", caller), ("unused", "80", json!({}))] {
            let mut job = service(name, "exec sleep 600").json().clone();
            let group = &mut job["TaskGroups"][0];
            group["Networks"] = json!([{"Mode": "bridge"}]);
            group["Services"] = json!([{"Name": name, "PortLabel": port, "Connect": {"SidecarService": sidecar}}]);
            group["Tasks"][0]["Secrets"] = json!([{"Name": "app", "Path": "nomad/jobs"}]);
            group["Tasks"][0]["Env"] = json!({"KEY": "${secret.app.KEY}"});
            old.api().put("/v1/jobs", &json!({"Job": job}));
        }
        let from = format!("http://{}", old.http());
        let import = |flags: &[&str], code: i32| {
            let outcome = floe(world, &new, &[&["import", "-from", &from], flags].concat());
            assert_eq!(outcome.code, Some(code), "{flags:?}: {outcome:#?}");
            ["does not exist", "has no key", "as an upstream yet"].map(|text| outcome.stdout.matches(text).count())
        };
        assert_eq!(import(&["-dry-run", "-start"], 0), [3, 0, 1]);

        old.api().put("/v1/var/nomad/jobs", &json!({"Items": {"OTHER": "1"}}));
        assert_eq!(import(&["-dry-run"], 0), [0, 3, 1]);
        assert_eq!(import(&["-dry-run", "-start"], 2), [0, 3, 0]);
        assert_eq!(import(&["-start"], 2), [0, 3, 0]);

        // floe now has the variable without the key, and keeps it unless told otherwise.
        old.api().put("/v1/var/nomad/jobs", &json!({"Items": {"KEY": "1"}}));
        assert_eq!(import(&["-dry-run", "-start"], 2), [0, 3, 0]);
        assert_eq!(import(&["-dry-run", "-start", "-overwrite"], 0), [0, 0, 1]);
        assert_eq!(import(&["-overwrite"], 0), [0, 0, 1]);
        let started = floe(world, &new, &["job", "start", "-detach", "db"]);
        assert!(started.code == Some(0) && !started.stderr.contains("as an upstream yet"), "{started:#?}");
    });
}
