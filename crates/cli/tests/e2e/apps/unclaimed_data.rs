//! Data that no claim protects: the files in an image's `VOLUME`, a volume that a job only reads, and the writes during an upgrade.

use crate::{
    app_sequences::project::{Cluster, Project},
    command::Running,
    images::{image, layer, registry::Registry},
    volume_backups::fixtures::assert_contains,
    world::{World, eventually, world},
};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

/// An image that runs as the user `web`, and has the file `seed` in its `VOLUME` /pages.
fn wiki_image(world: &World, registry: &Registry) -> String {
    let (mut wiki, root) = (image(world, "wiki"), world.dir().join("wiki"));
    world.file("wiki/pages/seed", "seed");
    fs::set_permissions(root.join("pages"), fs::Permissions::from_mode(0o777)).unwrap();
    wiki.layers.push(layer(&root));
    (wiki.run["Volumes"], wiki.run["User"]) = (serde_json::json!({ "/pages": {} }), "web".into());
    wiki.run["Entrypoint"] = serde_json::json!([]);
    registry.push("wiki", "v1", &wiki);
    registry.name("wiki:v1")
}

/// Makes the project's database write into its image's `VOLUME`, and gives it these mounts.
fn with_mounts(mounts: &str) -> String {
    format!(r#"sed -i '/job.db.group.db.task/s,"data:/data",{mounts},' jobs.nix"#)
}

#[test]
fn the_files_in_an_images_volume_refuse_a_release_until_a_volume_takes_them() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let version = |version| Project { version, extra: format!("job.db.meta.v = \"{version}\";"), ..Project::new("shop", true, false) };
        let deploy = |mounts: &str| format!(r#"sed -i '/job.migrate/s,"data:/data",,' jobs.nix; {}; floe deploy"#, with_mounts(mounts));
        // Neither the database's empty files nor the site's unused VOLUME refuse a release.
        cluster.sh(&version(1), &deploy("")).ok();
        cluster.sh(&version(2), &deploy("")).ok();
        let (shop, before) = (version(3), cluster.database(&version(2)));
        let rows = before.insert("in the image's volume");
        let owner = fs::metadata(before.directory.join("rows")).unwrap().uid();
        let advice = ["its image's VOLUME /data", "volumes.data = \"/data\";", "-leave /data"];
        for line in [deploy(""), format!("{} -dry-run", deploy("")), deploy(r#""other:/srv""#)] {
            cluster.sh(&shop, &line).fails(1, &advice);
        }
        cluster.sh(&shop, "floe rollback -yes").fails(1, &advice);
        let sparse = fs::File::create(before.directory.join("large")).unwrap();
        sparse.set_len(1 << 30).unwrap();
        cluster.sh(&shop, "floe deploy").fails(1, &["cannot be copied", "more than 1024 MiB"]);
        sparse.set_len(0).unwrap();
        drop(sparse);
        assert_eq!(cluster.database(&shop).directory, before.directory);

        // The migration is the first job with the volume, and another node has more room.
        world.agent("n2").client_of(&cluster.agent).start();
        assert_contains(&cluster.sh(&shop, "floe deploy 2>&1").ok(), &["are copied into named volume \"data\""]);
        let after = cluster.database(&shop);
        assert_eq!((&after.rows, &after.schema), (&rows, &vec![3]));
        assert_eq!(fs::metadata(after.directory.join("rows")).unwrap().uid(), owner);
        assert_eq!(fs::read_to_string(cluster.agent.data().join("named_volumes/shop/data/rows")).unwrap(), rows);
    });
}

#[test]
fn the_files_in_an_images_volume_can_be_given_up() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let version = |version| Project { version, extra: format!("job.db.meta.v = \"{version}\";"), ..Project::new("shop", true, false) };
        cluster.sh(&version(1), &format!("{}; floe deploy", with_mounts(""))).ok();
        cluster.database(&version(1)).insert("disposable");
        // The migration has written this volume.
        cluster.sh(&version(2), "floe deploy").fails(1, &["cannot be copied into volume \"data\"", "tar -cC '/data'"]);
        for (number, mounts, flags) in [(2, "", "-leave /data"), (3, r#""local/:/data""#, "")] {
            cluster.sh(&version(number), &format!("{}; floe deploy {flags}", with_mounts(mounts))).ok();
            assert_eq!(cluster.database(&version(number)).insert("new"), "new;");
        }
    });
}

