//! `./dev bench pgbench`: a replicated database beside the same Patroni without floe. It prints the row of SPECIFICATION.md.

use super::shop::{Shop, on_machines};
use crate::{command::Running, world::eventually};
use serde_json::json;

const BENCH: &str = "pgbench --client 8 --jobs 2 --time 10";
const PATH: &str = "/usr/lib/postgresql/17/bin:/usr/bin:/bin";
const CLIENTS: &str = r#"{ job.bench = { type = "system"; group.bench.network.mode = "bridge"; group.bench.task.bench = {
  driver = "docker"; kill_timeout = "1s";
  config = { image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar"; command = "sleep"; args = [ "1d" ]; };
  env = { PGHOST = "db.service.floe"; PGUSER = "shop"; PGPASSWORD = "secret"; };
}; }; }"#;

/// The start of a command line that runs a program of the image as its user `postgres`, without a container.
fn in_image(shop: &Shop<'_>) -> String {
    format!("chroot --userspec 999:999 {}/plain env PATH={PATH} PGUSER=postgres PGPASSWORD=secret", shop.world.dir().display())
}

/// Starts Consul on the first machine, and Patroni on each, with floe's settings for commits. The first member is the primary.
fn start_plain(shop: &Shop<'_>) -> Vec<Running> {
    let unpack = "mkdir ../plain; cd ../plain; tar -xOf /var/cache/floe-stack/db-patroni17.tar layer.tar | tar -x";
    shop.sh(&format!("{unpack}; mkdir -p proc; mount -t proc proc proc; mount --bind /dev dev; mount -t tmpfs shm dev/shm")).ok();
    let ip = |index: usize| shop.machines.all[index].host.ip();
    let start = |index: usize, line: String| shop.machines.all[index].host.run(|| Running::start(shop.world.program("sh", &["-c", &line])));
    let mut all = vec![start(0, format!("exec consul agent -dev -log-level err -client {} -hcl disable_update_check=true", ip(0)))];
    for index in 0..3 {
        let (login, sql, api) =
            (json!({ "username": "postgres", "password": "secret" }), format!("{}:6432", ip(index)), format!("{}:8008", ip(index)));
        let config = json!({
            "scope": "plain", "name": format!("m{index}"), "consul": { "host": format!("{}:8500", ip(0)) },
            "restapi": { "listen": api, "connect_address": api },
            "bootstrap": { "dcs": { "ttl": 20, "loop_wait": 2, "retry_timeout": 8, "synchronous_mode": "quorum" } },
            "postgresql": {
                "listen": sql, "connect_address": sql, "data_dir": format!("/tmp/m{index}"), "pgpass": format!("/tmp/pass{index}"),
                "authentication": { "superuser": login, "replication": login }, "basebackup": { "checkpoint": "fast" },
                "parameters": { "unix_socket_directories": "" },
                "pg_hba": ["host all all all scram-sha-256", "host replication all all scram-sha-256"],
            },
        });
        shop.world.file(&format!("plain/m{index}.yml"), config.to_string());
        all.push(start(index, format!("exec {} patroni /m{index}.yml", in_image(shop))));
        let query = format!(
            "{} psql -h {} -p 6432 -Atc \"SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'\"",
            in_image(shop),
            ip(0)
        );
        eventually("the member has joined", || (shop.sh(&format!("sleep 1; {query}")).stdout.trim() == index.to_string()).then_some(()));
    }
    all
}

fn rate(output: &str) -> f64 {
    assert!(output.contains("number of failed transactions: 0 "), "{output}");
    output.split_once("tps = ").unwrap().1.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn pgbench_runs_beside_plain_patroni() {
    on_machines(&[], |shop| {
        shop.declare(r#"count = 3; failover.database = "postgres";"#, "patroni17", "db");
        shop.world.file("shop/bench.nix", CLIENTS);
        shop.sh("floe deploy; floe job run -namespace shop bench.nix").ok();
        let status = shop.status(0).unwrap();
        let standby = status["Members"].as_array().unwrap().iter().find(|member| member["Role"] == "standby").unwrap();
        let allocs = shop.machines.all[0].agent.api().get("/v1/job/bench/allocations?namespace=shop");
        let client = allocs.as_array().unwrap().iter().find(|alloc| alloc["NodeName"] == standby["NodeName"]).map(crate::api::id).unwrap();
        let plain = start_plain(shop);
        let sides = [format!("floe exec {client}"), format!("{} PGHOST={} PGPORT=6432", in_image(shop), shop.machines.all[0].host.ip())];
        sides.iter().for_each(|side| drop(shop.sh_on(1, &format!("{side} pgbench --initialize --scale 8 --quiet")).ok()));
        let rounds = [(); 5].map(|()| sides.each_ref().map(|side| rate(&shop.sh_on(1, &format!("{side} {BENCH}")).ok())));
        let [ours, theirs] = [0, 1].map(|side| {
            let mut rates = rounds.map(|round| round[side]);
            rates.sort_by(f64::total_cmp);
            rates[2]
        });
        eprintln!("| {ours:.0} | {theirs:.0} | {:.2} x | of {rounds:.0?}", ours / theirs);
        for member in plain.iter().rev() {
            member.signal(nix::sys::signal::Signal::SIGINT);
            member.wait();
        }
        shop.sh("cd ../plain; umount -l dev/shm dev proc").ok();
    });
}
