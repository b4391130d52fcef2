//! The schemas in `../schemas` go through backup, drill, restore, stage and upgrade, and their roles must work after each.

use super::{
    build_images,
    site::{SCHEMAS, Site, start_node},
};
use crate::{command::Outcome, volume_backups::fixtures::assert_contains, world::world};
use std::fs;

/// The scripts of release 0b91ab73, which write dumps without facts.
const BASIC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/0b91ab73/presets");
const INIT: &str = r#""local/init:/docker-entrypoint-initdb.d""#;

impl Site<'_> {
    fn script(self) -> &'static str {
        if self.preset() == "postgres" { "postgres" } else { "mysql" }
    }

    fn write_table(self, volume: &str) {
        let task = if self.preset() == "postgres" {
            self.world.file("shop/init.sh", fs::read_to_string(format!("{SCHEMAS}/postgres-init.sh")).unwrap());
            r#"env = { POSTGRES_DB = "app"; POSTGRES_PASSWORD = key "ROOT"; WEB_PASSWORD = key "WEB"; PGHOST = "db.invalid"; };
            template = { data = builtins.readFile ./init.sh; destination = "local/init/init.sh"; };"#
        } else {
            r#"env = { MYSQL_DATABASE = "app"; MYSQL_USER = "web"; MYSQL_PASSWORD = key "WEB"; WEB_PASSWORD = key "WEB";
              MYSQL_ROOT_PASSWORD = key "ROOT"; };"#
        };
        self.write(volume, if self.preset() == "postgres" { INIT } else { "" }, task, "");
    }

    fn table(self, arguments: &str) -> String {
        self.wait();
        self.sh(&format!(r#"floe exec -i -job db sh -c "$(cat {SCHEMAS}/run)" - {arguments} <{SCHEMAS}/{}.sql"#, self.script())).ok()
    }

    fn deploy_table(self) {
        self.write_table("db");
        self.sh("floe var set nomad/apps/shop ROOT=root-first WEB=web-first; floe deploy").ok();
        self.table("create");
    }

    fn assert_works(self, skipped: &str) {
        assert_contains(&self.table(&format!("use {skipped}")), &[" works"]);
        self.assert_no_crash();
    }

    /// Backs up, and returns the dump without what differs between equal servers: random keys, salts, the grant on a dropped table,
    /// and a character set that MySQL spells out after a load.
    fn comparable_dump(self) -> Vec<String> {
        let dump = self.sh("floe volume backup db >&2; floe volume dump db").ok();
        let is_stable = |line: &&str| !["restrict ", "PASSWORD '", "IDENTIFIED ", "`gone`"].iter().any(|part| line.contains(part));
        dump.lines().filter(is_stable).map(|line| line.replace("CHARACTER SET utf8mb4 ", "")).collect()
    }

    fn restore_file(self, flags: &str) -> Outcome {
        self.sh(&format!("floe volume restore -yes {flags} db"))
    }

    fn count(self, database: &str, table: &str) -> String {
        self.wait();
        self.sql(database, &format!("SELECT count(*) FROM {table};")).ok().trim().to_owned()
    }
}

fn life_cycle(images: [&'static str; 2]) {
    build_images(&images);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, images[0]);
        site.deploy_table();
        site.assert_works("");
        let saved = site.comparable_dump();
        site.sh("floe volume drill db").ok();
        site.assert_works("");

        site.sh("floe volume restore -yes db").ok();
        site.wait();
        let restored = site.comparable_dump();
        let only = |all: &[String], other: &[String]| all.iter().filter(|line| !other.contains(line)).cloned().collect::<Vec<_>>();
        assert_eq!(only(&saved, &restored), only(&restored, &saved));
        site.assert_works("");

        let stage = Site { flags: "-stage=qa", ..site };
        stage.sh("floe stage create qa; floe var set nomad/apps/shop ROOT=root-other WEB=web-other; floe deploy -from shop").ok();
        stage.assert_works("");
        let login = match site.preset() {
            "postgres" => "PGPASSWORD=web-first psql -h 127.0.0.1 -U web app".to_owned(),
            client => format!("{client} -h 127.0.0.1 -u web -pweb-first app"),
        };
        assert_contains(&stage.inside(&format!("! {login} 2>&1")).ok(), &[if site.preset() == "postgres" { "failed" } else { "denied" }]);
        site.sh("floe stage remove -yes qa").ok();

        site.sh("floe volume dump db >by-old-tools").ok();
        let site = Site::new(world, images[1]);
        site.write_table("newer");
        assert_contains(&site.sh("floe deploy -upgrade db").ok(), &["a dump by the new image's tools"]);
        site.assert_works("");
        assert_eq!(site.sh("floe volume backups -json newer").json().to_string().matches(r#""dump""#).count(), 1);
        site.sh("floe volume drill newer").ok();

        // An upgrade falls back to such a dump.
        site.sh("floe volume restore -yes -file by-old-tools newer").ok();
        site.assert_works("");
    });
}

#[test]
fn postgres_13_to_17() {
    life_cycle(["postgres13", "postgres17"]);
}

#[test]
fn postgres_15_to_18() {
    life_cycle(["postgres15", "postgres18"]);
}

#[test]
fn mariadb_10_to_11() {
    life_cycle(["mariadb", "mariadb11"]);
}

#[test]
fn mysql_8_to_9() {
    life_cycle(["mysql8", "mysql9"]);
}

/// Inputs that differ between the servers.
struct Mishaps {
    image: &'static str,
    /// The schemas of which the dumps of [`BASIC`] lack a part.
    incomplete: &'static str,
    /// Writes one database to standard output, with an owner or definer that a new server lacks.
    export: &'static str,
    /// A table of that database.
    exported: &'static str,
    /// Makes the rows of table `victim` in database `app` unreadable.
    damage: &'static str,
}

fn way_on(mishaps: Mishaps) {
    build_images(&[mishaps.image]);
    world(|world| {
        world.expect_errors(&["ERROR 1064"]);
        let _node = start_node(world);
        let site = Site::new(world, mishaps.image);
        site.deploy_table();
        site.table("use");
        world.file("shop/export.sh", mishaps.export);
        site.sh(r#"floe exec -job db sh -ec "$(cat export.sh)" >export; floe volume backup db; floe volume dump db >dump"#).ok();

        // That release fails on a view of a dropped table, and dumps the host that PGHOST names.
        site.sql("app", if site.preset() == "postgres" { "" } else { "DROP VIEW leftovers.of_gone;" }).ok();
        site.sh(&format!(r#"floe exec -job db env -u PGHOST sh -c "$(cat {BASIC}/{}.sh)" - dump >old"#, site.script())).ok();
        site.restore_file("-file old").ok();
        site.assert_works(mishaps.incomplete);

        site.sh("gzip -k dump; head -n 60 dump >short; sed 's/^CREATE TABLE [^ ]*\\(cache\\|legacy\\)[` ]/broken &/' dump >broken").ok();
        site.sh("sed -i 's/^CREATE UNLOGGED TABLE/broken &/' broken").ok();
        site.restore_file("-file dump.gz").fails(1, &["gzip"]);
        site.restore_file("-file short").fails(1, &["cut off"]);
        site.restore_file("-file broken").fails(1, &["ERROR", "syntax", "-ignore-errors"]);
        site.restore_file("-ignore-errors -file broken").fails(0, &["syntax"]);
        site.assert_works("warehouse gitea nextcloud");

        site.restore_file("-file dump").ok();
        site.wait();
        site.sql("app", "CREATE TABLE victim (i int); INSERT INTO victim VALUES (1);").ok();
        site.inside(mishaps.damage).ok();
        site.sh("floe volume backup db").fails(1, &["victim", "damaged"]);
        site.assert_no_crash();
        let backups = site.sh("floe volume backups -all -json db").json();
        let partial = backups.as_array().unwrap().iter().find(|backup| backup.to_string().contains("partial")).unwrap();
        site.sh(&format!("floe volume restore -yes -backup {} db", partial["ID"])).ok();
        site.assert_works("");

        site.restore_file("-file export").fails(0, &[if site.preset() == "postgres" { "django" } else { "mig@%" }]);
        site.wait();
        let write = match site.preset() {
            "postgres" => "PGPASSWORD=$WEB_PASSWORD psql -h 127.0.0.1 -U web app -c 'INSERT INTO auth_user DEFAULT VALUES'".to_owned(),
            client => format!("{client} -h 127.0.0.1 -u web -p$WEB_PASSWORD app -e 'INSERT INTO t (i) VALUES (2)'"),
        };
        let before: u32 = site.count("app", mishaps.exported).parse().unwrap();
        site.inside(&write).ok();
        assert!(before > 0 && site.count("app", mishaps.exported) == (before + 1).to_string(), "{before}");
    });
}

#[test]
fn postgres_loads_earlier_broken_partial_and_foreign_dumps() {
    way_on(Mishaps {
        image: "postgres17",
        incomplete: "postgres",
        export: "unset PGHOST; pg_dump -U postgres --format=custom django",
        exported: "auth_user",
        damage: r#"unset PGHOST; rm "$PGDATA/$(psql -U postgres -qAt app -c CHECKPOINT -c "SELECT pg_relation_filepath('victim')")""#,
    });
}

#[test]
fn mariadb_loads_earlier_broken_partial_and_foreign_dumps() {
    way_on(Mishaps {
        image: "mariadb11",
        incomplete: "history",
        export: "mariadb-dump -u root -p$MYSQL_ROOT_PASSWORD app",
        exported: "by_root",
        damage: "mariadb -u root -p$MYSQL_ROOT_PASSWORD app -e 'ALTER TABLE victim DISCARD TABLESPACE'",
    });
}

#[test]
fn mysql_loads_earlier_broken_partial_and_foreign_dumps() {
    way_on(Mishaps {
        image: "mysql8",
        incomplete: "routines leftovers nextcloud gitea 'odd$x=é;--'",
        export: "mysqldump -u root -p$MYSQL_ROOT_PASSWORD app",
        exported: "by_root",
        damage: "mysql -u root -p$MYSQL_ROOT_PASSWORD app -e 'ALTER TABLE victim DISCARD TABLESPACE'",
    });
}

#[test]
fn an_upgrade_that_would_lock_out_an_account_is_undone() {
    build_images(&["mysql8", "mysql9"]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, "mysql8");
        let env = r#"env = { MYSQL_DATABASE = "app"; MYSQL_USER = "web"; MYSQL_PASSWORD = key "WEB"; MYSQL_ROOT_PASSWORD = key "ROOT"; };"#;
        let native = r#"template = { destination = "local/etc/my.cnf"; data = "[mysqld]\nmysql_native_password=ON\n"; };"#;
        site.write("db", r#""local/etc/my.cnf:/etc/mysql/my.cnf""#, &format!("{env} {native}"), "");
        site.sh("floe var set nomad/apps/shop ROOT=root-first WEB=web-first; floe deploy").ok();
        site.wait();
        let plugin = "IDENTIFIED WITH mysql_native_password BY 'web-first'";
        site.sql("app", &format!("CREATE TABLE t (i int); CREATE USER legacy {plugin}; ALTER USER web {plugin};")).ok();
        Site::new(world, "mysql9").write("db9", "", env, "");
        let error = site.sh("floe deploy -upgrade db").fails(1, &["`legacy`@`%` cannot log in", "nothing was upgraded"]);
        assert!(!error.contains("`web`"), "{error}");
        site.sql("app", "ALTER USER legacy IDENTIFIED WITH caching_sha2_password BY 'legacy';").ok();
        site.sh("floe deploy -upgrade db").ok();
        site.wait();
        let version = "mysql -h 127.0.0.1 -u legacy -plegacy -e 'DO 0'; mysql -h 127.0.0.1 -u web -pweb-first -Ne 'SELECT version()'";
        assert!(site.inside(version).ok().starts_with("9."));
    });
}

fn random_root_password(image: &'static str) {
    build_images(&[image]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, image);
        let task = r#"env = { MYSQL_DATABASE = "app"; MYSQL_USER = "web"; MYSQL_PASSWORD = key "WEB"; MYSQL_RANDOM_ROOT_PASSWORD = "yes"; };
          template.destination = "local/init/schema.sql";
          template.data = "CREATE TABLE t (i int); CREATE VIEW v AS SELECT * FROM t; CREATE PROCEDURE p() INSERT INTO t VALUES (1);";"#;
        site.write("db", INIT, task, "");
        site.sh("floe var set nomad/apps/shop WEB=web-first; floe deploy").ok();
        let add_row = || {
            site.wait();
            site.inside(&format!("{} -h 127.0.0.1 -u web -pweb-first -N app -e 'CALL p(); SELECT count(*) FROM v'", site.preset())).ok()
        };
        assert_eq!(add_row(), "1\n");
        site.sh("floe volume backup db").fails(0, &["root@localhost", "procedure `app`.`p`"]);
        assert_eq!(add_row(), "2\n");
        site.sh("floe volume drill db; floe volume restore -yes db").ok();
        assert_eq!(add_row(), "2\n");
    });
}

#[test]
fn mariadb_with_a_random_root_password() {
    random_root_password("mariadb");
}

#[test]
fn mysql_with_a_random_root_password() {
    random_root_password("mysql8");
}

#[test]
fn a_backup_says_what_it_lacks_and_fails_on_the_wrong_volume() {
    build_images(&["postgres15"]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, "postgres15");
        site.write("db", "", r#"env.POSTGRES_PASSWORD = key "ROOT";"#, "");
        site.sh("floe var set nomad/apps/shop ROOT=root-first; floe deploy").ok();
        site.wait();
        assert!(!site.sh("floe volume backup db").fails(0, &[]).contains("lacks"));
        site.sql("postgres", "ALTER SYSTEM SET work_mem = '9MB'; CREATE USER web; CREATE TABLE t (); GRANT SELECT ON t TO web;").ok();
        site.sh("floe volume backup db").fails(0, &["ALTER SYSTEM", "work_mem"]);
        site.sh("floe volume dump db >dump; sed -i '/^GRANT SELECT/d' dump").ok();
        site.restore_file("-file dump").fails(0, &["no longer true", r#"SELECT on "public"."t""#]);

        site.write("db", "", r#"env = { POSTGRES_PASSWORD = key "ROOT"; PGDATA = "/tmp/data"; };"#, "");
        site.sh("floe deploy >&2").fails(2, &["a restart loses it", "/tmp/data"]);
        site.wait();
        site.sh("floe volume backup db").fails(1, &["/tmp/data", "not on the volume"]);
    });
}

#[test]
fn sqlite_with_the_apps_collation_a_foreign_file_and_a_damaged_database() {
    build_images(&["sqlite"]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, "sqlite");
        site.write("db", "", r#"env.INIT_SQL = "CREATE TABLE t (s text); INSERT INTO t VALUES (1)";"#, "");
        site.sh("floe var set nomad/apps/shop UNUSED=unused; floe deploy").ok();
        site.inside(
            "cd /data; sqlite3 own.db 'CREATE TABLE t (s text); INSERT INTO t VALUES (1); CREATE INDEX i ON t (s COLLATE nocase)' \
               '.dbconfig defensive off' 'PRAGMA writable_schema = ON' \"UPDATE sqlite_master SET sql = replace(sql, 'nocase', 'mine')\"
             sqlite3 big.db 'CREATE TABLE t AS SELECT value FROM generate_series(1, 9000)'
             mkdir files; chown -R 999:999 .; echo kept >files/foreign",
        )
        .ok();
        site.write("db", "", r#"user = "999:999";"#, "");
        // The image would give a new volume to root.
        site.sh("floe deploy; floe volume backup db; floe volume drill db").fails(0, &["own.db", "collations"]);
        site.write("db", "", "", "");
        site.sh("floe deploy").ok();

        site.inside("dd if=/dev/zero of=/data/big.db bs=4096 seek=5 count=1 conv=notrunc").ok();
        site.sh("floe volume backup db").fails(1, &["big.db", "damaged"]);
        site.sh("floe volume dump db >dump; tar -xf dump ./big.db; head -c 9000 dump >short").ok();
        site.restore_file("-file big.db").fails(1, &["tar -cf"]);
        site.restore_file("-file short").fails(1, &["-ignore-errors"]);
        site.restore_file("-file dump").ok();
        assert_eq!(site.inside("cd /data; cat files/foreign; sqlite3 big.db 'SELECT count(*) FROM t'").ok(), "kept\n9000\n");
    });
}

/// A Nix task has only the tools that its job lists. A backup without them could check neither the data directory nor the accounts.
#[test]
fn a_backup_in_a_task_that_lacks_a_tool_fails_and_names_it() {
    build_images(&["postgres15", "mariadb", "sqlite"]);
    for image in ["postgres15", "mariadb", "sqlite"] {
        world(|world| {
            let _node = start_node(world);
            let site = Site::new(world, image);
            // Without the permission to execute it, `od` is no command.
            let task = r#"template = { data = "none"; destination = "local/od"; perms = "644"; };
              env = { POSTGRES_PASSWORD = key "ROOT"; MYSQL_ROOT_PASSWORD = key "ROOT"; MYSQL_DATABASE = "app"; MYSQL_USER = "web";
                INIT_SQL = "CREATE TABLE t (n int); INSERT INTO t VALUES (1)"; };"#;
            site.write("db", r#""local/od:/usr/bin/od""#, task, "");
            site.sh("floe var set nomad/apps/shop ROOT=root-first; floe deploy").ok();
            if image != "sqlite" {
                site.wait();
            }
            site.sh("floe volume backup db").fails(1, &["needs these tools on the task's PATH: od"]);
        });
    }
}

#[test]
fn postgres_on_another_port_with_a_database_of_its_init_script_and_a_log_on_another_volume() {
    build_images(&["postgres15"]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, "postgres15");
        let task = r#"env = { POSTGRES_PASSWORD = key "ROOT"; INIT_SQL = "CREATE DATABASE shop; ALTER SYSTEM SET port = 5433"; };"#;
        site.write("db", "", task, "");
        site.sh("floe var set nomad/apps/shop ROOT=root-first; floe deploy").ok();
        let psql =
            |sql: &str| site.inside(&format!("until pg_isready -q -p 5433; do sleep 1; done; psql -p 5433 -U postgres -qAt shop {sql}"));
        psql("-c 'CREATE TABLE t AS SELECT 7'").ok();
        site.sh("floe volume backup db; floe exec -job db pg_dump -p 5433 -U postgres shop >one.sql").ok();
        site.restore_file("-file one.sql").fails(0, &[r#"into database "shop""#]);
        assert_eq!(psql("-c 'TABLE t'").ok(), "7\n");

        site.inside(r#"mv "$PGDATA/pg_wal" "$PGDATA/wal"; cp -a "$PGDATA/wal" /tmp/wal; ln -s /tmp/wal "$PGDATA/pg_wal""#).ok();
        site.sh("floe volume backup db").fails(0, &["pg_wal is on another volume"]);
        site.write("second", "", r#"env = { POSTGRES_PASSWORD = key "ROOT"; POSTGRES_INITDB_WALDIR = "/tmp/wal"; };"#, "");
        site.sh("floe deploy -leave db").fails(0, &["cannot load a dump", "POSTGRES_INITDB_WALDIR"]);
    });
}

#[test]
fn mariadb_is_probed_and_dumped_during_its_first_start() {
    build_images(&["mariadb"]);
    world(|world| {
        let _node = start_node(world);
        let site = Site::new(world, "mariadb");
        let task = r#"env = { MYSQL_ROOT_PASSWORD = key "ROOT"; MYSQL_DATABASE = "app"; MYSQL_USER = "web";
          INIT_SQL = "DO sleep(5); CREATE TABLE late (n int)"; };"#;
        site.write("db", "", task, "");
        assert!(!site.sh("floe var set nomad/apps/shop ROOT=root-first; floe deploy").fails(0, &[]).contains("may fail"));
        site.sh("floe volume backup db; floe volume dump db >dump; grep -q 'CREATE TABLE .late.' dump").ok();
    });
}