#[test]
fn the_advised_line_keeps_what_a_short_form_app_writes_meanwhile() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |version: u32, line: &str| {
            let script = "while sleep 0.1; do r=$(cat /proc/sys/kernel/random/uuid); echo $r >>/pages/rows && echo ok $r; done";
            let app = format!(r#"name = "wiki"; image = "{image}"; env.V = "{version}"; workers.edit = "{script}"; {line}"#);
            let file = world.file("wiki.nix", format!(r#"{{ app = {{ {app} }}; job.edit.update.min_healthy_time = "200ms"; }}"#));
            cluster.sh(&wiki, &format!("floe deploy {}", file.display()))
        };
        deploy(1, "").ok();
        let log = || cluster.sh(&wiki, "floe logs -all edit").stdout;
        eventually("the task writes", || log().contains("ok ").then_some(()));
        let line = "volumes.pages = \"/pages\";";
        deploy(2, "").fails(1, &[line]);
        deploy(2, line).ok();
        let volume = cluster.agent.data().join("named_volumes/wiki/pages");
        assert_has_acknowledged(&log(), &fs::read_to_string(volume.join("rows")).unwrap());
        assert_eq!((volume.join("seed").exists(), fs::metadata(volume.join("rows")).unwrap().uid()), (true, 101));
    });
}

#[test]
fn the_files_in_an_images_volume_refuse_what_ends_their_task_outside_a_deploy() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let app = format!(
            r#"name = "wiki"; image = "{image}"; secrets.KEY = "random"; workers.edit = "echo one >>/pages/rows; echo ok; sleep 1000";"#
        );
        let file = world.file("wiki.nix", format!(r#"{{ app = {{ {app} }}; job.edit.update.min_healthy_time = "200ms"; }}"#));
        let (sh, deploy) = (|line: &str| cluster.sh(&wiki, line), format!("floe deploy {}", file.display()));
        sh(&deploy).ok();
        eventually("the task writes", || sh("floe logs edit").stdout.contains("ok").then_some(()));
        let (set, advice) =
            ("floe var set -namespace wiki nomad/apps/wiki KEY=two", ["nothing was changed", "volumes.pages = \"/pages\";"]);
        sh(set).fails(1, &advice);
        for line in ["node drain -enable -force -detach n1", "job scale edit 0", "job restart -reschedule edit", "app remove -yes wiki"] {
            sh(&format!("floe {line}")).fails(1, &advice);
        }
        assert_eq!(sh("floe exec -job edit cat /pages/rows").ok(), "one\n");
        sh("floe node drain -enable -force -meta floe.leave=/pages n1").ok();
    });
}

#[test]
fn a_database_in_the_containers_own_files_fails_its_release_and_refuses_the_next() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |path: &str, flags: &str| {
            // The file in the image's VOLUME is reported first.
            let script = "echo page >/pages/rows; sleep 1; mkdir -p /data/pg/pg_wal; echo 17 >/data/pg/PG_VERSION; sleep 1000";
            let app = format!(r#"name = "wiki"; image = "{image}"; workers.pg = "{script}"; volumes.data = "{path}";"#);
            let more = r#"job.pg.update.min_healthy_time = "5s"; job.pg.group.pg.task.pg.user = "root";"#;
            let file = world.file("wiki.nix", format!("{{ app = {{ {app} }}; {more} }}"));
            cluster.sh(&wiki, &format!("floe deploy {flags} {} >&2", file.display()))
        };
        deploy("/date", "").fails(2, &["its database is on no volume", "mount one at /data/pg"]);
        deploy("/date", "").fails(2, &["its database is on no volume"]);
        cluster.sh(&wiki, "floe job restart -namespace wiki pg >&2").fails(1, &["would lose the database in /data/pg"]);
        cluster.sh(&wiki, "floe job restart -reschedule -namespace wiki pg >&2").fails(1, &["the container's directory /data/pg"]);
        let is_open = |all: &serde_json::Value| all.to_string().contains("has a database outside its volumes").then_some(());
        cluster.agent.api().wait("the problem opens", "/v1/problems?namespace=wiki", is_open);
        deploy("/data", "-leave data").fails(1, &["the container's directory /data/pg", "dump it", "-leave /data/pg"]);
        deploy("/data", "-leave data -leave /data/pg -leave /pages").ok();
    });
}

