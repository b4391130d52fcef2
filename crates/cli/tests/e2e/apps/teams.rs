//! Two teams on one cluster: what a directory or a token reaches of the other's.

use crate::{
    app_sequences::project::{Cluster, Project},
    volume_backups::fixtures::assert_contains,
    world::world,
};

const OTHER: &str = "deployed from another source, the repository acme/shop";

#[test]
fn another_repository_replaces_no_key_of_an_app() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let first = Project::new("shop", true, false);
        let second = Project { directory: "second".to_owned(), ..first.clone() };
        let own =
            cluster.sh(&first, "floe var set nomad/apps/shop KEY=a; floe deploy; floe var set nomad/apps/shop KEY=first B=b; floe status");
        assert!(!own.stderr.contains("another source"), "{own:#?}");
        own.ok();

        cluster.sh(&second, "git remote set-url origin git@example.com:other/store").ok();
        for change in
            ["set nomad/apps/shop KEY=second", "put -force nomad/apps/shop C=c", "unset nomad/apps/shop KEY", "purge nomad/apps/shop"]
        {
            cluster.sh(&second, &format!("floe var {change}")).fails(1, &["nothing was changed", OTHER, "KEY", "-namespace shop"]);
        }
        for name in ["", "shop"] {
            cluster.sh(&second, &format!("floe app remove -yes -delete-data {name}")).fails(1, &["nothing was changed", OTHER]);
        }
        assert_eq!(cluster.sh(&first, "floe var get -item KEY nomad/apps/shop").ok().trim(), "first");

        let warned =
            ["var set nomad/apps/shop NEW=n", "job status db", "app status", "stage create qa", "var set -stage qa nomad/apps/shop A=a"];
        for line in warned.into_iter().chain(["app status shop", "releases shop", "deploy -stage demo"]) {
            cluster.sh(&second, &format!("floe {line}")).fails(0, &[OTHER]);
        }
        for line in ["app status -namespace shop shop", "var set -namespace shop nomad/apps/shop KEY=meant"] {
            let outcome = cluster.sh(&second, &format!("floe {line}"));
            assert_eq!((outcome.code, outcome.stderr.as_str()), (Some(0), ""), "{line}");
        }
        let mirror = "git remote set-url origin git@example.com:mirrors/acme/shop; floe var set nomad/apps/shop KEY=mirror";
        cluster.sh(&second, mirror).fails(0, &[OTHER, "seems to be a copy"]);
    });
}

#[test]
fn an_apps_token_reaches_only_its_real_stages() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project::new("shop", true, false);
        let early = cluster.sh(&shop, "floe app token").ok();
        let set_up = "cd /; floe namespace apply shop--eu; floe stage create shop--demo
            for name in shop--eu shop--demo; do floe var put -namespace $name secret KEY=theirs; done";
        cluster.sh(&shop, set_up).ok();
        for token in [early, cluster.sh(&shop, "floe app token").ok()] {
            let ci = |line: &str| cluster.sh(&shop, &format!("export FLOE_TOKEN={token}{line}"));
            for name in ["shop--eu", "shop--demo"] {
                for line in ["var get secret", "var put -force secret KEY=mine", "job stop db"] {
                    ci(&format!("floe {line} -namespace {name}")).fails(1, &["Permission denied"]);
                }
            }
            let listed =
                ci("floe stage create qa; floe var set -stage qa own KEY=a; floe var list -namespace '*'; floe namespace list").ok();
            assert!(listed.contains("shop--qa") && !listed.contains("shop--eu") && !listed.contains("shop--demo"), "{listed}");
            let job = crate::job::service("thief", "true").group(|group| {
                group["Volumes"] = serde_json::json!({ "v": { "Type": "host", "Source": "shop--demo_data", "ReadOnly": true } });
            });
            let file = world.file("thief.json", serde_json::json!({ "Job": job.json() }).to_string());
            ci(&format!("floe job run -detach -namespace shop {}", file.display())).fails(1, &["mount-readonly"]);
        }

        // Another policy of the token still applies there.
        let reader = r#"echo 'namespace "*" { policy = "read" }' | floe acl policy apply reader -
            floe acl token create -name both -policy reader -policy floe-app-shop -json >both.json"#;
        cluster.sh(&shop, reader).ok();
        let both = format!("export FLOE_TOKEN={}\n", cluster.sh(&shop, "cat both.json").json()["SecretID"]);
        cluster.sh(&shop, &format!("{both}floe job status -namespace shop--eu")).ok();
        cluster.sh(&shop, &format!("{both}floe var get -namespace shop--eu secret")).fails(1, &["Permission denied"]);
    });
}

#[test]
fn a_token_for_previews_reads_nothing_of_production() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        for shop in [Project::new("shop", true, false), Project::new("blog", true, true)] {
            let (name, volume) = (shop.name, if shop.is_compose { "blog_data" } else { "data" });
            let production = format!(
                "floe var set nomad/apps/{name} KEY=live; floe deploy; floe volume backup {volume}
                floe stage create staging; floe var set -stage staging nomad/apps/{name} KEY=live"
            );
            cluster.sh(&shop, &production).ok();
            cluster.sh(&shop, "floe app token -previews -prefix '*'").fails(1, &["-prefix"]);
            let token = cluster.sh(&shop, "floe app token -previews").ok();
            let ci = |line: &str| cluster.sh(&shop, &format!("export FLOE_TOKEN={token}{line}"));
            let refused = [
                format!("var get nomad/apps/{name}"),
                format!("var get -stage staging nomad/apps/{name}"),
                "deploy".to_owned(),
                "deploy -stage qa".to_owned(),
                format!("deploy -stage pr-2 -from {name}"),
                "volume backups".to_owned(),
                "app status".to_owned(),
            ];
            for line in refused {
                ci(&format!("floe {line}")).fails(1, &["Permission denied"]);
            }
            assert!(
                !ci("floe stage create pr-2; floe var list -stage pr-2").ok().contains("stage/login"),
                "the refused -from has marked the stage as filled"
            );
            if shop.is_compose {
                let first = ci("floe deploy -stage pr-3; floe stage remove -yes pr-3");
                assert!(!first.stderr.contains("may not read nodes"), "{first:#?}");
                first.ok();
            }
            let preview = format!(
                "floe stage create pr-1; floe var set -stage pr-1 nomad/apps/{name} KEY=own; floe deploy -stage pr-1
                floe app status -stage pr-1; floe stage remove -yes pr-1; floe stage remove -yes pr-2"
            );
            assert_contains(&ci(&preview).ok(), &["healthy", "Removed stage \"pr-1\""]);
        }
    });
}
