//! The ways back from a disaster: which data a restore takes, and which times an archive offers.

use super::{
    data::{restorable_time, rfc3339},
    shop::{ARCHIVED, REPLICATED, Shop, now, on_machines},
};
use crate::{
    api::text,
    command::{FLOE, run},
    volume_backups::fixtures::assert_contains,
    world::eventually,
};
use serde_json::{Value, json};
use std::{fs, thread, time::Duration};

fn store(shop: &Shop<'_>) -> String {
    shop.world.dir().join("archive/shop/db").display().to_string()
}

fn generations(shop: &Shop<'_>) -> usize {
    fs::read_dir(format!("{}/backup", store(shop))).unwrap().count()
}

fn segments(shop: &Shop<'_>) -> Vec<String> {
    shop.sh(&format!("find {}/archive -name '*-*.zst' | sort", store(shop))).ok().lines().map(str::to_owned).collect()
}

fn set_writable(shop: &Shop<'_>, is_writable: bool) {
    shop.sh(&format!("find {} -mindepth 1 -type d -exec chmod u{}w {{}} +", store(shop), if is_writable { '+' } else { '-' })).ok();
}

fn insert(shop: &Shop<'_>, row: &str) {
    shop.sql("", &format!("INSERT INTO t VALUES ('{row}')"));
}

/// Deploys a single database with an archive on the third machine. Its archive has the row `first`.
fn open(shop: &Shop<'_>) {
    shop.declare(ARCHIVED, "patroni17", "db");
    shop.sh("for node in n1 n2; do floe node eligibility -disable $node; done; floe deploy").ok();
    shop.sh("for node in n1 n2; do floe node eligibility -enable $node; done").ok();
    insert(shop, "first");
    shop.await_archive(now());
}

/// Loses all machines, and returns what the recovery on new ones prints.
pub(super) fn lose_all_and_recover(shop: &Shop<'_>) -> String {
    let machines = &shop.machines;
    for index in (0..3).filter(|index| machines.all[*index].agent.is_running()) {
        machines.power_off(index, &[]);
    }
    machines.all.iter().for_each(|machine| fs::remove_dir_all(machine.agent.data()).unwrap());
    machines.boot(0);
    (1..3).for_each(|index| machines.join(index));
    shop.sh("floe operator recover -from-repository -confirm 2>&1").ok()
}

#[test]
fn a_rehearsal_only_reads_the_store_and_production_never_restores_its_data() {
    on_machines(&[], |shop| {
        open(shop);
        shop.sh("floe volume backup db").ok();
        shop.await_archive(now());
        let production: Value = serde_json::from_str(&fs::read_to_string(shop.machines.all[2].agent.config()).unwrap()).unwrap();
        let (host, copy) = (shop.world.host(), shop.world.dir().join("copy"));
        shop.sh(&format!("cp -a {} {}", text(&production["backup"]["repository"]), copy.display())).ok();
        let rehearsal = shop.world.agent("r").on(host).set(|c| {
            (c["name"], c["keyring"], c["backup"]) = (json!("n3"), production["keyring"].clone(), production["backup"].clone());
            (c["backup"]["repository"], c["client"]["images"]) = (json!(copy), production["client"]["images"].clone());
        });
        let rehearsal = rehearsal.start();
        let rehearse = |line: &str| {
            let mut command = shop.world.program("sh", &["-ec", &format!("'{FLOE}' {line} </dev/null")]);
            command.envs([("FLOE_ADDR", format!("http://{}", rehearsal.http())), ("FLOE_NAMESPACE", "shop".to_owned())]);
            host.run(|| run(command))
        };
        let archive = || {
            thread::sleep(Duration::from_millis(500));
            Some(rehearsal.api().try_get("/v1/failover/db?namespace=shop")?[0]["Archive"].clone())
        };
        assert_contains(&rehearse("operator recover -from-repository -confirm").ok(), &["from the archive up to"]);
        eventually("the rehearsal writes", || {
            rehearse("exec -job db psql -U shop -c \"INSERT INTO t VALUES ('rehearsal')\"").code.filter(|code| *code == 0)
        });
        eventually("the rehearsal finds the owner", || archive().filter(|archive| archive["OtherWriter"]["IsOwner"] == true));
        thread::sleep(Duration::from_secs(20));
        assert_eq!(generations(shop), 1);

        // It cannot tell a database that is stopped from one that is lost.
        shop.sh("floe job stop db").ok();
        thread::sleep(Duration::from_secs(120));
        eventually("the rehearsal has a base backup", || {
            archive().filter(|archive| !archive["BaseBackupTime"].as_str().unwrap().starts_with('0'))
        });
        assert_eq!(generations(shop), 2);
        shop.sh("floe job start db").ok();
        insert(shop, "later");
        shop.await_archive(now());
        assert_eq!(shop.archive().other_writer.map(|other| other.is_owner), Some(false));
        for at in [rfc3339(shop, shop.archive().until.0 as f64 / 1e9), "latest".to_owned()] {
            shop.sh(&format!("floe volume restore -yes -at {at} db")).ok();
            assert_eq!(Vec::from_iter(shop.rows("")), ["first", "later"]);
        }
    });
}