#[test]
fn a_worker_leaves_the_volume_of_a_new_database_without_a_flag() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |line: &str| {
            let server = "sleep 2; mkdir -p /data/pg/pg_wal; cd /data/pg; echo 17 >PG_VERSION; sleep 1000";
            let app =
                format!(r#"name = "wiki"; image = "{image}"; workers = {{ pg = "{server}"; w = "sleep 1000"; }}; volumes.data = "/data";"#);
            let file = world.file("wiki.nix", format!("{{ app = {{ {app} }}; {line} }}"));
            cluster.sh(&wiki, &format!("floe deploy {} >&2", file.display()))
        };
        deploy("").fails(2, &["config.mount = null"]);
        deploy(r#"job.w.group.w.task.w.config.mount = null; job.w.update.min_healthy_time = "200ms";"#).ok();
    });
}

#[test]
fn a_job_that_has_served_in_a_failed_first_release_keeps_its_volume() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |line: &str| {
            let workers = r#"workers = { a = "touch /data/upload; sleep 1000"; b = "sleep 1; false"; };"#;
            let app = format!(r#"name = "wiki"; image = "{image}"; {workers} volumes.data = "/data";"#);
            let tuning = r#"job.a.update.min_healthy_time = "200ms"; job.b.group.b.restart = { attempts = 5; delay = "1s"; };"#;
            let file = world.file("wiki.nix", format!("{{ app = {{ {app} }}; {tuning} {line} }}"));
            cluster.sh(&wiki, &format!("floe deploy {} >&2", file.display()))
        };
        assert_eq!(deploy("").code, Some(2));
        deploy("job.a.group.a = { backup = null; task.a.config.mount = null; };").fails(1, &["-leave data"]);
    });
}

/// Kills a deploy that adds a volume while its files are copied. `then` gets the command that repeats it.
fn kill_during_copy(then: impl FnOnce(&Cluster, &dyn Fn()) + Send + 'static) {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |line: &str| {
            // The task takes two seconds to stop, and the copy waits for that.
            let script = "trap 'echo stopping; sleep 2; exit' TERM INT; echo page >>/pages/rows; echo ok; while sleep 0.1; do :; done";
            let app = format!(r#"name = "wiki"; image = "{image}"; workers.edit = "{script}"; {line}"#);
            let file = world.file("wiki.nix", format!(r#"{{ app = {{ {app} }}; job.edit.update.min_healthy_time = "200ms"; }}"#));
            format!("exec $FLOE deploy {}", file.display())
        };
        let logs = |text: &str| eventually(text, || cluster.sh(&wiki, "floe logs edit").stdout.contains(text).then_some(()));
        cluster.sh(&wiki, &deploy("")).ok();
        logs("ok");
        let with_volume = deploy("volumes.pages = \"/pages\";");
        let second = Running::start(cluster.script(&wiki, &with_volume));
        logs("stopping");
        drop(second);
        then(&cluster, &|| drop(cluster.sh(&wiki, &with_volume).ok()));
        let is_done = |release: &serde_json::Value| (release["Number"] == 2 && release["Status"] == "successful").then_some(());
        cluster.agent.api().wait("the release succeeds", "/v1/release/wiki?namespace=wiki", is_done);
        assert_eq!(fs::read_to_string(cluster.agent.data().join("named_volumes/wiki/pages/rows")).unwrap(), "page\n".repeat(3));
    });
}

#[test]
fn a_deploy_that_is_killed_during_the_copy_still_makes_its_release() {
    kill_during_copy(|_, _| {});
}

#[test]
fn a_copy_whose_server_is_killed_too_is_a_problem_until_the_deploy_is_repeated() {
    kill_during_copy(|cluster, repeat| {
        cluster.agent.kill();
        cluster.agent.start();
        let wait_problem = |is_open: bool| {
            let has_changed = |all: &serde_json::Value| (all.to_string().contains("Repeat the deploy") == is_open).then_some(());
            cluster.agent.api().wait("the problem opens or ends", "/v1/problems?namespace=wiki", has_changed);
        };
        wait_problem(true);
        repeat();
        wait_problem(false);
    });
}

/// Each row that the log has as `ok ROW` must be a line of `rows`.
fn assert_has_acknowledged(log: &str, rows: &str) {
    let acknowledged: Vec<_> = log.lines().filter_map(|line| line.split_once("ok ")).map(|(_, row)| row).collect();
    assert!(!acknowledged.is_empty() && acknowledged.iter().all(|row| rows.lines().any(|own| own == *row)), "{log}\n{rows}");
}

