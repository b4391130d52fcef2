//! A clone contains its source's data, so cloning needs permission in the source's namespace.

use super::{Provider, SPECIFICATION, unmount_plugin_directories};
use crate::{api::text, world::world};

#[test]
fn cloning_needs_permission_in_the_namespace_of_the_source() {
    world(|world| {
        let provider = Provider::with_faults(world);
        let agent = provider.agent("n1").start();
        provider.start(&agent);
        provider.volume("create", SPECIFICATION).ok();
        let source = agent.api().get("/v1/volume/csi/data");
        let copy = format!("{}clone_id = {}\n", SPECIFICATION.replace("\"data\"", "\"copy\""), source["ExternalID"]);
        let copy = world.file("copy.hcl", copy);
        world.floe(&["namespace", "apply", "beta"]).ok();
        let clone_with = |name: &str, namespace: &str| {
            let rules = format!("namespace \"{namespace}\" {{\n  policy = \"write\"\n}}\nplugin {{\n  policy = \"read\"\n}}\n");
            world.floe(&["acl", "policy", "apply", name, world.file("policy.hcl", rules).to_str().unwrap()]).ok();
            let token = world.floe(&["acl", "token", "create", "-name", name, "-policy", name, "-json"]).json();
            world.floe(&["-token", text(&token["SecretID"]), "volume", "create", "-namespace", "beta", copy.to_str().unwrap()])
        };
        clone_with("beta", "beta").fails(1, &["Permission denied", "in namespace \"default\""]);
        // This request passes the ACL check and fails only because the plugin cannot clone volumes.
        clone_with("all", "*").fails(1, &["clone volumes"]);
        agent.api().stop_all_jobs();
        unmount_plugin_directories();
    });
}
