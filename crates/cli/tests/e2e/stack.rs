//! Runs `examples/stack` with real PostgreSQL, Python and Caddy, through updates and outages.

pub(crate) mod slow;

use crate::world::world;
use serde_json::json;

#[test]
fn up_refuses_a_bad_directory_before_it_starts_anything() {
    world(|world| {
        let readme = world.file("project/README.md", "");
        let directory = readme.parent().unwrap().to_str().unwrap();
        world.floe(&["up", directory]).fails(1, &["no job files"]);
        let job = json!({ "Job": crate::job::web("web").json() }).to_string();
        world.file("project/a.json", &job);
        world.floe(&["up", directory, "-var", "typo=1"]).fails(1, &["NOMAD_VAR_"]);
        world.file("project/b.json", &job);
        world.floe(&["up", directory]).fails(1, &["b.json", "more than once"]);
        world.file("project/A.NV.JSON", r#"{"Items": {"a": "b"}}"#);
        world.floe(&["up", directory]).fails(1, &["A.NV.JSON", "Path"]);
    });
}