const PHOTOS: &str = r#"let
  task = readonly: script: { driver = "docker"; user = "root"; resources = { cpu = 10; memory = 32; };
    config = { image = "IMAGE"; init = true; args = [ "sh" "-c" script ]; mount = { type = "volume"; source = "uploads"; target = "/srv"; inherit readonly; }; }; };
  update.min_healthy_time = "200ms";
in {
  app = "photos";
  job.web = { inherit update; group.web.task.t = task false "touch /srv/a.jpg; exec sleep 10000"; };
  job.static = { inherit update; group.static = { count = 3; task.t = task true "exec sleep 10000"; }; };
  job.report = { type = "batch"; periodic.crons = [ "@daily" ]; group.report.task.t = task true "cd /srv; echo counted *"; };
}"#;

#[test]
fn the_readers_of_a_volume_see_what_its_writer_wrote() {
    world(|world| {
        let registry = Registry::start();
        let cluster = Cluster::start(world, false);
        world.agent("n2").client_of(&cluster.agent).start();
        let file = world.file("photos.nix", PHOTOS.replace("IMAGE", &wiki_image(world, &registry)));
        let photos = Project::new("photos", true, false);
        cluster.sh(&photos, &format!("floe deploy {}; floe job periodic force report", file.display())).ok();
        let all = cluster.agent.api().get("/v1/allocations?namespace=photos");
        let nodes: Vec<_> = all.as_array().unwrap().iter().map(|alloc| &alloc["NodeName"]).collect();
        assert_eq!(nodes, [nodes[0]; 5]);
        eventually("the run counts the file", || cluster.sh(&photos, "floe logs report").stdout.contains("counted a.jpg").then_some(()));
    });
}

/// `backfill` prints each row that `db` has acknowledged, until the volume has the file `end`.
const BACKFILL: &str = r#"let
  task = script: config: { driver = "docker"; user = "root"; kill_timeout = "1s"; resources = { cpu = 10; memory = 32; };
    config = config // { image = "IMAGE"; network_mode = "host"; init = true; args = [ "sh" "-c" script ]; }; };
in {
  app = "shop";
  job.db.update.min_healthy_time = "100ms";
  job.db.group.g.backup = { schedule = "manual"; dump = [ "cat" "/srv/rows" ]; load = [ "sh" "-c" "cat >/srv/rows" ]; };
  job.db.group.g.task.t = task "touch /srv/rows; exec busybox nc -ll -p 7000 -e sh -c 'read r; [ -e /srv/end ] && echo end && exit; echo $r >>/srv/rows; echo ok $r'"
    { mount = { type = "volume"; source = "VOLUME"; target = "/srv"; }; };
  job.web = { update.min_healthy_time = "100ms"; group.g.task.t = task "exec sleep 10000" { }; };
  job.import = { type = "batch"; periodic.crons = [ "@daily" ]; group.g.task.t = task "true" { }; };
  job.backfill.type = "batch";
  job.backfill.group.g.task.t = task "i=0; while sleep 0.1; do i=$((i+1)); a=$(echo $i | busybox nc -w 2 127.0.0.1 7000); echo $a; [ \"$a\" != end ] || exit 0; done" { };
}"#;

#[test]
fn an_upgrade_keeps_the_rows_of_a_running_batch_job() {
    world(|world| {
        let registry = Registry::start();
        let cluster = Cluster::start(world, true);
        let (shop, image, api) = (Project::new("shop", true, false), wiki_image(world, &registry), cluster.agent.api());
        let file = |volume| world.file(&format!("{volume}.nix"), BACKFILL.replace("IMAGE", &image).replace("VOLUME", volume));
        let volume = |name| cluster.agent.data().join("named_volumes/shop").join(name);
        let rows = |name| fs::read_to_string(volume(name).join("rows")).unwrap_or_default();
        cluster.sh(&shop, &format!("floe deploy {}", file("old").display())).ok();

        let upgrade = Running::start(cluster.script(&shop, &format!("exec $FLOE deploy -upgrade old {}", file("new").display())));
        upgrade.wait_for("waiting for the batch job \"backfill\" to end");
        let is_stopped = |id: &str| api.get(&format!("/v1/job/{id}?namespace=shop"))["Stop"] == true;
        assert_eq!([is_stopped("import"), is_stopped("web")], [true, false]);
        let written = rows("old").len();
        eventually("the batch job writes on", || (rows("old").len() > written).then_some(()));
        fs::write(volume("old").join("end"), "").unwrap();
        assert!(upgrade.wait().success());

        assert_has_acknowledged(&cluster.sh(&shop, "floe logs -all backfill").ok(), &rows("new"));
        assert_eq!([is_stopped("import"), is_stopped("web")], [false, false]);
    });
}

/// The image lacks sqlite3, which the copy of a stopped job's files does not need.
const DIARY: &str = r#"{
  app = "diary";
  job.web.update.min_healthy_time = "100ms";
  job.web.group.web.backup = { schedule = "manual"; database = "sqlite"; };
  job.web.group.web.task.t = { driver = "docker"; user = "root"; resources = { cpu = 10; memory = 32; };
    config = { image = "IMAGE"; init = true; volume_driver = "local"; volumes = [ "VOLUME:/srv" ];
      args = [ "sh" "-c" "while sleep 0.1; do r=$(cat /proc/sys/kernel/random/uuid); echo $r >>/srv/rows && echo ok $r; done" ]; }; };
}"#;