#[test]
fn a_lost_database_gets_its_dump_or_its_archive_whichever_is_newer() {
    on_machines(&[], |shop| {
        open(shop);
        shop.declare(&format!(r#"{ARCHIVED} constraint = {{ attribute = "\${{node.unique.name}}"; value = "n3"; }};"#), "patroni17", "db");
        shop.sh("floe deploy").ok();
        shop.sh("floe volume restore -yes -at '' db").fails(1, &["-at \"\""]);
        for (convert, cause) in [("sed 's/$/\\r/'", "CRLF"), ("iconv -t UTF-16", "UTF-16")] {
            shop.sh(&format!("floe exec -job db pg_dump -U shop </dev/null | {convert} | floe volume restore -yes -file - db"))
                .fails(1, &[cause]);
        }
        shop.sh("floe deploy -stage past -from shop -at ''").fails(1, &["-at \"\""]);
        set_writable(shop, false);
        insert(shop, "dumped");
        shop.sh("floe volume backup db").ok();
        shop.machines.power_off(2, &[]);
        let replace = || Some(shop.sh("sleep 1; floe node replace -yes -with n2 n3 2>&1")).filter(|outcome| outcome.code == Some(0));
        assert_contains(&eventually("the node is replaced", replace).stdout, &["the archive's end (", "Restored backup"]);
        assert_eq!(Vec::from_iter(shop.rows("")), ["dumped", "first"]);

        set_writable(shop, true);
        insert(shop, "archived");
        shop.sh("floe volume backup db").ok();
        insert(shop, "last");
        shop.await_archive(now());
        assert_contains(&lose_all_and_recover(shop), &["the archive's end, or the backup of", "from the archive up to"]);
        assert_eq!(Vec::from_iter(shop.rows("")), ["archived", "dumped", "first", "last"]);
    });
}

#[test]
fn a_recovery_takes_a_dump_that_is_newer_than_a_stalled_archive() {
    on_machines(&[], |shop| {
        open(shop);
        shop.await_archive(now());
        set_writable(shop, false);
        insert(shop, "dumped");
        shop.sh("floe volume backup db").ok();
        assert_contains(&lose_all_and_recover(shop), &["from backup"]);
        assert_eq!(Vec::from_iter(shop.rows("")), ["dumped", "first"]);
    });
}

#[test]
fn an_idle_database_without_a_dump_makes_no_log_and_can_be_restored() {
    on_machines(&[], |shop| {
        open(shop);
        // The checkpoint and the vacuum after the first writes may end one more segment.
        let (before, idle) = (segments(shop).len(), now() + 100.0);
        thread::sleep(Duration::from_secs(100));
        shop.await_archive(idle);
        assert!(segments(shop).len() <= before + 1, "{:?}", segments(shop));
        shop.sh(&format!("floe volume restore -yes -at {} db", rfc3339(shop, idle))).ok();
        insert(shop, "second");
        shop.await_archive(now());
        assert!(!lose_all_and_recover(shop).contains("no backup"));
        assert_eq!(Vec::from_iter(shop.rows("")), ["first", "second"]);
    });
}

#[test]
fn a_hole_is_shown_and_a_restore_names_the_nearest_times() {
    on_machines(&[], |shop| {
        open(shop);
        let before = restorable_time(shop);
        shop.await_archive(before);
        let kept = segments(shop);
        // The server has no copy of the lost segment after this.
        for row in ["lost", "after"] {
            insert(shop, row);
            shop.sql("", "SELECT pg_switch_wal()");
            shop.sql("", "CHECKPOINT");
            thread::sleep(Duration::from_secs(2));
        }
        let (inside, lost) = (now().floor() - 1.0, segments(shop).into_iter().find(|name| !kept.contains(name)).unwrap());
        fs::remove_file(lost).unwrap();
        shop.sh("floe job restart -yes db").ok();
        let hole = eventually("the hole has an end", || shop.archive().holes.pop().filter(|hole| !hole.until.is_never()));
        assert!((before..inside).contains(&(hole.from.0 as f64 / 1e9)), "{hole:?}");
        assert_eq!(shop.sh("floe failover status db").ok().matches("Z to ").count(), 2);
        shop.sh(&format!("floe volume restore -yes -at {} db", rfc3339(shop, inside))).fails(1, &["a hole", &hole.until.to_string()]);
        for (time, rows) in [(hole.until, &["after", "first", "lost"][..]), (hole.from, &["first"])] {
            shop.sh(&format!("floe volume restore -yes -at {time} db")).ok();
            assert_eq!(Vec::from_iter(shop.rows("")), rows);
        }
    });
}

#[test]
fn the_log_of_a_former_primary_reaches_the_store() {
    on_machines(&[], |shop| {
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        shop.await_members();
        restorable_time(shop);
        set_writable(shop, false);
        insert(shop, "waiting");
        shop.sql("", "SELECT pg_switch_wal()");
        let time = restorable_time(shop);
        insert(shop, "after");
        shop.sql("", "SELECT pg_switch_wal()");
        shop.sh("floe failover switchover db").ok();
        set_writable(shop, true);
        shop.await_archive(now());
        assert_eq!(shop.archive().holes, []);
        shop.sh(&format!("floe volume restore -yes -at {} db", rfc3339(shop, time))).ok();
        assert_eq!(Vec::from_iter(shop.rows("")), ["waiting"]);
    });
}

#[test]
fn a_base_backup_with_a_damaged_page_is_a_problem_and_can_be_restored() {
    on_machines(&[], |shop| {
        shop.declare(super::shop::PLAIN, "patroni17", "db");
        shop.sh("floe deploy").ok();
        insert(shop, "first");
        let index = shop.sql("", "SELECT pg_relation_filepath('t_pkey')").trim().to_owned();
        shop.sh("floe job stop db").ok();
        let damage = format!("pg_checksums --enable && printf x | dd of=$PGDATA/{index} bs=1 seek=12000 conv=notrunc");
        shop.sh(&format!("floe console db -- sh -c '{damage}' </dev/null")).ok();
        shop.declare(ARCHIVED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        let problems = || Some(shop.sh("sleep 1; floe problems -json || true").ok()).filter(|open| open.contains("archive-damaged"));
        assert_contains(&eventually("the damage is a problem", problems), &[&index]);
        assert_contains(&shop.sh("floe volume restore -yes -at latest db 2>&1").ok(), &["damaged pages"]);
        assert_eq!(shop.sql("", "SET enable_indexonlyscan = off; SELECT id FROM t"), "first\n");
    });
}
