//! The three volumes as one database: conversion, dumps, archives, stages, upgrades and the loss of machines.

use super::shop::{PLAIN, REPLICATED, Shop, now, on_machines};
use crate::world::eventually;
use std::{fs, thread, time::Duration};

pub(super) fn rfc3339(shop: &Shop<'_>, seconds: f64) -> String {
    shop.sh(&format!("date -u -d @{seconds:.0} +%FT%TZ")).ok().trim().to_owned()
}

/// Returns a whole second in which the archive has a base backup behind it.
pub(super) fn restorable_time(shop: &Shop<'_>) -> f64 {
    shop.await_archive(0.0);
    thread::sleep(Duration::from_secs(3));
    let time = now().floor();
    thread::sleep(Duration::from_secs(2));
    time
}

#[test]
fn one_deploy_converts_a_database_and_another_takes_that_back() {
    on_machines(&[], |shop| {
        shop.declare(PLAIN, "postgres17", "db");
        shop.sh("floe deploy").ok();
        shop.start_writers();
        shop.await_writes(&[0, 1, 2]);
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        shop.settle();
        shop.verify();
        shop.sh("floe failover switchover db").ok();
        let primary = shop.settle();
        let node = |index: usize| shop.machines.all[index % 3].agent.name();
        shop.sh(&format!("floe failover rebuild -yes -node {} db", node(primary))).fails(1, &["that member is the primary"]);
        shop.sh(&format!("floe failover force -yes -node {} db", node(primary + 1))).fails(1, &["the database has a primary"]);
        shop.sh(&format!("floe failover rebuild -yes -node {} db", node(primary + 1))).ok();
        eventually("the standby is copied", || {
            (shop.status(0)?["Members"].as_array()?.iter().any(|m| m["Role"] == "behind")).then_some(())
        });
        shop.settle();
        shop.declare(PLAIN, "postgres17", "db");
        shop.sh("floe deploy").ok();
        shop.await_writes(&[0, 1, 2]);
        shop.verify();
        assert_eq!(shop.sql("", "SELECT slot_name FROM pg_replication_slots"), "");
    });
}

#[test]
fn the_database_goes_back_to_a_dump_and_to_a_time() {
    on_machines(&[], |shop| {
        shop.open();
        shop.sql("", "CREATE TABLE dumped ()");
        shop.sh("floe volume backup db").ok();
        shop.sh("floe volume drill db").ok();
        shop.sql("", "CREATE TABLE archived ()");
        let time = restorable_time(shop);
        let at = rfc3339(shop, time);
        shop.sh("floe failover switchover db").ok();
        shop.sql("", "DROP TABLE archived");
        shop.sh("floe volume restore -yes -at 2020-01-01T00:00:00Z db").fails(1, &["begins at"]);
        shop.sh("floe volume restore -yes -at 2100-01-01T00:00:00Z db").fails(1, &["future"]);
        shop.await_archive(time);
        let tables = |flags| shop.sql(flags, "SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_stat_user_tables").trim().to_owned();
        let assert_is_at_time = |flags| {
            let (rows, acks) = (shop.rows(flags), shop.all_acks());
            assert!(acks.iter().filter(|ack| ack.received < time).all(|ack| rows.contains(&ack.row)));
            assert!(acks.iter().filter(|ack| ack.sent > time && ack.sent < time + 2.0).all(|ack| !rows.contains(&ack.row)));
            assert_eq!(tables(flags), "archived dumped t");
        };
        shop.sh(&format!("floe deploy -stage past -from shop -at {at}")).ok();
        assert_is_at_time("-stage past");
        shop.sh("floe stage remove -yes past").ok();
        shop.verify();

        shop.sh(&format!("floe volume restore -yes -at {at} db")).ok();
        shop.settle();
        assert_is_at_time("");
        shop.sh("floe volume restore -yes db").ok();
        shop.settle();
        assert_eq!(tables(""), "dumped t");
        shop.forget_acks();
        shop.sh("floe failover switchover db").ok();
        shop.settle();
        shop.verify();
    });
}