#[test]
fn an_upgrade_stops_a_database_that_is_its_own_writer() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, diary, image) = (Cluster::start(world, true), Project::new("diary", true, false), wiki_image(world, &registry));
        let file = |volume| world.file(&format!("{volume}.nix"), DIARY.replace("IMAGE", &image).replace("VOLUME", volume));
        cluster.sh(&diary, &format!("floe deploy {}", file("one").display())).ok();
        assert_contains(&cluster.sh(&diary, &format!("floe deploy -upgrade one {}", file("two").display())).ok(), &["stopped the app"]);
        let log = cluster.sh(&diary, "floe logs -all web").ok();
        assert_has_acknowledged(&log, &fs::read_to_string(cluster.agent.data().join("named_volumes/diary/two/rows")).unwrap());
    });
}

#[test]
fn a_failed_release_keeps_the_volume_that_has_the_images_files() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |script: &str, line: &str| {
            let app = format!(r#"name = "wiki"; image = "{image}"; workers.edit = "{script}"; {line}"#);
            let tuning =
                r#"job.edit = { update.min_healthy_time = "1s"; group.edit.restart = { attempts = 2; delay = "1s"; mode = "fail"; }; };"#;
            let file = world.file("wiki.nix", format!("{{ app = {{ {app} }}; {tuning} }}"));
            cluster.sh(&wiki, &format!("floe deploy {}", file.display()))
        };
        deploy("echo page >>/pages/rows; sleep 1000", "").ok();
        let failed = deploy("false", "volumes.pages = \"/pages\";");
        assert_eq!((failed.code, [failed.stdout, failed.stderr].concat().contains("floe rollback")), (Some(2), false));
        let job = cluster.agent.api().get("/v1/job/edit?namespace=wiki");
        assert_eq!(job["TaskGroups"][0]["Tasks"][0]["Config"]["mount"][0]["source"], "pages", "{job}");
        cluster.sh(&wiki, "floe rollback -yes wiki").fails(1, &["-leave pages"]);
    });
}

#[test]
fn programs_with_one_image_do_not_share_a_database_that_it_creates() {
    world(|world| {
        let registry = Registry::start();
        let (cluster, wiki, image) = (Cluster::start(world, false), Project::new("wiki", true, false), wiki_image(world, &registry));
        let deploy = |lines: &str| {
            let server = "mkdir -p /pages/pg/pg_wal; echo 17 >/pages/pg/PG_VERSION; sleep 1000";
            let app = format!(r#"name = "wiki"; image = "{image}"; volumes.pages = "/pages"; workers.store = "sleep 1; {server}";"#);
            let file = world.file("wiki.nix", format!("{{ app = {{ {app} {lines} }}; }}"));
            cluster.sh(&wiki, &format!("floe deploy {}", file.display()))
        };
        let first = deploy(r#"workers.mail = "sleep 1000";"#);
        assert_eq!(first.code, Some(2));
        assert_contains(&[first.stdout, first.stderr].concat(), &["holds a database", "config.mount = null"]);
        deploy(r#"workers.mail = "sleep 1000"; workers.new = "sleep 1000";"#).fails(1, &["app.workers.new", "holds a database"]);
    });
}
