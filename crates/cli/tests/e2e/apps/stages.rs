//! `-stage` and `floe stage`.

use super::{Project, node};
use crate::{
    volume_backups::fixtures::{Repository, assert_contains, volume_path},
    world::world,
};

#[test]
fn stage_starts_from_a_backup_and_leaves_production_alone() {
    world(|world| {
        let app = Project::new(world, node(world).backs_up_to(&Repository::new(world)).start());
        app.floe("deploy").ok();
        let production = app.serving("1 a");
        app.floe("stage create staging").ok();
        app.floe("var set -stage staging nomad/apps/web KEY=s").ok();
        app.floe("deploy -stage staging -from default").fails(1, &["has no backup"]);
        app.floe("volume backup data").ok();
        let own = app.token("own", "namespace \"staging\" { policy = \"write\" }");
        app.floe(&format!("{own} deploy -stage staging -from default")).fails(1, &["Permission denied"]);

        world.file("app/staging.vars.json", r#"{ "v": "5" }"#);
        for _ in 0..2 {
            assert_contains(&app.floe("deploy -stage staging -from default").ok(), &["namespace staging"]);
        }
        assert_eq!(app.floe("console -stage staging migrate -- sh -c 'echo $KEY $(cat /data/runs)'").ok(), "s 1 5\n");
        let copy = volume_path(&app.agent, "staging_data");

        app.floe(&format!("{own} stage remove -yes staging")).fails(1, &["nothing was removed"]);
        app.floe("stage remove staging").fails(1, &["-yes"]);
        app.floe("stage remove -yes staging").ok();
        assert_eq!((copy.exists(), app.floe("stage list").ok().trim()), (false, ""));
        assert_eq!((app.serving("1 a"), app.runs().as_str()), (production, "1"));
    });
}

#[test]
fn preview_starts_empty_each_time_and_a_namespace_is_no_stage() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        for _ in 0..2 {
            app.floe("stage create pr-1").ok();
            app.floe("var set -stage pr-1 nomad/apps/web KEY=p").ok();
            assert_contains(&app.floe("deploy -stage pr-1").ok(), &["Created the empty volume", "Release 1 of"]);
            for line in ["deploy -namespace pr-1", "job run -namespace pr-1 jobs.nix"] {
                app.floe(line).fails(1, &["with -stage pr-1", "host volume \"data\""]);
            }
            app.floe("stage remove -yes pr-1").ok();
        }
        assert!(!world.dir().join("data/runs").exists());
        app.floe("namespace apply team").ok();
        for line in ["deploy -stage team", "stage remove -yes team", "job run -stage team jobs.nix", "var set -stage team a b=c"] {
            app.floe(line).fails(1, &["is not a stage"]);
        }
    });
}

#[test]
fn each_volume_is_created_on_a_node_that_suits_its_job() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        world.agent("n2").client_of(&app.agent).start();
        let jobs = r#"let on = node: { type = "batch"; constraint = { attribute = "\${node.unique.name}"; value = node; }; group.g = {
          volume.v = { type = "host"; source = node; };
          task.t = { driver = "exec"; config.command = "/bin/true"; volume_mount = { volume = "v"; destination = "/v"; }; };
        }; }; in { job.a = on "n1"; job.b = on "n2"; }"#;
        world.file("app/jobs.nix", jobs);
        assert_contains(&app.floe("deploy -stage qa").ok(), &["qa_n1", "qa_n2"]);
    });
}