#[test]
fn an_app_in_the_short_form_keeps_its_password_through_a_restore() {
    const APP: &str = r#"let image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar"; in {
      app = { inherit image; name = "shop"; postgres = { inherit image; version = 17; count = 3; archive = true; }; workers.w = "sleep 1d"; };
      job.w.update.min_healthy_time = "1s";
    }"#;
    on_machines(&[], |shop| {
        let sql = |query: &str| {
            let line = format!("floe exec -job w psql -qAtc '{query}' </dev/null");
            eventually(query, || Some(shop.sh(&line)).filter(|outcome| outcome.code == Some(0))).ok()
        };
        shop.world.file("shop/jobs.nix", APP);
        let output = shop.sh("floe deploy 2>&1").ok();
        assert!(!output.contains('✗'), "{output}");
        sql("CREATE TABLE t AS SELECT 1");
        let time = restorable_time(shop);
        shop.sh("floe var set nomad/apps/shop DB_PASSWORD=other").ok();
        sql("DROP TABLE t");
        shop.await_archive(time);
        shop.sh(&format!("floe volume restore -yes -at {} postgres17", rfc3339(shop, time))).ok();
        assert_eq!(sql("TABLE t"), "1\n");
    });
}

#[test]
fn an_app_is_deployed_and_migrated_while_a_member_has_no_node() {
    const APP: &str = r#"let image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar"; in {
      app = { inherit image; name = "shop"; postgres = { inherit image; version = 17; count = 3; }; workers.w = "sleep 1d";
        migrate = "psql -c 'CREATE TABLE first ()'"; };
      job.w.update.min_healthy_time = "1s";
    }"#;
    on_machines(&[], |shop| {
        shop.world.file("shop/jobs.nix", APP);
        shop.sh("floe deploy").ok();
        // The first machine runs the commands.
        if shop.await_members() == 0 {
            shop.sh("floe failover switchover -namespace shop db").ok();
        }
        // Without the primary, the deploy begins before the failover has ended.
        shop.machines.power_off(shop.await_members(), &[]);
        eventually("the node is down", || shop.sh("sleep 1; floe node status").stdout.contains("down").then_some(()));
        let output = shop.sh("sed -i 's/first/second/; s/1d/2d/' jobs.nix; floe deploy 2>&1").ok();
        assert!(output.contains("only 2 of its 3 members work") && !output.contains("claim delete"), "{output}");
        shop.sh("floe exec -job w psql -c 'TABLE second' </dev/null").ok();
    });
}

#[test]
fn an_upgrade_loads_the_dump_into_new_members() {
    on_machines(&[], |shop| {
        shop.declare(PLAIN, "postgres15", "db");
        shop.sh("floe deploy").ok();
        shop.sql("", "INSERT INTO t VALUES ('first')");
        for (old, new) in [("db", "second"), ("second", "third")] {
            shop.declare(REPLICATED, "patroni17", new);
            shop.sh(&format!("floe deploy -upgrade {old}")).ok();
            shop.sql("", &format!("INSERT INTO t VALUES ('{new}')"));
            shop.sh("floe failover switchover db").ok();
        }
        assert_eq!(Vec::from_iter(shop.rows("")), ["first", "second", "third"]);
        shop.sh("floe volume backup third").ok();
        thread::sleep(Duration::from_secs(30));
        let output = super::recovery::lose_all_and_recover(shop);
        assert_eq!(output.matches("Restored").count(), 3, "{output}");
        assert_eq!(Vec::from_iter(shop.rows("")), ["first", "second", "third"]);
    });
}

