//! A project with `x-floe.spread`, on two machines.

use super::*;
use crate::world::{eventually, hosts::Host};

const SHOP: &str = r#"
x-floe: { spread: true, node: n1 }
services:
  db:
    image: IMAGE
    init: true
    restart: always
    command: ['echo rows > /data/page; exec busybox httpd -f -p 5432 -h /data']
    expose: [5432]
    volumes: ['data:/data']
  api:
    image: IMAGE
    init: true
    restart: always
    command: ['exec busybox httpd -f -p 8000 -h /site']
    expose: [8000]
    networks: { default: { aliases: [backend] } }
    volumes: ['./site:/site:ro']
    depends_on: [db]
  worker: { image: IMAGE, init: true, restart: always, depends_on: [api] }
  hidden: { image: IMAGE, init: true, restart: always, networks: [other] }
volumes: { data: }
networks: { other: }
"#;

#[test]
fn services_without_data_leave_the_node_and_keep_their_names() {
    world(|world| {
        let hosts = [world.host(), world.host()];
        let image = crate::images::local_image(world);
        let on = |name, host: Host| {
            world.agent(name).on(host).set(|c| {
                c["client"]["advertise_ip"] = json!(host.ip());
                c["client"]["images"]["sources"] = json!([world.dir()]);
            })
        };
        let n1 = on("n1", hosts[0]).set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        write_project(world, "shop", &[("compose.yaml", &SHOP.replace("IMAGE", &image)), ("site/page", "site\n")]);
        let sh = |line: &str| hosts[0].run(|| shell(world, &world.dir().join("shop"), &format!("http://{}", n1.http()), line));
        assert_contains(&sh("floe deploy").ok(), &["run on any node"]);
        let get =
            |from: &str, url: &str| sh(&format!("floe exec -job shop-{from} busybox timeout 3 busybox wget -qO- http://{url}/page")).stdout;
        let assert_reachable = || {
            for (from, url, page) in [("api", "db:5432", "rows\n"), ("db", "api:8000", "site\n"), ("worker", "backend:8000", "site\n")] {
                eventually(&format!("{from} reaches {url}"), || (get(from, url) == page).then_some(()));
            }
            assert_eq!(get("hidden", "db:5432"), "");
        };
        assert_reachable();
        let lookup = || sh("floe exec -job shop-db busybox nslookup -type=a api. 127.0.0.11").ok();
        let address = lookup();

        on("n2", hosts[1]).client_of(&n1).start();
        let nodes = |job: &str| {
            let all = n1.api().get(&format!("/v1/job/shop-{job}/allocations"));
            let running = all.as_array().unwrap().iter().filter(|alloc| alloc["ClientStatus"] == "running");
            running.map(|alloc| (id(alloc), alloc["NodeName"].clone())).collect::<Vec<_>>()
        };
        sh("floe node eligibility -disable n1").ok();
        for job in ["api", "worker", "hidden"] {
            sh(&format!("floe alloc stop -detach {}", nodes(job)[0].0)).ok();
            eventually("it runs on the other node", || matches!(&nodes(job)[..], [(_, node)] if node == "n2").then_some(()));
        }
        sh("floe node eligibility -enable n1").ok();
        assert_reachable();
        assert_eq!(lookup(), address, "a proxy resolves a name only once");
        assert_contains(&sh("floe job inspect shop-db").ok(), &["node.unique.name"]);
        let before = ["db", "api"].map(nodes);
        sh("floe deploy").ok();
        assert_eq!(["db", "api"].map(nodes), before);
    });
}
