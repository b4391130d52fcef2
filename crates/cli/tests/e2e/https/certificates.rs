//! Ordering, sharing and renewing certificates, with Pebble as the ACME server.

mod slow {
    use super::super::{IngressNode, echo, self_signed};
    use crate::{
        api::text,
        command::{Running, run},
        job::Job,
        world::{World, eventually, hosts::Host, world},
    };
    use nix::sys::signal::Signal;
    use serde_json::{Value, json};
    use std::{
        io::{self, Write},
        net::TcpStream,
        path::PathBuf,
        sync::{
            Mutex,
            atomic::{AtomicBool, Ordering},
        },
        thread,
        time::Duration,
    };

    const SHOP: &str = "shop.example.com";

    /// A job pinned to node n1, so that the other ingress node runs no tasks.
    fn job_on_server(id: &str, hosts: &[String]) -> Job {
        let constraint = json!({ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "n1" });
        echo(id, id, json!({ "Hostnames": hosts })).set(|j| j["Constraints"] = json!([constraint]))
    }

    /// Pebble, and a DNS server that resolves every name to one node.
    struct Ca<'a> {
        world: &'a World,
        host: Host,
        pebble: Running,
        _dns: Running,
        root: PathBuf,
    }

    impl<'a> Ca<'a> {
        fn start(world: &'a World, lifetime_seconds: u32) -> Self {
            let host = world.host();
            let [certificate, key] = self_signed(world, "acme", &format!("IP:{}", host.ip()));
            let config = json!({ "pebble": {
                "listenAddress": "0.0.0.0:14000", "managementListenAddress": "0.0.0.0:15000", "httpPort": 80, "tlsPort": 443,
                "certificate": certificate, "privateKey": key, "certificateValidityPeriod": lifetime_seconds,
            } });
            let config = world.file("pebble.json", config.to_string());
            let mut pebble = world.program("pebble", &["-config", config.to_str().unwrap(), "-dnsserver", "127.0.0.1:8053"]);
            pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
            let dns = world.program("pebble-challtestsrv", &["-defaultIPv6", "", "-http01", "", "-https01", "", "-tlsalpn01", ""]);
            let [dns, pebble] = [dns, pebble].map(|command| host.run(|| Running::start(command)));
            let ca = Self { world, host, pebble, _dns: dns, root: world.dir().join("root.pem") };
            ca.call(&["--insecure", "--output", ca.root.to_str().unwrap(), "https://127.0.0.1:15000/roots/0"]);
            ca
        }

        fn call(&self, arguments: &[&str]) {
            let curl = || run(self.world.program("curl", &[&["--silent", "--fail"], arguments].concat()));
            eventually("Pebble responds", || (self.host.run(curl).code == Some(0)).then_some(()));
        }

        fn resolve_to(&self, node: &IngressNode<'_>) {
            self.call(&["--data", &json!({ "ip": node.host.ip() }).to_string(), "http://127.0.0.1:8055/set-default-ipv4"]);
        }

        /// Starts two ingress nodes without Caddy. The first has the lower ID, so it becomes the issuer (the node that orders certificates)
        /// once both run Caddy.
        fn nodes(&self) -> [IngressNode<'a>; 2] {
            let directory = format!("https://{}:14000/dir", self.host.ip());
            let settings =
                json!({ "acme_directory": directory, "acme_ca_file": self.world.dir().join("acme.crt"), "renew_interval": "1s" });
            let server = IngressNode::start(self.world, "n1", None, &settings);
            let client = IngressNode::start(self.world, "n2", Some(&server.agent), &settings);
            let mut nodes = [server, client];
            nodes.iter().for_each(|node| node.wait_attribute("problem", "is it running?"));
            nodes.sort_by_key(IngressNode::id);
            nodes
        }

        /// Starts both Caddies, the issuer's first, and waits until challenges reach the issuer through the other node.
        fn validate_through(&self, other: &IngressNode<'_>, issuer: &IngressNode<'_>) -> [Running; 2] {
            self.resolve_to(other);
            let caddies = [issuer, other].map(IngressNode::start_caddy);
            [issuer, other].into_iter().for_each(|node| node.wait_attribute("problem", ""));
            // A node learns of a new issuer at its next sync, and fails challenges until then.
            eventually("the other node forwards challenges", || other.admin("/config/", &[]).contains("X-Floe-Challenge").then_some(()));
            caddies
        }

        /// Sends a request with certificate verification. Returns curl's error on failure.
        fn request(&self, node: &IngressNode<'_>, name: &str) -> Result<(), String> {
            let curl = || node.curl(self.host, &["--fail", "--cacert", self.root.to_str().unwrap(), &format!("https://{name}/")]);
            let first = curl();
            // A reloading Caddy may close a connection before its first request. A missing certificate is also code 35, but not a reset.
            let was_closed = matches!(first.code, Some(16 | 52 | 55 | 56)) || first.stderr.contains("Connection reset by peer");
            let outcome = if was_closed { curl() } else { first };
            if outcome.code == Some(0) { Ok(()) } else { Err(format!("{}: {}", node.agent.name(), outcome.stderr)) }
        }

        fn wait_served(&self, node: &IngressNode<'_>, name: &str) {
            eventually(&format!("{} serves {name}", node.agent.name()), || self.request(node, name).ok());
        }

        fn count(&self, pattern: &str) -> usize {
            self.pebble.stdout().matches(pattern).count()
        }
    }

    #[test]
    fn nodes_order_each_certificate_once_and_survive_losing_the_issuer() {
        world(|world| {
            let ca = Ca::start(world, 86_400);
            let [issuer, other] = ca.nodes();
            let [first, _second] = ca.validate_through(&other, &issuer);

            // Add each host name while earlier certificate orders are still in progress.
            let names: Vec<_> = (0..6).map(|n| format!("n{n}.example.com")).collect();
            for last in 0..names.len() {
                issuer.api.run_one(&job_on_server("shop", &names[..=last]));
            }
            names.iter().for_each(|name| [&issuer, &other].into_iter().for_each(|node| ca.wait_served(node, name)));
            assert_eq!([ca.count("Added order"), ca.count("Issued certificate")], [names.len(); 2]);

            // A broken certificate is replaced, and the new issuer does not order the good ones again.
            drop(first);
            other.api.put("/v1/var/floe/ingress/blog~example~com", &json!({ "Items": { "certificate": "nonsense", "key": "nonsense" } }));
            other.api.run_one(&job_on_server("blog", &["blog.example.com".to_owned()]));
            ca.wait_served(&other, "blog.example.com");
            other.wait_attribute("without_certificate", "");
            let _first = issuer.start_caddy();
            ca.wait_served(&issuer, "blog.example.com");
            issuer.wait_attribute("without_certificate", "");
            assert_eq!(ca.count("Issued certificate"), names.len() + 1);

            // A node without tasks keeps serving HTTPS while its agent is stopped.
            let client = [&issuer, &other].into_iter().find(|node| !node.agent.is_server()).unwrap();
            client.agent.terminate();
            thread::sleep(Duration::from_secs(2));
            assert_eq!(ca.request(client, "blog.example.com"), Ok(()));
            client.agent.start();
        });
    }

    /// A reload closes the connections that have not sent a request yet. If one is the CA's, the order fails.
    #[test]
    fn a_new_host_name_does_not_interrupt_a_challenge_on_another_node() {
        world(|world| {
            let ca = Ca::start(world, 86_400);
            let [issuer, other] = ca.nodes();
            let _caddies = ca.validate_through(&other, &issuer);
            issuer.api.run_one(&job_on_server("shop", &[]));

            ca.pebble.signal(Signal::SIGSTOP);
            let mut challenge = ca.host.run(|| TcpStream::connect((other.host.ip(), 80))).unwrap();
            issuer.api.submit(&job_on_server("shop", &[SHOP.to_owned()]));
            [&issuer, &other].into_iter().for_each(|node| node.wait_attribute("without_certificate", SHOP));
            challenge.write_all(format!("GET /.well-known/acme-challenge/token HTTP/1.0\r\nHost: {SHOP}\r\n\r\n").as_bytes()).unwrap();
            let response = io::read_to_string(challenge).unwrap();
            assert!(response.contains("\r\nVia: "), "the challenge was not forwarded: {response:?}");

            ca.pebble.signal(Signal::SIGCONT);
            ca.wait_served(&other, SHOP);
            assert_eq!(ca.count("Added order"), 1);
        });
    }

    fn stored_certificate(node: &IngressNode<'_>) -> Option<Value> {
        Some(node.api.try_get("/v1/var/floe/ingress/shop~example~com")?["Items"].clone())
    }

    /// Loads the Caddy configuration that an agent of cluster version 13 would produce, with the certificate in both lists.
    fn load_older_configuration(node: &IngressNode<'_>, items: &Value) {
        let mut config: Value = serde_json::from_str(&node.admin("/config/", &[])).unwrap();
        ["storage", "logging"].into_iter().for_each(|object| drop(config[object].as_object_mut().unwrap().remove("@id")));
        config["apps"]["tls"]["certificates"]["load_pem"] = json!([{ "certificate": items["certificate"], "key": items["key"] }]);
        assert_eq!(node.admin("/load", &["--json", &config.to_string()]), "");
    }

    /// Sets the flag on drop, so that the requests stop even if the test panics.
    struct SetOnDrop<'a>(&'a AtomicBool);

    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn certificates_are_renewed_across_restarts_and_a_change_of_issuer_and_expiry_is_reported() {
        world(|world| {
            let ca = Ca::start(world, 60);
            let nodes = ca.nodes();
            let [low, high] = &nodes;
            ca.resolve_to(high);
            // A node gets requests only while its Caddy runs. Each request holds the lock, so that none overlaps with a restart.
            let caddies = [Mutex::new(None), Mutex::new(Some(high.start_caddy()))];
            let restart_caddy = |n: usize| {
                let mut caddy = caddies[n].lock().unwrap();
                *caddy = None;
                *caddy = Some(nodes[n].start_caddy());
                ca.wait_served(&nodes[n], SHOP);
            };
            high.api.run_one(&job_on_server("shop", &[SHOP.to_owned()]));
            ca.wait_served(high, SHOP);
            let mut items = eventually("the certificate is stored", || stored_certificate(high));
            let is_done = AtomicBool::new(false);
            let results = thread::scope(|scope| {
                let requester = scope.spawn(|| {
                    let mut results = Vec::new();
                    while !is_done.load(Ordering::Relaxed) {
                        for (node, caddy) in nodes.iter().zip(&caddies) {
                            results.extend(caddy.try_lock().ok().filter(|caddy| caddy.is_some()).map(|_held| ca.request(node, SHOP)));
                        }
                        thread::sleep(Duration::from_millis(100));
                    }
                    results
                });
                let done = SetOnDrop(&is_done);
                let renewed = |old: &Value| eventually("the certificate is renewed", || stored_certificate(high).filter(|new| new != old));

                high.agent.terminate();
                load_older_configuration(high, &items);
                restart_caddy(1);
                high.agent.start();
                items = renewed(&items);

                restart_caddy(1);
                high.agent.terminate();
                high.agent.start();
                items = renewed(&items);

                // Start Caddy on the lower-ID node, which becomes the issuer, and point the CA's DNS at that node only.
                restart_caddy(0);
                ca.resolve_to(low);
                renewed(&items);
                let loaded_key = || serde_json::from_str::<Value>(&high.admin("/config/apps/tls/certificates/load_pem/0/key", &[])).ok();
                let is_loaded = |stored: &Value| loaded_key().is_some_and(|key| key == stored["key"]);
                items = eventually("the former issuer loads the new issuer's certificate", || stored_certificate(high).filter(is_loaded));
                drop(done);
                requester.join().unwrap()
            });
            let failures: Vec<_> = results.iter().filter(|request| request.is_err()).collect();
            assert!(results.len() > 100 && failures.is_empty(), "failures among {} requests: {failures:?}", results.len());
            // Even at 0%, Pebble reuses one authorization in a hundred. The former issuer then renews too, and may win that round.
            let reused = ca.count("Added order") - ca.count("authorizations in the db");
            let issued = ca.count("Issued certificate");
            assert!((4..=4 + 2 * reused).contains(&issued), "{}", ca.pebble.stdout());
            assert!(text(&items["acme_directory"]).ends_with(":14000/dir") && low.attribute("expiring").is_empty());

            drop(ca);
            nodes.iter().for_each(|node| node.wait_attribute("expiring", "shop.example.com expire"));
            let server = nodes.iter().find(|node| node.agent.is_server()).unwrap();
            assert!(server.floe(&["node", "status", &high.id()]).ok().contains("Certificate not renewed: shop.example.com expire"));
            assert!(server.floe(&["doctor"]).stdout.contains("ingress: n2: Certificate not renewed: shop.example.com"));
        });
    }
}
