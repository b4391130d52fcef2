//! The manual's recipes for a new password, as written, under an app that connects for each request.

use super::{
    build_images,
    site::{Site, start_node},
};
use crate::world::{eventually, world};

const MANUAL: &str = include_str!("../../../../../../docs/reference/databases.md");

/// The job's lines and the commands of a section, where `tool` selects among several blocks of commands.
fn recipe(heading: &str, tool: &str) -> (&'static str, &'static str) {
    let section = MANUAL.split("\n### ").find(|section| section.starts_with(heading)).unwrap();
    let (nix, rest) = section.split_once("```nix\n").unwrap().1.split_once("```").unwrap();
    (nix, rest.split("\n\n").find(|block| block.starts_with("    ") && block.contains(tool)).unwrap())
}

fn changes_without_a_failed_request(image: &'static str) {
    build_images(&[image]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, image);
        let ((template, commands), env, mounts, port, client) = match site.preset() {
            "postgres" => (
                recipe("Two roles", "psql"),
                r#"env.POSTGRES_PASSWORD = key "ROOT";"#,
                r#""secrets/init:/docker-entrypoint-initdb.d""#,
                5432,
                "PGPASSWORD=$DB_PASSWORD psql -h $DB_HOST -U $DB_USER -qAt shop -c".to_owned(),
            ),
            client => (
                recipe("Two passwords", &format!("{client} -u")),
                r#"env.MYSQL_ROOT_PASSWORD = key "ROOT"; env.MYSQL_USER = "shop"; env.MYSQL_DATABASE = "shop";"#,
                "",
                3306,
                format!("MYSQL_PWD=$DB_PASSWORD {client} -h $DB_HOST -u shop -N shop -e"),
            ),
        };
        // An instance reports failures from its first success on, since it starts beside the database.
        let app = format!(
            "request() {{ {client} 'INSERT INTO t VALUES (1)'; }}; until request 2>/dev/null; do sleep 0.2; done; trap exit TERM INT; \
             for i in $(seq 9000); do if request; then echo served $DB_GENERATION; else echo FAILED; fi; sleep 0.1; done"
        );
        let jobs = format!(
            r#"job.db.group.db.network = {{ mode = "bridge"; port.sql.to = {port}; }};
  job.db.group.db.service = {{ name = "db"; port = "sql"; }};
  job.web.update.min_healthy_time = "2s";
  job.web.group.web = {{ count = 2; network.mode = "bridge"; task.web = {{
    inherit secret; driver = "docker"; config = {{ inherit image; command = "sh"; args = [ "-c" "{app}" ]; }};
    env = {{ DB_HOST = "db.service.floe"; DB_USER = key "DB_USER"; DB_PASSWORD = key "DB_PASSWORD"; DB_GENERATION = "\${{NOMAD_ALLOC_ID}}"; }};
  }}; }};"#
        );
        site.write("db", mounts, &format!("{env}\n{template}"), &jobs);
        site.sh("floe var set nomad/apps/shop ROOT=root-first DB_USER=shop_a DB_PASSWORD=old-secret; floe deploy").ok();
        site.wait();
        let as_app = |user: &str, password: &str, sql: &str| {
            site.inside(&format!("DB_HOST=127.0.0.1 DB_USER={user} DB_PASSWORD={password}; {client} '{sql}'"))
        };
        as_app("shop_a", "old-secret", "CREATE TABLE t (i int)").ok();
        let log = || site.sh("floe logs -all web 2>&1").ok();
        let instances = || log().lines().filter_map(|line| Some(line.split_once("served ")?.1.to_owned())).collect::<Vec<_>>();
        let have_served = |count: usize| (instances().into_iter().collect::<std::collections::BTreeSet<_>>().len() == count).then_some(());
        eventually("both instances serve", || have_served(2));
        site.sh("floe volume backup db").ok();

        let starts = || site.inside("cut -d ' ' -f 22 /proc/1/stat").ok();
        let started = starts();
        site.sh(&format!("OLD=old-secret NEW=new-secret\n{commands}")).ok();
        eventually("both new instances serve", || have_served(4));
        let served = instances().len();
        eventually("they go on without the old password", || (instances().len() > served + 10).then_some(()));
        let log = log();
        assert!(!log.contains("FAILED"), "{log}");
        assert_eq!(starts(), started, "the database has restarted");

        site.sh("floe volume backups -json db >earlier; floe volume backup db; floe volume drill db").ok();
        let earlier = format!("floe volume restore -yes -backup {} db", site.sh("cat earlier").json()[0]["ID"]);
        for line in ["true", &earlier] {
            site.sh(line).ok();
            site.wait();
            as_app("shop_b", "new-secret", "INSERT INTO t VALUES (2); ALTER TABLE t ADD j int; ALTER TABLE t DROP j").ok();
            let refused = as_app("shop_a", "old-secret", "SELECT 1");
            assert!(refused.stderr.contains("authentication failed") || refused.stderr.contains("Access denied"), "{refused:?}");
        }
    });
}

#[test]
fn postgres() {
    changes_without_a_failed_request("postgres17");
}

#[test]
fn mariadb() {
    changes_without_a_failed_request("mariadb11");
}

#[test]
fn mysql() {
    changes_without_a_failed_request("mysql8");
}
