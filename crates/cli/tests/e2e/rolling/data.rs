//! The data of an older build's cluster is protected once its agents are upgraded, without a change to a job file.

use crate::{
    combinations::{Programs, Row, Trial},
    command::FLOE,
    data_dirs::files::older_floe,
    world::world,
};
use floe_state::command::CLUSTER_VERSION;

/// Lets the older build release a row's app, and runs `test` on the current build, before the upgrade is final.
fn after_upgrade(row: &str, test: impl FnOnce(&Trial<'_>) + Send) {
    let row = Row::parse(row).unwrap();
    let programs = Programs::prepare(row);
    world(|world| {
        let mut trial = Trial::start(world, row, &programs, &older_floe());
        for node in &trial.cluster.nodes {
            assert!(node.agent.terminate().success());
            node.agent.upgrade();
            node.agent.start();
        }
        FLOE.clone_into(&mut trial.binary);
        test(&trial);
    });
}

mod slow {
    use super::*;

    #[test]
    fn an_update_of_a_stored_database_stops_it_first() {
        after_upgrade("short nix postgres none update", |trial| {
            trial.update();
            trial.verify("after the update");
        });
    }

    #[test]
    fn a_stored_volume_joins_the_backups_when_the_upgrade_is_final() {
        after_upgrade("long image files none restore", |trial| {
            if trial.cluster.api().get("/v1/operator/upgrade")["ClusterVersion"] != CLUSTER_VERSION {
                let status = trial.sh("floe operator upgrade status");
                let names_volume = |line: &str| ["shop", "data"].iter().all(|word| line.split([' ', '/']).any(|own| own == *word));
                assert!(status.lines().any(names_volume), "{status}");
                assert!(trial.backups().is_empty(), "a backup has begun before the upgrade is final");
                trial.sh("floe operator upgrade finalize");
            }
            trial.restore(&trial.await_backup());
        });
    }
}
