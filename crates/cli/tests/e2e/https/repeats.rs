//! Which failed requests ingress sends to another instance.

mod slow {
    use super::super::IngressNode;
    use crate::{
        job::service,
        world::{eventually, world},
    };
    use http_body_util::{BodyExt, Full};
    use hyper::{
        Request, Response,
        body::Incoming,
        server::conn::{http1, http2},
        service::service_fn,
    };
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use serde_json::json;
    use std::{
        net::TcpListener,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        time::Duration,
    };
    use tokio::{runtime::Runtime, sync::Notify, task::JoinSet};

    /// Echoes request bodies and keeps connections open. `/crash/SECONDS` closes the listener after that time, and then all connections.
    async fn instance(listener: TcpListener, protocol: &'static str, crashes: Arc<AtomicUsize>) {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let (port, crash, mut connections) = (listener.local_addr().unwrap().port(), Arc::new(Notify::new()), JoinSet::new());
        loop {
            let stream = tokio::select! {
                accepted = listener.accept() => TokioIo::new(accepted.unwrap().0),
                () = crash.notified() => break,
            };
            let crash = crash.clone();
            let respond = service_fn(move |request| respond(request, port, crash.clone()));
            if protocol == "http2" {
                connections.spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(stream, respond));
            } else {
                connections.spawn(http1::Builder::new().serve_connection(stream, respond));
            }
        }
        crashes.fetch_add(1, Ordering::SeqCst);
        drop(listener);
    }

    async fn respond(request: Request<Incoming>, port: u16, crash: Arc<Notify>) -> hyper::Result<Response<Full<hyper::body::Bytes>>> {
        if let Some(seconds) = request.uri().path().strip_prefix("/crash/") {
            tokio::time::sleep(Duration::from_secs(seconds.parse().unwrap())).await;
            crash.notify_one();
            std::future::pending::<()>().await;
        }
        Ok(Response::builder().header("port", port).body(Full::new(request.collect().await?.to_bytes())).unwrap())
    }

    /// Serves the registered ports, and returns once Caddy has a pooled connection to each.
    fn start_instances(node: &IngressNode<'_>, protocol: &'static str, crashes: &Arc<AtomicUsize>) -> Runtime {
        let all =
            node.api.wait("four instances", &format!("/v1/service/{protocol}"), |all| all.as_array().filter(|all| all.len() == 4).cloned());
        let ports: Vec<_> = all.iter().map(|instance| u16::try_from(instance["Port"].as_u64().unwrap()).unwrap()).collect();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let host = node.host;
        for port in &ports {
            let listener = eventually("the port is free", || host.run(|| TcpListener::bind((host.ip(), *port)).ok()));
            runtime.spawn(instance(listener, protocol, crashes.clone()));
        }
        eventually("all instances respond", || {
            let responses = node.get(&format!("https://{protocol}.internal/[1-30]"), &[]);
            ports.iter().all(|port| responses.contains(&format!("port: {port}"))).then_some(())
        });
        runtime
    }

    #[test]
    fn a_request_that_crashes_its_instance_reaches_at_most_one_more() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            for protocol in ["http", "http2"] {
                let job = service(protocol, "exec sleep 600").network("host").dynamic_port("http", 0).with_service(protocol, &[]);
                node.api.run(&job.copies(4).group(|g| {
                    g["Services"][0]["Hostnames"] = json!([format!("{protocol}.internal")]);
                    g["Services"][0]["Ingress"] = json!({ "Protocol": protocol });
                }));
            }
            let _caddy = node.start_caddy();
            for (protocol, seconds, arguments, expected) in [
                ("http", 0, &[][..], 2..=2),
                ("http", 0, &["--head"], 1..=2),
                ("http", 0, &["-XPOST", "-HIdempotency-Key: a"], 1..=2),
                ("http", 0, &["--data", "a=1"], 1..=1),
                ("http", 5, &[], 1..=1),
                ("http2", 0, &[], 2..=2),
                ("http2", 0, &["--data", "a=1"], 1..=1),
            ] {
                let (case, crashes) = (format!("{protocol} {seconds} {arguments:?}"), Arc::new(AtomicUsize::new(0)));
                let _instances = start_instances(&node, protocol, &crashes);
                let response = node.get(&format!("https://{protocol}.internal/crash/{seconds}"), arguments);
                assert!(expected.contains(&crashes.load(Ordering::SeqCst)), "{case}: {crashes:?} crashes");
                assert!(response.contains("HTTP/2 502"), "{case}: {response}");

                // The crashed instances are still registered. A write that they refuse reaches another with its body.
                let responses = node.get(&format!("https://{protocol}.internal/[1-20]"), &["--data", "whole"]);
                assert_eq!(responses.matches("whole").count(), 20, "{case}: {responses}");
            }
        });
    }
}
