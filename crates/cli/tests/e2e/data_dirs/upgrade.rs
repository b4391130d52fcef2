//! What a data directory of an earlier release becomes under this build.

use crate::{
    agent::Agent,
    cluster::write_retrying,
    data_dirs::{FIXTURES, unpack},
    job::web,
    world::{World, eventually, world},
};
use floe_state::command::{CLUSTER_VERSION, PREVIOUS_VERSION};
use serde_json::json;
use std::{fs, path::Path, sync::Arc};

fn start(world: &World, release: &str) -> Arc<Agent> {
    let (agent, _) = unpack(world, &Path::new(FIXTURES).join(release).join("folder.tar.gz"));
    agent.start();
    write_retrying(&agent, "by-a-later-build");
    agent
}

#[test]
fn an_old_cluster_serves_at_the_previous_version_until_it_is_finalized() {
    world(|world| {
        let agent = start(world, "d2415432");
        let file = agent.data().join("server/cluster-version");
        let await_version = |version: u32| {
            assert_eq!(agent.api().get("/v1/operator/upgrade")["ClusterVersion"], version);
            eventually("the version is recorded", || (fs::read_to_string(&file).ok()? == format!("{version}\n")).then_some(()));
        };
        await_version(PREVIOUS_VERSION);
        assert!(world.floe(&["operator", "upgrade", "status"]).ok().contains("floe operator upgrade finalize"));
        world.floe(&["operator", "upgrade", "finalize"]).ok();
        await_version(CLUSTER_VERSION);

        let check = || world.floe(&["operator", "upgrade", "check", "-data-dir", agent.data().to_str().unwrap()]);
        check().ok();
        fs::write(&file, (CLUSTER_VERSION + 1).to_string()).unwrap();
        check().fails(1, &["keep the newer floe"]);
        fs::write(&file, (PREVIOUS_VERSION - 1).to_string()).unwrap();
        check().fails(1, &["stop floe on all servers"]);
        fs::remove_file(&file).unwrap();
        check().fails(1, &["stop floe on all servers"]);
        assert!(agent.terminate().success());
        check().ok();
        agent.start();
    });
}

#[test]
fn the_status_of_an_old_cluster_says_that_it_trusts_its_clients() {
    for (release, trusts) in [("9470d44f", true), ("d2415432", false)] {
        world(|world| {
            start(world, release);
            let status = world.floe(&["operator", "upgrade", "status"]);
            assert_eq!(status.stderr.contains("server.ingress_nodes"), trusts, "{release}: {status:?}");
        });
    }
}

#[test]
fn the_plan_of_an_unchanged_old_job_shows_its_new_defaults() {
    world(|world| {
        let agent = start(world, "070997e");
        let job = web("web").with_service("web", &["a"]).restarts(10, 10);
        let file = world.file("web.json", json!({ "Job": job.json() }).to_string());
        let plan = world.floe(&["job", "plan", file.to_str().unwrap()]).stdout;
        assert!(plan.contains("+ NomadDefaults") && plan.contains("1 create/destroy update"), "{plan}");
        assert_eq!(agent.api().get("/v1/job/web")["Version"], 0);
    });
}
