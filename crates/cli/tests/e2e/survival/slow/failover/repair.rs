//! A replicated database that repairs itself, or says what is wrong.

use super::shop::{REPLICATED, Shop, on_machines};
use crate::{volume_backups::fixtures::assert_contains, world::eventually};
use std::{thread, time::Duration};

fn deploy_with_settings(shop: &Shop<'_>, group: &str, settings: &[&str]) -> String {
    let words: String = settings.iter().map(|setting| format!(r#""-c" "{setting}" "#)).collect();
    shop.declare(group, "patroni17", "db");
    shop.sh(&format!(r#"sed -i 's|volume_driver|args = [ "/start" "start_postgres" "postgres" {words}]; &|' jobs.nix; floe deploy 2>&1"#))
        .ok()
}

/// Runs `test` or `touch` on a file in the data directory of a machine's member, which a new copy would not have. Returns whether it succeeds.
fn on_own_file(shop: &Shop<'_>, machine: usize, program: &str) -> bool {
    let alloc = shop.member_on(machine);
    let line = format!("floe exec {alloc} su postgres -c '{program} /var/lib/postgresql/data/own; echo $?' </dev/null");
    eventually(&line, || Some(shop.sh(&line)).filter(|outcome| outcome.code == Some(0))).ok() == "0\n"
}

#[test]
fn a_standby_whose_log_is_gone_is_copied_again() {
    on_machines(&[], |shop| {
        deploy_with_settings(shop, REPLICATED, &["max_slot_wal_keep_size=32MB", "wal_keep_size=16MB"]);
        shop.start_writers();
        let away = (shop.settle() + 1) % 3;
        assert!(on_own_file(shop, away, "touch"));
        shop.machines.power_off(away, &[]);
        for _ in 0..8 {
            shop.sql("", "SELECT txid_current(), pg_switch_wal()");
        }
        eventually("its slot is lost", || {
            shop.sql("", "CHECKPOINT");
            (shop.sql("", "SELECT count(*) FROM pg_replication_slots WHERE wal_status = 'lost'") == "1\n").then_some(())
        });
        shop.machines.boot(away);
        thread::sleep(Duration::from_secs(30));
        shop.settle();
        assert!(on_own_file(shop, away, "test ! -e"));
        shop.verify();
    });
}

#[test]
fn a_database_that_cannot_commit_is_down_and_its_standbys_keep_their_data() {
    on_machines(&[], |shop| {
        shop.open();
        let primary = shop.await_members();
        let standbys = [(primary + 1) % 3, (primary + 2) % 3];
        assert!(standbys.iter().all(|standby| on_own_file(shop, *standby, "touch")));
        let port = shop.sh_on(primary, "floe exec -job db printenv NOMAD_HOST_PORT_db </dev/null").ok();
        let chain = "add chain inet wrong early { type filter hook prerouting priority -200; }";
        shop.sh_on(primary, &format!("nft 'add table inet wrong; {chain}; add rule inet wrong early tcp dport {} drop'", port.trim())).ok();
        let problems = || shop.sh("sleep 1; floe problems -json || true").json();
        let blocked = || problems().as_array()?.iter().find(|problem| problem["Kind"] == "commits-blocked").cloned();
        assert_eq!(eventually("the commits are blocked", blocked)["Severity"], "critical");
        assert_contains(&shop.sh("floe app status 2>&1 || true").ok(), &["down", "no commit returns"]);
        thread::sleep(Duration::from_secs(60));
        shop.sh_on(primary, "nft delete table inet wrong").ok();
        assert_eq!(shop.settle(), primary);
        assert!(standbys.iter().all(|standby| on_own_file(shop, *standby, "test -e")));
        shop.verify();
    });
}

#[test]
fn a_declared_slot_follows_the_primary_and_a_deploy_names_the_settings_that_wait() {
    on_machines(&[], |shop| {
        let group = format!(r#"{REPLICATED} failover.slot.feed = {{ database = "shop"; plugin = "test_decoding"; }};"#);
        deploy_with_settings(shop, &group, &["max_connections=200"]);
        let has_slot = "floe exec $id psql -U shop -Atc \"SELECT 1 FROM pg_replication_slots WHERE slot_name = 'feed'\" </dev/null";
        let count =
            format!("sleep 1; for id in $(floe failover status -json db | jq -r '.[0].Members[].AllocID'); do {has_slot} || true; done");
        eventually("all members have the slot", || (shop.sh(&count).stdout == "1\n1\n1\n").then_some(()));
        shop.await_members();
        shop.sql("", "INSERT INTO t VALUES ('unread')");
        super::faults::operate(shop, 0, "floe failover switchover db");
        assert_contains(&shop.sql("", "SELECT data FROM pg_logical_slot_peek_changes('feed', NULL, NULL)"), &["'unread'"]);

        shop.await_members();
        assert_contains(&deploy_with_settings(shop, &group, &["max_connections=150"]), &["wait for a restart", "max_connections"]);
        assert_contains(&shop.sh("floe failover status db").ok(), &["waiting for a restart: max_connections"]);
        shop.sh("floe exec -job db patronictl -c /dev/shm/floe-postgres/patroni.yml restart db --role primary --force </dev/null").ok();
        assert_eq!(shop.sql("", "SHOW max_connections"), "150\n");
    });
}

#[test]
fn a_restart_hands_over_and_a_directory_that_one_node_does_not_share_is_a_problem() {
    on_machines(&[], |shop| {
        shop.open();
        assert_contains(&shop.sh("floe job restart -yes db 2>&1").ok(), &["The primary is now on node"]);
        let standby = &shop.machines.all[(shop.settle() + 1) % 3].agent;
        shop.verify();
        shop.await_archive(0.0);
        let is_split = || shop.sh("sleep 1; floe problems -json || true").ok().contains("archive-split");
        eventually("all nodes have the archive", || (!is_split()).then_some(()));
        let own = shop.world.dir().join("own");
        std::fs::create_dir(&own).unwrap();
        standby.reconfigure(|c| c["backup"]["archive"]["repository"] = serde_json::json!(own));
        assert!(standby.terminate().success());
        standby.start();
        eventually("the directory is a problem", || is_split().then_some(()));
    });
}
