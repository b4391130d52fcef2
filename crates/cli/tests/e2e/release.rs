//! How a build identifies itself, and configurations that earlier releases accepted.

use crate::world::world;

#[test]
fn agents_report_the_revision_of_their_binary() {
    world(|world| {
        let version = world.floe(&["version"]);
        let revision = version.stderr.trim().strip_prefix("Revision ").unwrap().to_owned();
        assert!(revision.len() == 12 && revision.bytes().all(|digit| digit.is_ascii_hexdigit()), "{revision}");
        assert_eq!(version.ok(), concat!("floe v", env!("CARGO_PKG_VERSION"), "\n"));
        let agent = world.start_agent("n1");
        assert_eq!(agent.api().get("/v1/agent/self")["config"]["Version"]["Revision"], revision);
        assert!(world.floe(&["server", "members"]).ok().trim_end().ends_with("global"));
        assert!(world.floe(&["server", "members", "-verbose"]).ok().trim_end().ends_with(&revision));
        assert!(world.floe(&["node", "status", "n1"]).ok().contains(&format!("= {revision}\n")));
    });
}

#[test]
fn values_that_an_earlier_release_accepted_get_warnings() {
    world(|world| {
        let file = world.dir().join("agent.hcl");
        let text = "data_dir = \"/a\"\nserver {\nenabled = true\nheartbeat_grace = 30\n}\nclient {\nenabled = true\ngc_max_allocs = -1\n}";
        std::fs::write(&file, text).unwrap();
        let checked = world.floe(&["config", "validate", file.to_str().unwrap()]);
        for warning in ["heartbeat_grace 30 counts as 30ns", "gc_max_allocs is negative"] {
            assert!(checked.code == Some(0) && checked.stderr.contains(warning), "{checked:#?}");
        }
    });
}
