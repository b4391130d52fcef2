//! `floe import`, with a second floe agent as the source.

use crate::{files::floe, job::service, world::world};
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