#[test]
fn one_machine_is_replaced_and_then_all_are_lost() {
    on_machines(&[], |shop| {
        let machines = &shop.machines;
        let wipe = |index: usize| fs::remove_dir_all(machines.all[index].agent.data()).unwrap();
        shop.open();
        shop.sh("floe volume backup db").ok();
        machines.power_off(2, &[]);
        wipe(2);
        shop.await_writes(&[0, 1]);
        let replace = || Some(shop.sh("floe node replace -yes -with n1 n3 2>&1")).filter(|outcome| outcome.code == Some(0));
        assert!(eventually("the node is replaced", replace).stdout.contains("has only 2 of its 3 members"));
        machines.join(2);
        shop.settle();
        shop.verify();

        let time = restorable_time(shop);
        shop.await_archive(time);
        (0..3).for_each(|index| machines.power_off(index, &[]));
        let acks = shop.all_acks();
        (0..3).for_each(wipe);
        machines.boot(0);
        (1..3).for_each(|index| machines.join(index));
        shop.sh("floe operator recover -from-repository -confirm").ok();
        shop.settle();
        let rows = shop.rows("");
        assert!(acks.iter().filter(|ack| ack.received < time).all(|ack| rows.contains(&ack.row)));
    });
}

#[test]
fn an_image_without_the_programs_leaves_the_database_alone() {
    on_machines(&[], |shop| {
        shop.declare(PLAIN, "postgres15", "db");
        shop.sh("floe deploy").ok();
        shop.sql("", "INSERT INTO t VALUES ('kept')");
        shop.declare(&REPLICATED.replace("count = 3", "count = 4"), "patroni17", "db");
        shop.sh("floe deploy").fails(1, &["each of its 4 members"]);
        for (image, reason) in [("postgres15", "has no patroni"), ("patroni15", "use Patroni 4")] {
            shop.declare(REPLICATED, image, "db");
            let outcome = shop.sh("floe deploy 2>&1");
            assert!(outcome.code != Some(0) && outcome.stdout.contains(reason), "{}", outcome.stdout);
            assert_eq!(Vec::from_iter(shop.rows("")), ["kept"]);
        }
    });
}

