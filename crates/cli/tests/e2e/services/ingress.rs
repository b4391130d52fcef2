//! Ingress with the real Caddy, and Pebble as the ACME server.

use super::checked;
use crate::{http::Request, job::Job, world::world};
use serde_json::json;

fn hosted(name: &str, host: &str) -> Job {
    checked(name).group(|g| g["Services"][0]["Hostnames"] = json!([host]))
}

#[test]
fn a_host_name_belongs_to_one_service() {
    world(|world| {
        let api = world.agent("s1").server_only().start().api();
        let submit = |job: Job| api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
        assert!(submit(hosted("shop", "Shop.example.com")).text().contains("no node serves shop.example.com"));
        for (job, message) in [
            (hosted("other", "shop.example.com"), "belongs to another service, in job \"shop\""),
            (hosted("other", "a.example.com {\n respond 200\n}"), "must be a DNS name"),
            (hosted("other", "a.example.com").group(|g| g["Services"][0]["Address"] = json!("127.0.0.1")), "and no address"),
        ] {
            let response = submit(job);
            assert!(response.status() == 400 && response.text().contains(message), "{}", response.text());
        }
        let same_service = hosted("shop", "shop.example.com").set(|j| j["ID"] = json!("green"));
        assert_eq!(submit(same_service).status(), 200);
        for job in ["shop", "green"] {
            api.delete(&format!("/v1/job/{job}"));
        }
        assert_eq!(submit(hosted("other", "shop.example.com")).status(), 200);
    });
}

mod slow {
    use super::{super::two_nodes, hosted};
    use crate::{
        api::text,
        command::{Running, run},
        world::{World, eventually, hosts::Host, world},
    };
    use serde_json::{Value, json};
    use std::{fs, net::IpAddr, path::Path};

    /// Pebble, and a DNS server that resolves every name to `target`.
    fn pebble(world: &World, host: Host, target: IpAddr) -> [Running; 2] {
        let dir = world.dir();
        let config = json!({ "pebble": {
            "listenAddress": "0.0.0.0:14000", "managementListenAddress": "0.0.0.0:15000", "httpPort": 80, "tlsPort": 443,
            "certificate": dir.join("acme.crt"), "privateKey": dir.join("acme.key"),
        } });
        let config = world.file("pebble.json", config.to_string());
        let mut pebble = world.program("pebble", &["-config", config.to_str().unwrap(), "-dnsserver", "127.0.0.1:8053"]);
        pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        let target = target.to_string();
        let dns = world.program(
            "pebble-challtestsrv",
            &["-defaultIPv4", &target, "-defaultIPv6", "", "-http01", "", "-https01", "", "-tlsalpn01", ""],
        );
        [dns, pebble].map(|command| host.run(|| Running::start(command)))
    }

    fn caddy(world: &World, host: Host, dir: &Path) -> Running {
        let config = world.file("caddy.json", json!({ "admin": { "listen": "unix/admin.sock", "origins": ["floe"] } }).to_string());
        let mut command = world.program("caddy", &["run", "--resume", "--config", config.to_str().unwrap()]);
        fs::create_dir_all(dir).unwrap();
        command.current_dir(dir).envs([("XDG_CONFIG_HOME", dir), ("XDG_DATA_HOME", dir)]);
        host.run(|| Running::start(command))
    }

    #[test]
    fn two_nodes_share_one_acme_certificate_and_survive_losing_the_issuer() {
        world(|world| {
            let (dir, acme) = (world.dir(), world.host());
            let request = format!(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=acme -addext subjectAltName=IP:{} -keyout {1}/acme.key -out {1}/acme.crt",
                acme.ip(),
                dir.display()
            );
            run(world.program("openssl", &request.split(' ').collect::<Vec<_>>())).ok();
            let key = crate::keyring::kek(world, "a.kek");
            let nodes = two_nodes(world, |n, c| {
                let directory = format!("https://{}:14000/dir", acme.ip());
                c["client"]["ingress"] = json!({ "directory": dir.join(format!("caddy{n}")), "acme_directory": directory, "acme_ca_file": dir.join("acme.crt") });
                if n == 0 {
                    c["keyring"] = json!({ "file": { "path": key } });
                    c["server"]["ingress_nodes"] = json!(["n2"]);
                }
            });
            let api = nodes[0].1.api();
            let node = |n: usize| {
                let id =
                    api.get("/v1/nodes").as_array().unwrap().iter().find(|node| node["Name"] == nodes[n].1.name()).unwrap()["ID"].clone();
                api.get(&format!("/v1/node/{}", text(&id)))
            };
            let attribute = |n, name: &str| node(n)["Attributes"][format!("unique.ingress.{name}")].clone();
            eventually("the missing Caddy is reported", || text(&attribute(0, "problem")).contains("is it running?").then_some(()));
            let mut caddies = [0, 1].map(|n| Some(caddy(world, nodes[n].0, &dir.join(format!("caddy{n}")))));
            eventually("both are configured", || [0, 1].iter().all(|n| attribute(*n, "problem").is_null()).then_some(()));

            // The CA reaches only the node that does not order.
            let issuer = usize::from(text(&node(1)["ID"]) < text(&node(0)["ID"]));
            let other = 1 - issuer;
            let [_dns, pebble] = pebble(world, acme, nodes[other].0.ip());
            let curl = |arguments: &[&str]| acme.run(|| run(world.program("curl", &[&["--silent", "--fail"], arguments].concat())).stdout);
            let root =
                eventually("Pebble runs", || Some(curl(&["--insecure", "https://127.0.0.1:15000/roots/0"])).filter(|pem| !pem.is_empty()));
            let root = world.file("root.pem", root);
            let wait_served = |n: usize, name: &str, alloc: &str| {
                let (to, url) = (format!("::{}:", nodes[n].0.ip()), format!("https://{name}/"));
                let page = || curl(&["--cacert", root.to_str().unwrap(), "--connect-to", &to, &url]);
                eventually(&format!("node {n} serves {name}"), || (page().trim() == alloc).then_some(()));
            };
            let orders = || pebble.stdout().matches("Issued certificate").count();

            let shop = api.run_one(&hosted("shop", "shop.example.com"));
            [0, 1].into_iter().for_each(|n| wait_served(n, "shop.example.com", &shop));
            assert_eq!(orders(), 1);

            // A broken certificate is replaced, and the new issuer does not order the good one again.
            caddies[issuer] = None;
            api.put("/v1/var/floe/ingress/blog~example~com", &json!({ "Items": { "certificate": "nonsense", "key": "nonsense" } }));
            let blog = api.run_one(&hosted("blog", "blog.example.com"));
            wait_served(other, "blog.example.com", &blog);
            wait_served(other, "shop.example.com", &shop);
            eventually("the new certificate is stored", || attribute(other, "without_certificate").is_null().then_some(()));
            caddies[issuer] = Some(caddy(world, nodes[issuer].0, &dir.join(format!("caddy{issuer}"))));
            wait_served(issuer, "blog.example.com", &blog);
            eventually("nothing is missing", || [0, 1].iter().all(|n| attribute(*n, "without_certificate") == Value::Null).then_some(()));
            assert_eq!(orders(), 2);
        });
    }
}
