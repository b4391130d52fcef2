//! Named apps, their sources, stages and tokens.

use crate::{
    app_sequences::project::{Cluster, Project},
    volume_backups::fixtures::assert_contains,
    world::world,
};

#[test]
fn a_ci_token_deploys_its_app_and_previews_and_nothing_else() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project::new("shop", true, false);
        assert_contains(&cluster.sh(&shop, "floe deploy -dry-run; floe apps").ok(), &["run the migration", "No apps"]);
        cluster.sh(&shop, "floe deploy -namespace test").fails(1, &["use -stage"]);
        let token = format!("export FLOE_TOKEN={}", cluster.sh(&shop, "floe app token").ok());
        let ci = |project, line: &str| cluster.sh(project, &format!("{token}{line}"));
        let other = Project::new("shop-admin", true, false);
        ci(&other, "floe deploy").fails(1, &["Permission denied"]);
        cluster.sh(&other, "floe var set nomad/apps/shop-admin KEY=a").ok();
        ci(&other, "floe var get nomad/apps/shop-admin").fails(1, &["Permission denied"]);

        ci(&shop, "floe var set nomad/apps/shop KEY=a; floe deploy; mkdir src; cd src; floe job status db; cd /; floe releases shop").ok();
        let preview = ci(&shop, "floe deploy -stage pr-1; floe apps; floe stage list; floe stage remove -yes pr-1").ok();
        assert_contains(&preview, &["https://pr-1.shop.example.com", "shop--pr-1", "\npr-1\n"]);
        assert!(!preview.contains("shop-admin"), "{preview}");
        ci(&shop, "floe app remove -yes -delete-data").fails(1, &["nothing was removed"]);
        let all = cluster.sh(&shop, "floe apps -json").json();
        let listed: Vec<_> =
            all.as_array().unwrap().iter().map(|app| format!("{} {} {}", app["Name"], app["Health"], app["Source"])).collect();
        assert_eq!(listed, [r#""shop" "healthy" "repository acme/shop""#, r#""shop-admin" "new" """#]);
        assert_contains(&cluster.sh(&shop, "floe app remove -yes -delete-data").ok(), &["Kept a CI token"]);
    });
}

#[test]
fn a_ci_token_gives_a_compose_project_the_jobs_that_an_operator_would() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project::new("shop", true, true);
        let token = cluster.sh(&shop, "floe app token").ok();
        let edit = r#"sed -i 's|tmpfs: .*|tmpfs: ["/data:uid=101,gid=101,mode=700"],|' compose.yaml"#;
        let ci = format!("{edit}; export FLOE_TOKEN={token}");
        cluster.sh(&shop, &format!("{ci}floe node status")).fails(1, &["Permission denied"]);
        let nodes = cluster.sh(&shop, &format!("{ci}floe operator api '/v1/compose/nodes?namespace=shop--new'")).json();
        assert_eq!((&nodes["Nodes"][0]["Name"], &nodes["Nodes"][0]["ID"]), (&"n1".into(), &"".into()));
        cluster.sh(&shop, &format!("{ci}floe operator api /v1/compose/nodes")).fails(1, &[]);
        for project in [shop.clone(), Project { stage: Some("qa".to_owned()), ..shop }] {
            cluster.sh(&project, &format!("{ci}floe deploy")).ok();
            let job = cluster.sh(&project, &format!("{edit}; floe deploy >&2; floe job status -json shop-web")).json()["Job"].clone();
            assert_contains(&job["TaskGroups"][0]["Tasks"][0]["Config"].to_string(), &["uid=101"]);
            assert_eq!(job["Version"], 0, "the operator's deploy has changed the job");
        }
    });
}

#[test]
fn neither_a_stage_nor_another_repository_takes_from_a_project() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let project = |name| Project {
            directory: format!("{name}/deploy"),
            extra: "ports: ['8080:80']".to_owned(),
            ..Project::new(name, false, true)
        };
        let first = project("first");
        cluster.sh(&first, "floe deploy; floe job stop deploy-web").ok();
        cluster.sh(&first, "floe app token").fails(1, &["x-floe.app"]);
        cluster.sh(&first, "floe deploy -stage qa").fails(1, &["would take port 8080"]);
        assert_eq!(cluster.sh(&first, "floe stage list").ok(), "");
        let second = project("second");
        cluster.sh(&second, "floe deploy").fails(1, &["repository acme/first", "-app", "-take-over deploy"]);
        cluster.sh(&second, "floe deploy -app second").fails(1, &["port 8080 belongs to app"]);
        cluster.sh(&second, "FLOE_COMPAT=0.4.0 floe deploy -dry-run").fails(1, &["FLOE_COMPAT is no longer supported"]);
        cluster.sh(&second, "floe deploy -take-over deploy; floe deploy -dry-run").ok();
    });
}

#[test]
fn an_inventory_names_an_app_and_prunes_no_data_unasked() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let apply = "floe job reconcile -owner hosts -prune . >&2; floe releases status -monitor";
        let old = Project::new("shop", false, false);
        cluster.sh(&old, apply).ok();
        let database = cluster.database(&old);
        let upgraded = Project { job: "db17".to_owned(), volume: "data17".to_owned(), ..old.clone() };
        let named = Project { is_named: true, ..old.clone() };
        for project in [&upgraded, &named] {
            cluster.sh(project, apply).fails(1, &[r#"meta."floe.leave" = "data""#]);
            assert_eq!(cluster.agent.api().get("/v1/job/db")["Stop"], false);
        }
        cluster.sh(&old, "floe deploy").fails(1, &["inventory hosts"]);
        cluster.sh(&old, "floe app remove -yes").fails(1, &["remove it there"]);
        assert_eq!(cluster.database(&old), database);
        // The old site holds the host name until the scheduler has seen its stop.
        let pause = "floe operator scheduler set-config -pause-eval-broker";
        let delayed = format!("{pause}=true; (sleep 3; {pause}=false) & {apply}");
        cluster.sh(&Project { extra: r#"job.db.meta."floe.leave" = "data";"#.to_owned(), ..named.clone() }, &delayed).ok();
        assert_eq!(cluster.sh(&named, "floe app status -json").json()["Source"], "inventory hosts");
    });
}

#[test]
fn a_removal_ends_a_hung_run_and_says_what_it_keeps() {
    world(|world| {
        let app = super::Project::deployed(world);
        world.file("app/jobs.nix", include_str!("jobs.nix").replace("task \"true\"", "task \"exec sleep 9000\""));
        app.floe("deploy").ok();
        app.floe("job periodic force report").ok();
        app.floe("var set other KEY=b").ok();
        app.floe("app remove -yes report").fails(1, &["name the app"]);
        assert_contains(&app.floe("app remove -yes").ok(), &["Kept the volumes: data", "Kept the variables: nomad/apps/web\n"]);
        assert!(app.agent.api().get("/v1/allocations").as_array().unwrap().iter().all(|alloc| alloc["ClientStatus"] != "running"));
        assert_contains(&app.floe("app remove -yes -delete-data").ok(), &["Kept the volumes of nodes and of other jobs: data"]);
        assert_eq!((app.runs().as_str(), app.floe("apps -json").json()), ("1", serde_json::json!([])));
        assert_eq!(app.floe("var list -out json").json().as_array().unwrap().len(), 1);
    });
}
