//! Follows docs/guide/app.md and data.md with real Django, PostgreSQL, restic, sshd and Caddy. A script stands in for Docker.

use super::{NAME, REPOSITORY, Workstation, assert_contains, page, start_ingress, wait_page};
use crate::{
    api::id,
    stack::slow::prepare_example,
    volume_backups::fixtures::Repository,
    world::{HOST, World, eventually, world},
};
use serde_json::json;
use std::{fs, process::Command, thread, time::Duration};

const IMAGES: &str = "/var/cache/floe-stack";

/// Requests the page while `change` runs. Every request must succeed.
fn under_traffic(world: &World, change: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let changing = scope.spawn(change);
        while !changing.is_finished() {
            assert_contains(&page(world, NAME), ": 1\n");
            thread::sleep(Duration::from_millis(50));
        }
    });
}

#[test]
fn guide_takes_django_through_a_week() {
    let (example, tools) = (format!("{REPOSITORY}/examples/django"), format!("{REPOSITORY}/crates/cli/tests/e2e/deploy"));
    let guide = fs::read_to_string(format!("{REPOSITORY}/docs/guide/app.md")).unwrap();
    assert_contains(&guide, &fs::read_to_string(format!("{example}/jobs.nix")).unwrap());
    prepare_example();
    crate::databases::slow::prepare_images();
    assert!(Command::new(format!("{tools}/docker")).args(["prepare", &example]).status().unwrap().success());
    world(|world| {
        let node = world.agent("n1").backs_up_to(&Repository::new(world)).set(|c| {
            c["client"]["advertise_ip"] = json!(HOST);
            c["client"]["images"]["sources"] = json!([IMAGES]);
        });
        let (server, _caddy) = start_ingress(world, node);
        let laptop = Workstation::new(world, &tools);
        laptop.sh(&format!("rm -r ./*; cp -r {example}/. .")).ok();
        laptop.edit("jobs.nix", "shop.example.com", NAME);
        laptop.edit(
            "jobs.nix",
            "postgres = 17",
            &format!("postgres = {{ version = 17; image = \"docker-archive:{IMAGES}/db-postgres17.tar\"; }}"),
        );
        laptop.edit("jobs.nix", "app = {", "job.web.update.min_healthy_time = \"1s\"; app = {");
        let commit =
            laptop.sh("git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm test; git rev-parse HEAD");

        let data = fs::read_to_string(format!("{REPOSITORY}/docs/guide/data.md")).unwrap();
        let prose: Vec<_> = guide.split("```").step_by(2).chain(data.split("```").step_by(2)).collect();
        let mut blocks = prose.iter().flat_map(|text| text.split("\n\n")).filter(|block| block.starts_with("    "));
        let mut next = |command: &str| blocks.next().inspect(|block| assert_contains(block, command)).unwrap();
        let mut migrations = guide.split("```").filter_map(|block| block.strip_prefix("python\n"));
        let mut add = |name: &str| fs::write(laptop.file(&format!("shop/migrations/{name}.py")), migrations.next().unwrap()).unwrap();
        let instances = |job: &str| {
            let all = server.api().get(&format!("/v1/job/{job}/allocations?namespace=shop"));
            all.as_array().unwrap().iter().filter(|alloc| alloc["ClientStatus"] == "running").map(id).collect::<Vec<_>>()
        };
        let image =
            |job: &str| server.api().get(&format!("/v1/job/{job}?namespace=shop"))["TaskGroups"][0]["Tasks"][0]["Config"]["image"].clone();

        laptop.sh(&format!("mkdir ../new; cp Dockerfile ../new; cd ../new\n{}", next("app init"))).ok();
        let first = laptop.sh(next("floe deploy")).ok();
        assert!(first.contains("Deploying to context prod") && first.ends_with(&format!("https://{NAME}\n")), "{first}");
        laptop.sh(next("volume backup")).ok();
        assert_contains(&laptop.sh(next("-monitor")).ok(), &commit.ok()[..7]);
        wait_page(world, "Products: 0");
        assert_eq!(laptop.sh("floe exec -job db psql -U app -Atc 'SHOW is_superuser'").ok(), "off\n");

        add("0002_tea");
        laptop.edit("shop/urls.py", "Products", "In stock");
        assert_contains(&laptop.sh(next("-backup")).ok(), "Applying shop.0002_tea");
        wait_page(world, "In stock: 1");
        let (good, database) = (image("web"), instances("db"));

        under_traffic(world, || {
            add("0003_price");
            let failed = laptop.sh(next("floe deploy"));
            assert_contains(&failed.stdout, "relation \"prodcut\" does not exist");
            assert_eq!((failed.code, &image("web"), &image("cleanup")), (Some(2), &good, &good));
            laptop.edit("shop/migrations/0003_price.py", "prodcut", "product");
            laptop.edit("shop/urls.py", "In stock", "Available");
            laptop.sh(next("floe deploy")).ok();
            wait_page(world, "Available");

            laptop.sh(next("floe rollback")).ok();
            wait_page(world, "In stock");
            assert_eq!(image("cleanup"), good);

            let before = instances("web");
            laptop.sh(next("SECRET_KEY")).ok();
            eventually("the instances are replaced", || instances("web").iter().all(|id| !before.contains(id)).then_some(()));
            assert_contains(&laptop.sh(next("floe console")).ok(), "[X] 0002_tea");
            assert_contains(&laptop.sh(next("floe exec")).ok(), "price");
        });
        assert_eq!(instances("db"), database);

        // The backup has the first migration, and production has all three. If the hour has turned meanwhile, the hourly backup is newer.
        let staged = laptop.sh(next("-from shop")).ok();
        let operations = server.api().get("/v1/volumes/operations?namespace=shop");
        let has_hourly = operations.as_array().unwrap().iter().any(|operation| operation["Scheduled"] == true);
        assert!((has_hourly || staged.contains("Applying shop.0002_tea")) && !staged.contains("Applying shop.0001"), "{staged}");
        eventually("staging serves", || super::stage_page(&laptop, world, "staging", NAME).contains("Available: 1").then_some(()));
        laptop.sh(next("stage remove")).ok();
        assert_contains(&page(world, NAME), "In stock: 1");

        let token = laptop.sh(next("app token")).ok();
        let secret = token.trim();
        laptop.sh(&format!("export FLOE_TOKEN={secret} GITHUB_ACTOR=runner\n{}", next("floe deploy"))).ok();
        let release = server.api().get("/v1/release/shop?namespace=shop");
        assert_eq!((&release["Person"], &release["Token"]), (&json!("runner"), &json!("shop CI")));
        let previews = laptop.sh(next("app token -previews")).ok();
        laptop.sh(&format!("FLOE_TOKEN={} floe var get nomad/apps/shop", previews.trim())).fails(1, &["Permission denied"]);

        let copy = format!(
            "mkdir ../blog; cp -r ./* ../blog; cd ../blog; sed -i 's/name = .shop./name = \"blog\"/; s/{NAME}/blog.{NAME}/' jobs.nix"
        );
        laptop.sh(&format!("{copy}\nfloe deploy\nfloe exec -job db psql -U app -c 'DELETE FROM product'")).ok();
        eventually("the second app serves", || page(world, &format!("blog.{NAME}")).contains("Available: 0").then_some(()));
        assert_contains(&laptop.sh(next("app remove")).ok(), "Kept the volumes: postgres17");
        wait_page(world, "Available: 1");

        laptop.sh(next("volume backups")).ok();
        laptop.sh("floe exec -job db psql -U app -c 'DELETE FROM product'").ok();
        wait_page(world, "Available: 0");
        laptop.sh(next("restore -yes")).ok();
        wait_page(world, "Available: 1");
        for command in ["restore -undo", "volume drill", "repository check", "snapshot save"] {
            laptop.sh(next(command)).ok();
        }
        assert_eq!(blocks.next(), None, "the guides have commands that this test does not run");
    });
}

