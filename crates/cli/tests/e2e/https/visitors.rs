//! What visitors get: request counts and logs, the problems and rollbacks that follow from them, and ingress's own pages.

mod slow {
    use super::super::{IngressNode, echo};
    use crate::{
        api::text,
        command::{Running, run},
        http::Request,
        job::{Job, service},
        world::{eventually, world},
    };
    use serde_json::{Value, json};
    use std::fs;

    /// Responds with the status in its argument, or in the path. `/hang` gets no response.
    const SERVER: &str = r#"
read -r _ path _ || exit
while read -r line && [ -n "${line%?}" ]; do :; done
case $path in /hang) exec sleep 5 ;; /500) set -- 500 ;; esac
printf 'HTTP/1.1 %s X\r\nConnection: close\r\nContent-Type: text/plain\r\nSet-Cookie: a=hush\r\n\r\n' "$1"
seq 999
"#;

    fn site(name: &str, status: u16, ingress: Value) -> Job {
        let job = service(name, &format!("exec busybox nc -ll -p 8080 -e /bin/sh /local/server {status}")).template(SERVER, "local/server");
        job.network("bridge").dynamic_port("http", 8080).with_service(name, &[]).group(|g| {
            g["Services"][0]["Hostnames"] = json!([format!("{name}.internal")]);
            g["Services"][0]["Ingress"] = ingress;
        })
    }

    /// Sends up to five requests a second until it is dropped.
    fn visit(node: &IngressNode, url: &str) -> Running {
        node.host.run(|| Running::start(node.request(&[&["-k", "-I", "-m", "4", "--rate", "5/s"][..], &[url; 1_500]].concat())))
    }

    #[test]
    fn requests_are_logged_and_counted_without_secrets() {
        world(|world| {
            let one = IngressNode::start(world, "n1", None, &json!({}));
            let two = IngressNode::start(world, "n2", Some(&one.agent), &json!({ "request_log": false }));
            let _caddies = [one.start_caddy(), two.start_caddy()];
            one.api.run_one(&site("shop", 200, Value::Null));
            for node in [&one, &two] {
                node.wait_for("https://shop.internal/", "HTTP/2 200");
                node.get(
                    "https://shop.internal/a%1b[2J%0a;id=hush?q=hush",
                    &["-g", "-HCookie: hush", "-uhush:hush", "-ehush", "-A\"\u{9b}{env.HOME}"],
                );
                assert!(node.get("https://shop.internal/", &["-HHost: random.test"]).contains("HTTP/2 404"));
                node.get("https://shop.internal/500", &[]);
            }
            let log = eventually("both nodes have logged", || {
                Some(one.floe(&["logs", "-requests", "shop"])).filter(|log| log.stdout.matches(" 500 ").count() == 2)
            });
            for part in ["200 GET shop.internal/a%1B[2J%0A ", r#""\"\u{9b}{env.HOME}""#, "n2 - 500 - shop.internal "] {
                assert!(log.stdout.contains(part), "{part}: {}", log.stdout);
            }
            assert!(log.stderr.contains("node n2: paths and clients are not logged"), "{}", log.stderr);
            for file in [&one, &two].map(|node| fs::read_to_string(node.directory.join("requests.log")).unwrap()) {
                assert!(!file.contains("hush") && !file.contains("random") && !file.contains(":404"), "{file}");
            }
            let metric = r#"hostname="shop.internal",service="shop",job="shop",version="0",class="5xx"} 2"#;
            eventually("the metric", || one.api.send(Request::get("/v1/metrics?format=prometheus")).text().contains(metric).then_some(()));
            let series = eventually("the history", || {
                let series = one.api.get("/v1/history?kind=site&since=1h")["Series"].clone();
                (series[0]["Total"]["Requests"]["ServerErrors"].as_u64() >= Some(2)).then_some(series)
            });
            assert_eq!((series.as_array().unwrap().len(), text(&series[0]["Key"]["JobID"])), (1, "shop"));
            assert!(!one.floe(&["problems", "-since", "1h"]).stdout.contains("requests-failing"));
        });
    }

    #[test]
    fn counting_probes_and_error_pages_can_be_turned_off() {
        world(|world| {
            let settings = json!({ "count_requests": false, "probe_instances": false, "error_pages": false });
            let node = IngressNode::start(world, "n1", None, &settings);
            let _caddy = node.start_caddy();
            let job = site("shop", 200, Value::Null).script("exec busybox nc -ll -p 8080 -e /bin/sh -c 'echo connected >&2'");
            let alloc = node.api.run_one(&job);
            // The time of two probes.
            std::thread::sleep(std::time::Duration::from_secs(12));
            assert_eq!(node.api.logs(&alloc, "t", "stderr"), "");
            node.wait_for("https://shop.internal/", "HTTP/2 502");
            assert!(!node.get("https://shop.internal/", &[]).contains("<h1>"));
            assert!(node.api.logs(&alloc, "t", "stderr").contains("connected"));
            assert!(!node.directory.join("requests.log").exists());
        });
    }

    #[test]
    fn errors_time_outs_and_unreachable_instances_are_problems() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            let host = world.host();
            world.agent("far").on(host).set(|c| c["client"]["advertise_ip"] = json!(host.ip())).client_of(&node.agent).start();
            let on = |name: &str, job: Job| {
                job.set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": name }]))
            };
            node.api.run_one(&on("n1", site("shop", 200, Value::Null)));
            node.api.run_one(&on("n1", site("locked", 200, Value::Null)));
            node.api.run_one(&on("n1", site("deaf", 200, Value::Null).script("exec busybox httpd -f -p 127.0.0.1:8080")));
            node.api.run_one(&on("far", site("walled", 200, Value::Null)));
            for name in ["shop", "locked", "walled"] {
                node.wait_for(&format!("https://{name}.internal/"), "HTTP/2 200");
            }
            let nft = |rules: &str| host.run(|| run(world.program("nft", &[rules])).ok());
            let port = node.api.get("/v1/service/walled")[0]["Port"].clone();
            nft(&format!("table ip wall {{ chain in {{ type filter hook prerouting priority -300; tcp dport {port} drop; }}; }}"));
            let failing =
                ["shop.internal/500", "locked.internal/hang", "locked.internal/hang"].map(|url| visit(&node, &format!("https://{url}")));
            for text in ["Most requests to shop.internal fail", "Most requests to locked.internal time out"] {
                node.api.wait_problem_text("requests-failing", Some(text));
            }
            for text in ["any instance of deaf.internal", "not on loopback", "any instance of walled.internal", "Check the firewall"] {
                node.api.wait_problem_text("instance-unreachable", Some(text));
            }
            node.wait_for("https://deaf.internal/", "<h1>This site is not available right now");

            drop(failing);
            nft("delete table ip wall");
            let _working = visit(&node, "https://shop.internal/");
            for (job, ended) in [("shop", "(requests-failing, lasted "), ("walled", "(instance-unreachable, lasted ")] {
                eventually(ended, || node.floe(&["problems", "-since", "1h", job]).stdout.contains(ended).then_some(()));
            }
            assert!(node.floe(&["problems", "-since", "1h", "locked"]).stdout.contains("(requests-failing, still open)"));
        });
    }

    #[test]
    fn a_release_that_fails_its_visitors_is_reverted() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            let deploy = |status| {
                let job = site("shop", status, Value::Null).set(|j| j["Update"]["MaxErrorRate"] = json!(5));
                node.floe(&["deploy", world.file("shop.json", json!({ "Job": job.json() }).to_string()).to_str().unwrap()])
            };
            deploy(200).ok();
            node.wait_for("https://shop.internal/", "HTTP/2 200");
            let _visitor = visit(&node, "https://shop.internal/");
            let good = deploy(201).ok();
            assert!(good.contains("is ready (0 of "), "{good}");
            let bad = deploy(500);
            assert!(bad.code == Some(2) && bad.stdout.contains("Failed due to request errors"), "{bad:?}");
            node.wait_for("https://shop.internal/", "HTTP/2 201");
        });
    }

    #[test]
    fn compression_and_maintenance_apply_in_place() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            let alloc = node.api.run_one(&site("shop", 200, json!({ "Compress": true })));
            assert!(!node.wait_for("https://shop.internal/", "\n999").contains("content-encoding"));
            let compressed = node.get("https://shop.internal/", &["--compressed", "-HAccept-Encoding: gzip"]);
            assert!(compressed.contains("content-encoding: gzip") && compressed.contains("\n999"), "{compressed}");
            let html = r"<style>p { color: red }</style>{env.XDG_DATA_HOME} \{file./etc/passwd\}";
            for (page, expected) in [("", "down for maintenance"), (html, html)] {
                node.api.evaluate(&site("shop", 200, json!({ "Maintenance": true, "MaintenancePage": page })));
                assert!(node.wait_for("https://shop.internal/", expected).contains("HTTP/2 503"));
            }
            eventually("the log", || node.floe(&["logs", "-requests", "-n", "1", "shop"]).ok().ends_with(" maintenance\n").then_some(()));
            node.api.evaluate(&site("shop", 200, Value::Null));
            node.wait_for("https://shop.internal/", "HTTP/2 200");
            assert_eq!(node.api.alloc(&alloc)["ClientStatus"], "running");
        });
    }

    #[test]
    fn a_log_that_cannot_be_opened_stops_no_request() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            fs::create_dir(node.directory.join("requests.log")).unwrap();
            let _caddy = node.start_caddy();
            node.api.run_one(&echo("shop", "shop", json!({ "Hostnames": ["shop.internal"] })));
            node.wait_for("https://shop.internal/", "from shop");
            node.wait_attribute("warning", "requests are not counted");
        });
    }
}
