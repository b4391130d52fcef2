//! The filter starts when the upgrade from the previous release is final, and names what it will refuse before that.

use super::{Site, probes, reads_images};
use crate::{
    volume_backups::fixtures::assert_contains,
    world::{eventually, world},
};
use floe_model::CLOSED_APPS_SINCE;

const APP: &str = r#"{ app = "NAME"; job.web = { update.min_healthy_time = "0s"; group.g = {
  network = { mode = "bridge"; port.http.to = 80; };
  service = { name = "web"; port = "http"; };
  task.t = { driver = "docker"; resources.memory = 32; env.URL = "OTHER";
    config = { image = "IMAGE"; init = true; args = [ "busybox" "httpd" "-f" "-h" "/etc" ]; }; }; }; }; }"#;

#[test]
fn calls_between_apps_are_listed_until_the_upgrade_is_final_and_then_refused() {
    world(|world| {
        let site = Site::new(world, world.agent("n1").older_build().set(reads_images(world)).start(), None);
        for (name, other) in [("shop", ""), ("blog", "http://web.shop.service.floe"), ("wiki", "")] {
            site.write(&format!("{name}.nix"), &APP.replace("NAME", name).replace("OTHER", other));
            site.sh(&format!("floe deploy {name}.nix")).ok();
        }
        assert!(site.agent.terminate().success());
        site.agent.upgrade();
        site.agent.start();
        let script = probes([("yes".to_owned(), "http://web.shop.service.floe/hello")]);
        let reaches = |app: &str| site.sh(&format!("floe exec -namespace {app} -job web sh -c '{script}'")).ok().contains("yes");
        if site.agent.api().get("/v1/operator/upgrade")["ClusterVersion"] != CLOSED_APPS_SINCE {
            // Only its file tells of the blog's calls, and only its packets of the wiki's.
            let status = eventually("the node reports the call", || {
                assert!(reaches("wiki"));
                Some(site.sh("floe operator upgrade status").ok()).filter(|status| status.contains("namespace wiki"))
            });
            assert_contains(&status, &["namespace blog", "service web of job web in shop", "floe_allow_from = \"wiki\""]);
            site.agent.api().wait_problem_text("connection-refused", None);
            site.sh("floe operator upgrade finalize").ok();
        }
        eventually("the wiki is refused", || (!reaches("wiki")).then_some(()));
        assert!(reaches("shop"));
        let has_line = |open: &serde_json::Value| open.to_string().contains("allow_from = [ \\\"wiki\\\" ];").then_some(());
        site.agent.api().wait("the problem opens", "/v1/problems?namespace=shop", has_line);
    });
}