/// The indented commands of a section of a page.
fn commands(page: &str, section: &str) -> Vec<String> {
    let text = fs::read_to_string(format!("{REPOSITORY}/docs/{page}")).unwrap();
    let (_, rest) = text.split_once(&format!("\n## {section}\n")).unwrap();
    rest.split("\n## ").next().unwrap().split("\n\n").filter(|block| block.starts_with("    ")).map(str::to_owned).collect()
}

#[test]
fn the_app_of_the_last_release_moves_to_the_short_form_with_its_rows() {
    let (example, tools) = (format!("{REPOSITORY}/examples/django"), format!("{REPOSITORY}/crates/cli/tests/e2e/deploy"));
    prepare_example();
    crate::databases::slow::prepare_images();
    assert!(Command::new(format!("{tools}/docker")).args(["prepare", &example]).status().unwrap().success());
    world(|world| {
        let node = world.agent("n1").backs_up_to(&Repository::new(world)).set(|c| {
            c["client"]["advertise_ip"] = json!(HOST);
            c["client"]["images"]["sources"] = json!([IMAGES]);
        });
        let (_server, _caddy) = start_ingress(world, node);
        let (laptop, image) = (Workstation::new(world, &tools), format!("\"docker-archive:{IMAGES}/db-postgres17.tar\""));
        laptop.sh(&format!("rm -r ./*; git -c safe.directory='*' -C {REPOSITORY} archive 0b91ab73:examples/django | tar -x")).ok();
        laptop.edit("jobs.nix", "shop.example.com", NAME);
        laptop.edit("jobs.nix", "\"postgres:17\"", &image);
        laptop
            .sh("floe context add prod ssh://root@n1.example.com; floe var set nomad/apps/shop SECRET_KEY=first DB_PASSWORD=0123abcd")
            .ok();
        laptop.sh("floe deploy; floe exec -job db psql -U postgres -c \"INSERT INTO product VALUES ('a'), ('b')\"").ok();
        wait_page(world, "Products: 2");

        let [copy, deploy] = <[String; 2]>::try_from(commands("guide/long-form.md", "Move an app to the short form")).unwrap();
        laptop.sh(&copy).ok();
        laptop.sh(&format!("cp -r {example}/. .")).ok();
        laptop.edit("jobs.nix", "shop.example.com", NAME);
        laptop.edit("jobs.nix", "postgres = 17", &format!("postgres = {{ version = 17; image = {image}; }}"));
        laptop.sh("floe deploy -prune").fails(1, &["volume \"db\""]);
        laptop.sh(&deploy).ok();
        wait_page(world, "Products: 2");
        let owner = "floe console web -- printenv SECRET_KEY; floe exec -job db psql -U app -Atc 'ALTER TABLE product ADD price int; SHOW is_superuser'";
        assert_eq!(laptop.sh(owner).ok().replace('\r', ""), "first\nALTER TABLE\noff\n");
        laptop.sh("floe volume drill postgres17").ok();

        let page = fs::read_to_string(format!("{REPOSITORY}/docs/guide/long-form.md")).unwrap();
        let long = page.split("```").find_map(|block| block.strip_prefix("nix\nlet")).unwrap();
        let long = format!("let{long}").replace("app = \"shop\"", "app = \"long\"").replace("\"postgres:17\"", &image);
        fs::write(laptop.file("jobs.nix"), long.replace("shop.example.com", &format!("long.{NAME}"))).unwrap();
        laptop.sh("floe deploy").ok();
        eventually("the long form serves", || {
            crate::deploy::slow::page(world, &format!("long.{NAME}")).contains("Products: 0").then_some(())
        });
    });
}
