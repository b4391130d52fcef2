//! A site that keeps files in a named volume.

use crate::{
    app_sequences::project::{Cluster, Project},
    volume_backups::fixtures::assert_contains,
    world::world,
};
use std::collections::BTreeSet;

const SHARED: &str = r#"volume_options.access_mode = "single-node-multi-writer";"#;

/// Returns the warnings.
fn deploy(cluster: &Cluster<'_>, version: u32, count: u32, options: &str) -> String {
    let mount = format!(r#"{{ type = "volume"; source = "uploads"; target = "/data"; {options} }}"#);
    let extra = format!(
        r#"job.shop.group.web.count = {count}; job.shop.group.web.spread.attribute = "\${{node.unique.id}}";
        job.shop.group.web.backup.schedule = "manual";
        job.shop.group.web.task.u = let t = task "exec sleep 9999" [ ]; in t // {{ config = t.config // {{ mount = [ {mount} ]; }}; }};"#
    );
    let outcome = cluster.sh(&Project { version, extra, ..Project::new("shop", true, false) }, "floe deploy");
    assert_eq!(outcome.code, Some(0), "{outcome:#?}");
    outcome.stderr
}

#[test]
fn the_writers_of_a_shared_volume_stay_together() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        world.agent("n2").client_of(&cluster.agent).start();
        for (version, count) in [(1, 2), (2, 3), (3, 1)] {
            let warnings = deploy(&cluster, version, count, SHARED);
            assert!(!warnings.contains("\"uploads\"") && !warnings.contains("is down"), "{warnings}");
        }
        let allocs = cluster.agent.api().get("/v1/job/shop/allocations?namespace=shop");
        let nodes: BTreeSet<_> = allocs.as_array().unwrap().iter().map(|alloc| alloc["NodeName"].to_string()).collect();
        assert_eq!(nodes.len(), 1);
    });
}

#[test]
fn separate_copies_and_interruptions_are_announced() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        world.agent("n2").client_of(&cluster.agent).start();
        assert_contains(&deploy(&cluster, 1, 2, ""), &["separate copies", "single-node-multi-writer"]);
        assert_contains(&deploy(&cluster, 1, 2, SHARED), &["stays on a separate copy"]);
        assert_contains(
            &deploy(&cluster, 2, 1, ""),
            &["the lower count leaves named volume \"uploads\"", "shop.example.com is down until"],
        );
    });
}