#[test]
fn a_single_database_outlasts_a_full_archive_and_goes_back() {
    on_machines(&[], |shop| {
        let store = shop.world.dir().join("archive").display().to_string();
        shop.declare(r#"backup = { database = "postgres"; archive = true; };"#, "patroni17", "db");
        shop.sh(&format!("mount -t tmpfs -o size=100m archive {store}")).ok();
        shop.sh("floe deploy").ok();
        shop.sql("", "INSERT INTO t VALUES ('before')");
        let time = restorable_time(shop);
        shop.sh(&format!("cat /dev/zero >{store}/filler")).fails(1, &["No space"]);
        shop.sql("", "INSERT INTO t VALUES ('meanwhile')");
        let is_stalled = || shop.sh("sleep 2; floe problems -json || true").ok().contains("archive-stalled");
        thread::sleep(Duration::from_secs(90));
        eventually("the archive has stalled", || is_stalled().then_some(()));
        shop.sql("", "INSERT INTO t VALUES ('stalled')");
        shop.sh(&format!("rm {store}/filler")).ok();
        eventually("the archive works again", || (!is_stalled()).then_some(()));
        shop.await_archive(time);
        shop.sh(&format!("floe volume restore -yes -at {} db", rfc3339(shop, time))).ok();
        assert_eq!(Vec::from_iter(shop.rows("")), ["before"]);
        shop.sh("floe volume restore -yes -undo db").ok();
        assert_eq!(Vec::from_iter(shop.rows("")), ["before", "meanwhile", "stalled"]);
        shop.sh(&format!("umount -l {store}")).ok();
    });
}

#[test]
fn a_forced_member_goes_on_without_the_others_and_without_its_command() {
    on_machines(&[], |shop| {
        shop.open();
        shop.sh(r#"sed -i 's|volume_driver|args = [ "false" ]; &|' jobs.nix; floe deploy"#).ok();
        let primary = shop.settle();
        let name = |offset: usize| shop.machines.all[(primary + offset) % 3].agent.name();
        shop.sh("floe job stop db").ok();
        shop.sh(&format!("floe node eligibility -disable {}; floe node eligibility -disable {}", name(0), name(1))).ok();
        shop.sh("floe job start -detach db").ok();
        eventually("the member is forced", || {
            shop.sh(&format!("floe failover force -yes -node {} db", name(2))).code.filter(|code| *code == 0)
        });
        shop.await_writes(&[0, 1, 2]);
        shop.sh(&format!("floe node eligibility -enable {}; floe node eligibility -enable {}", name(0), name(1))).ok();
        assert_eq!(shop.settle(), (primary + 2) % 3);
    });
}

#[test]
fn a_standby_that_is_forced_after_a_power_cut_has_the_rows_since_the_last_switchover() {
    on_machines(&[], |shop| {
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        let former = shop.await_members();
        shop.sh("floe failover switchover db").ok();
        let primary = shop.await_members();
        let (other, name) = (3 - former - primary, |index: usize| shop.machines.all[index].agent.name());
        shop.sql("", "INSERT INTO t VALUES ('later')");
        let lagging = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn < pg_current_wal_lsn()";
        eventually("both standbys have the row", || (shop.sql("", lagging) == "0\n").then_some(()));
        shop.machines.power_off(former, &[]);
        eventually("the job stops", || shop.sh("floe job stop -detach db").code.filter(|code| *code == 0));
        shop.sh(&format!("floe node eligibility -disable {}; floe node eligibility -disable {}", name(other), name(primary))).ok();
        shop.machines.boot(former);
        shop.sh("floe job start -detach db").ok();
        eventually("only the standby runs", || {
            let allocs = shop.machines.all[other].agent.api().try_get("/v1/job/db/allocations?namespace=shop")?;
            let running = Vec::from_iter(allocs.as_array()?.iter().filter(|alloc| alloc["ClientStatus"] == "running"));
            let [only] = running[..] else { return None };
            let query = format!("sleep 1; floe exec {} psql -U shop -c 'TABLE t' </dev/null", crate::api::id(only));
            (only["DesiredStatus"] == "run" && shop.sh(&query).code == Some(0)).then_some(())
        });
        // The node must not be marked down during an election.
        super::faults::make_leader(shop, other);
        // A clean stop would move its restart point to the later timeline.
        shop.machines.power_off(former, &[]);
        shop.sh_on(other, &format!("floe failover force -yes -node {} db", name(former))).ok();
        shop.machines.boot(former);
        assert_eq!(Vec::from_iter(shop.rows("")), ["later"]);
    });
}

#[test]
fn an_undo_waits_for_the_restored_member_to_catch_up() {
    on_machines(&[], |shop| {
        shop.declare(REPLICATED, "patroni17", "db");
        shop.sh("floe deploy; floe volume backup db").ok();
        let restore_and_hand_over = |row: &str| {
            shop.sql("", &format!("INSERT INTO t VALUES ('{row}')"));
            shop.sh("floe volume restore -yes db").ok();
            let restored = shop.await_members();
            shop.sh("floe failover switchover db").ok();
            shop.await_members();
            restored
        };
        restore_and_hand_over("first");
        let restored = restore_and_hand_over("second");
        shop.machines.power_off(restored, &[]);
        shop.sql("", "INSERT INTO t VALUES ('missed')");
        eventually("the member is behind", || {
            shop.status((restored + 1) % 3)?["Members"].as_array()?.iter().any(|member| member["Role"] == "behind").then_some(())
        });
        shop.sh("floe volume restore -yes -undo db").fails(1, &["is behind the primary"]);
        shop.machines.boot(restored);
        shop.await_members();
        for expected in ["second", "missed"] {
            shop.sh("floe volume restore -yes -undo db").ok();
            assert_eq!(Vec::from_iter(shop.rows("")), [expected]);
        }
    });
}
