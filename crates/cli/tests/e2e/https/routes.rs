//! Request handling as configured by the `ingress` block.

mod slow {
    use super::super::{IngressNode, echo, self_signed, store_certificate};
    use crate::{
        job::service,
        world::{eventually, world},
    };
    use http_body_util::{BodyExt, StreamBody};
    use hyper::{
        HeaderMap, Request, Response,
        body::{Frame, Incoming},
        server::conn::http2,
        service::service_fn,
    };
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use serde_json::json;
    use std::{convert::Infallible, net::TcpListener};

    /// The bcrypt hash of `secret`.
    const HASH: &str = "$2a$04$W43a255nbieiLCPW6xAAUOuH7KV4SwZ9/JY8KJkUlHy3Mv.9zhHsq";

    fn assert_contains_all(response: &str, parts: &[&str]) {
        parts.iter().for_each(|part| assert!(response.contains(part), "no {part:?} in:\n{response}"));
    }

    #[test]
    fn an_instance_on_an_ipv6_node_is_served() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            node.host.run(|| crate::command::run(world.program("ip", &["address", "add", "2001:db8::1/64", "dev", "up0", "nodad"])).ok());
            node.agent.terminate();
            node.agent.reconfigure(|c| c["client"]["advertise_ip"] = json!("2001:db8::1"));
            node.agent.start();
            let _caddy = node.start_caddy();
            node.api.run_one(&echo("shop", "shop", json!({ "Hostnames": ["shop.internal"] })));
            assert_eq!(node.api.get("/v1/service/shop")[0]["Address"], "2001:db8::1");
            node.wait_for("https://shop.internal/", "from shop");
            let over_ipv6 = world.program("curl", &["-sSk", "-m", "60", "--connect-to", "::[2001:db8::1]:", "https://shop.internal/"]);
            assert!(node.host.run(|| crate::command::run(over_ipv6)).ok().contains("from shop"));
            assert!(!node.floe(&["doctor"]).stdout.contains("advice (ingress)"));
        });
    }

    #[test]
    fn paths_headers_redirects_passwords_and_allow_lists_apply_to_their_own_route() {
        world(|world| {
            let (office, balancer) = (world.host(), world.host());
            let node = IngressNode::start(world, "n1", None, &json!({ "trusted_proxies": [balancer.ip()] }));
            let _caddy = node.start_caddy();
            let redirects = json!([
                { "Host": "www.shop.internal", "To": "https://shop.internal" },
                { "Path": "/old", "To": "/", "Status": 302 },
                { "Path": "/docs", "Exact": true, "To": "/docs/{env.XDG_DATA_HOME}" },
            ]);
            let root = json!({
                "Redirects": redirects,
                "RequestHeaders": { "X-Text": "{env.XDG_DATA_HOME} \\{a\\} \"}", "Cookie": "", "X_job": "1" },
                "ResponseHeaders": { "X-Text": "{env.XDG_DATA_HOME}", "X-Powered-By": "" },
            });
            let admin = json!({ "Paths": ["/api/admin"], "Allow": [office.ip()], "BasicAuth": { "{env.USER}": HASH } });
            for (id, hosts, ingress) in [
                ("root", json!(["shop.internal", "www.shop.internal"]), root),
                ("api", json!(["shop.internal"]), json!({ "Paths": ["/API/"], "StripPath": true })),
                ("admin", json!(["shop.internal"]), admin),
            ] {
                node.api.run_one(&echo(id, id, json!({ "Hostnames": hosts, "Ingress": ingress })));
            }
            node.wait_for("https://shop.internal/api/admin", "HTTP/2 403");
            node.wait_for("https://www.shop.internal/", "HTTP/2 308");
            for (path, expected) in [
                ("shop.internal/apiary", "from root\nGET /apiary "),
                ("shop.internal/api", "from api\nGET / "),
                ("shop.internal/api/a%2Fb?c=d", "from api\nGET /a%2Fb?c=d "),
                ("shop.internal/api//Admin/x", "HTTP/2 403"),
                ("shop.internal/api/%61dmin", "HTTP/2 403"),
                ("shop.internal/api/admin;x", "HTTP/2 403"),
                ("shop.internal/x/../api/admin", "HTTP/2 400"),
                ("shop.internal/api/admin/../x", "HTTP/2 400"),
                ("shop.internal/api/admin/%2e%2e%2f..%2fx", "HTTP/2 400"),
                ("shop.internal/.well/..x", "from root"),
                ("www.shop.internal/", "location: https://shop.internal\r"),
                ("www.shop.internal/a/b?c=d", "location: https://shop.internal/a/b?c=d\r"),
                ("shop.internal/old?c=d", "location: https://shop.internal/?c=d\r"),
                ("shop.internal/old//other.test", "location: https://shop.internal/other.test\r"),
                ("shop.internal/old/a", "HTTP/2 302"),
                ("shop.internal/docs", "location: https://shop.internal/docs/{env.XDG_DATA_HOME}\r"),
                ("shop.internal/docs/a", "from root"),
            ] {
                assert_contains_all(&node.get(&format!("https://{path}"), &[]), &[expected]);
            }
            let response = node.get("https://shop.internal/", &["-HCookie: a=1"]);
            assert_contains_all(&response, &["x-text: {env.XDG_DATA_HOME}\r", "X-Text: {env.XDG_DATA_HOME} \\{a\\} \"}\n"]);
            assert!(!response.contains("Cookie") && !response.contains("x-powered-by"), "{response}");

            // Whether a client's header may have an underscore depends on Caddy's version. A job's header always may.
            let response = node.get("https://shop.internal/", &["-HX_client: 1"]);
            assert_contains_all(&response, &["X_job: 1"]);
            let version = crate::command::run(world.program("caddy", &["version"])).ok();
            let version: Vec<u32> = version.split(['v', '.', ' ', '\n']).filter_map(|part| part.parse().ok()).take(3).collect();
            assert_eq!(response.contains("X_client"), version < vec![2, 11, 4], "{version:?}: {response}");

            let (forwarded, forged) =
                (format!("-HX-Forwarded-For: {}", office.ip()), format!("-HX-Forwarded-For: {}, 192.0.2.1", office.ip()));
            let login = "-u{env.USER}:secret";
            for (from, arguments, expected) in [
                (office, &[login][..], "from admin"),
                (office, &[], "HTTP/2 401"),
                (office, &["-u{env.USER}:wrong"], "HTTP/2 401"),
                (balancer, &[login, &forwarded], "from admin"),
                (balancer, &[login, &forged], "HTTP/2 403"),
                (node.host, &[login, &forwarded], "HTTP/2 403"),
            ] {
                assert_contains_all(
                    &node.curl(from, &[&["-ki", "https://shop.internal/api/admin"], arguments].concat()).stdout,
                    &[expected],
                );
            }
            assert_eq!([node.attribute("problem"), node.attribute("warning")], ["", ""]);
        });
    }

    /// Responds like a gRPC server: over HTTP/2 only, with the status in a trailer.
    fn grpc_server(listener: TcpListener) -> tokio::runtime::Runtime {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        listener.set_nonblocking(true).unwrap();
        runtime.spawn(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let respond = |request: Request<Incoming>| async {
                let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
                let frames = [Frame::data(request.collect().await.unwrap().to_bytes()), Frame::trailers(trailers)];
                let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
                Ok::<_, Infallible>(Response::builder().header("content-type", "application/grpc").body(body).unwrap())
            };
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service_fn(respond)));
            }
        });
        runtime
    }

    #[test]
    fn host_name_routes_to_its_instances_by_weight_and_protocol() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            for (id, host, weight) in [("heavy", "www.internal", 40), ("light", "www.internal", 10), ("preview", "preview.internal", 50)] {
                node.api.run_one(&echo(id, id, json!({ "Name": "web", "Hostnames": [host], "Weights": { "Passing": weight } })));
            }
            node.wait_for("https://preview.internal/", "from preview");
            ["from light", "from heavy"].into_iter().for_each(|label| drop(node.wait_for("https://www.internal/", label)));
            let responses = node.get("https://www.internal/[1-200]", &[]);
            let [heavy, light] = ["from heavy", "from light"].map(|label| responses.matches(label).count());
            // With weights 40 and 10, `heavy` should get 160 of the 200 requests. The standard deviation is below 6.
            assert!(heavy + light == 200 && (130..=190).contains(&heavy), "{heavy} and {light}");

            let job = service("rpc", "exec sleep 600").network("host").dynamic_port("http", 0).with_service("rpc", &[]);
            node.api.run_one(&job.group(|g| {
                g["Services"][0]["Hostnames"] = json!(["rpc.internal"]);
                g["Services"][0]["Ingress"] = json!({ "Protocol": "grpc" });
            }));
            let port = node.api.wait("the service is registered", "/v1/service/rpc", |all| u16::try_from(all[0]["Port"].as_u64()?).ok());
            let _server = grpc_server(node.host.run(|| TcpListener::bind((node.host.ip(), port)).unwrap()));
            node.wait_for("https://rpc.internal/", "HTTP/2 200");
            let call = ["-HContent-Type: application/grpc", "-HTE: trailers", "--data", "message"];
            assert_contains_all(&node.get("https://rpc.internal/a.B/C", &call), &["message", "grpc-status: 0"]);
        });
    }

    #[test]
    fn wildcards_are_served_despite_bad_certificates_or_a_missing_dns_provider() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({ "dns_provider": { "name": "absent", "api_token": "x" } }));
            let _caddy = node.start_caddy();
            crate::keyring::wait_keys_settled(&node.agent);
            let ([certificate, key], [_, other_key]) = (self_signed(world, "a", "DNS:*.a.test"), self_signed(world, "b", "DNS:b.test"));
            store_certificate(&node.api, "_~a~test", &certificate, &key);
            store_certificate(&node.api, "_~name~test", &certificate, &key);
            store_certificate(&node.api, "key~a~test", &certificate, &other_key);
            let put = |key: &std::path::Path| {
                let items = [format!("certificate=@{}", certificate.display()), format!("key=@{}", key.display())];
                node.floe(&["var", "put", "floe/ingress/_~a~test", &items[0], &items[1]])
            };
            put(&key).ok();
            put(&other_key).fails(1, &["*.a.test", "the key does not fit", "-force"]);
            let hosts = ["*.a.test", "*.name.test", "key.a.test", "*.none.test", "*.apps.internal"];
            node.api.run_one(&echo("all", "all", json!({ "Hostnames": hosts })));
            node.api.run_one(&echo("one", "one", json!({ "Hostnames": ["one.apps.internal"] })));
            node.wait_for("https://one.apps.internal/", "from one");
            node.wait_for("https://other.apps.internal/", "from all");
            assert_contains_all(
                &node.curl(node.host, &["--cacert", certificate.to_str().unwrap(), "https://x.a.test/"]).ok(),
                &["from all"],
            );
            assert_contains_all(&node.get("http://x.a.test/b", &[]), &["Location: https://x.a.test/b"]);
            let missing = eventually("the .internal certificates are stored", || {
                Some(node.attribute("without_certificate")).filter(|all| !all.contains("internal"))
            });
            let reasons =
                ["*.name.test (the certificate is for other names)", "key.a.test (the key does not fit", "*.none.test (a wildcard needs"];
            assert_contains_all(&missing, &reasons);
            assert_contains_all(&node.attribute("warning"), &["Caddy lacks the DNS provider \"absent\""]);
        });
    }

    #[test]
    fn a_load_balancer_passes_the_visitors_address_in_a_proxy_header() {
        use std::{io::Write, net::TcpStream};
        world(|world| {
            let (balancer, stranger) = (world.host(), world.host());
            let node = IngressNode::start(world, "n1", None, &json!({ "proxy_protocol": [balancer.ip()] }));
            let _caddy = node.start_caddy();
            let ingress = json!({ "Allow": ["198.51.100.7"] });
            node.api.run_one(&echo("shop", "shop", json!({ "Hostnames": ["shop.internal"], "Ingress": ingress })));
            node.wait_for("https://shop.internal/", "HTTP/2 403");
            let through = |host: crate::world::hosts::Host, port: u16, url: &str| {
                let (listener, mut upstream) = host
                    .run(|| (TcpListener::bind("127.0.0.1:0").unwrap(), TcpStream::connect(format!("{}:{port}", node.host.ip())).unwrap()));
                let route = format!("::{}", listener.local_addr().unwrap());
                upstream.write_all(format!("PROXY TCP4 198.51.100.7 203.0.113.1 50000 {port}\r\n").as_bytes()).unwrap();
                std::thread::spawn(move || {
                    let (mut visitor, _) = listener.accept().unwrap();
                    let (mut from, mut to) = (visitor.try_clone().unwrap(), upstream.try_clone().unwrap());
                    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
                    std::io::copy(&mut upstream, &mut visitor).ok();
                    visitor.shutdown(std::net::Shutdown::Both)
                });
                host.run(|| crate::command::run(world.program("curl", &["-sik", "-m", "30", "--connect-to", &route, url]))).stdout
            };
            let response = through(balancer, 443, "https://shop.internal/").to_lowercase();
            assert_contains_all(&response, &["from shop", "x-forwarded-for: 198.51.100.7"]);
            assert_contains_all(&through(balancer, 80, "http://probe.floe/"), &["HTTP/1.1 200"]);
            assert_eq!(through(stranger, 443, "https://shop.internal/"), "");
        });
    }

    #[test]
    fn old_debian_caddy_works_with_a_warning() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({ "trusted_proxies": ["192.0.2.1"] }));
            let _caddy = node.start_caddy_with("/usr/bin/caddy");
            let ingress = json!({ "Allow": [node.host.ip()], "BasicAuth": { "a": HASH } });
            node.api.run_one(&echo("app", "app", json!({ "Hostnames": ["app.internal"], "Ingress": ingress })));
            node.wait_for("https://app.internal/", "HTTP/2 401");
            node.wait_for("https://a:secret@app.internal/", "from app");
            node.wait_attribute("warning", "Caddy is older than 2.11.2");
        });
    }
}
