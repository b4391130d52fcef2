//! `floe var set` and `unset`, and an app's variable.

use super::Project;
use crate::{volume_backups::fixtures::assert_contains, world::world};

#[test]
fn changed_key_rolls_only_its_readers() {
    world(|world| {
        let app = Project::deployed(world);
        let first = app.serving("1 a");
        std::thread::scope(|scope| {
            for n in 0..6 {
                let app = &app;
                scope.spawn(move || app.floe(&format!("var set nomad/apps/web OTHER{n}=x")).ok());
            }
        });
        assert_eq!(app.floe("var get -out json nomad/apps/web").json()["Items"].as_object().unwrap().len(), 7);
        app.floe("var unset nomad/apps/web OTHER0").ok();
        app.floe("var unset nomad/apps/web KEY").fails(1, &["job \"web\"", "-force"]);
        app.floe("var set nomad/apps/web KEY=-").fails(1, &["standard input is empty"]);
        assert_contains(&app.floe("var set nomad/apps/web KEY=a").ok(), &["Nothing changed"]);
        assert_eq!(app.serving("1 a"), first);

        assert_contains(
            &app.floe("var set nomad/apps/web KEY=- <<END\nb\nEND").ok(),
            &["web: rolling out", "report: reads it at its next"],
        );
        let second = app.serving("1 b");
        app.floe("deploy").ok();
        assert_eq!((app.serving("1 b"), app.runs().as_str()), (second, "1"));
        app.floe("var put -force nomad/apps/web NEW=x")
            .fails(0, &["dropped KEY (used by migrate, report, web), OTHER1", "keep their old values"]);
    });
}

#[test]
fn another_app_cannot_read_the_variable() {
    world(|world| {
        let app = Project::deployed(world);
        let other =
            include_str!("jobs.nix").replace("periodic.report", "periodic.other").replace("periodic.crons = [ \"0 0 29 2 *\" ];", "");
        world.file("app/other.nix", other);
        app.floe("deploy -job other other.nix").fails(1, &["nomad/apps/web"]);
        app.fails("job run -job other other.nix", &["nomad/apps/web"]);

        // Nor does a project join an app because both have a job with the same name.
        world.file("app/blog.nix", include_str!("jobs.nix").replace("web", "blog"));
        assert_contains(&app.floe("deploy -dry-run -take-over web blog.nix").stderr, &["it leaves app \"web\" for \"blog\""]);

        // A job cannot claim an app for itself.
        let job = crate::job::batch("claim", "true").set(|job| job["Release"] = serde_json::json!({ "App": "web" }));
        app.agent.api().submit(&job);
        assert_eq!(app.agent.api().get("/v1/job/claim").get("Release"), None);
    });
}

#[test]
fn bad_value_fails_early_and_a_good_one_recovers() {
    world(|world| {
        let app = Project::new(world, super::node(world).start());
        world.file("app/jobs.nix", include_str!("jobs.nix").replace("web.update", "web.group.g.restart.delay = \"100ms\"; web.update"));
        app.floe("deploy -var 'start=test $KEY != bad'").ok();
        app.fails("var set nomad/apps/web KEY=bad", &["set a working one"]);
        app.floe("var set nomad/apps/web KEY=bad").fails(0, &["web may still use an old value"]);
        app.floe("var set nomad/apps/web KEY=c").ok();
        assert_eq!(app.floe("var set nomad/apps/web KEY=c").stderr, "");
        app.serving("1 c");
    });
}
