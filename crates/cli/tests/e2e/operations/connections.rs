//! Stalled and excess connections are closed, legitimate ones stay, and an oversized upload gets a readable error.

use crate::{
    command::run,
    http::Request,
    job::service,
    world::{HOST, world},
};
use floe_model::Timestamp;
use floe_pki::{Clock, unpinned_client_config};
use serde_json::json;
use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, UNIX_EPOCH},
};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

/// The HTTP/2 preface and an empty SETTINGS frame.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(25))).unwrap();
    stream
}

/// Connects to the RPC port and completes a TLS handshake without a client certificate.
fn rpc_tls() -> StreamOwned<ClientConnection, TcpStream> {
    let clock = Clock::new(|| Timestamp(UNIX_EPOCH.elapsed().unwrap().as_nanos().try_into().unwrap()));
    let mut tls = ClientConnection::new(unpinned_client_config(&clock), "localhost".try_into().unwrap()).unwrap();
    let mut stream = connect(4647);
    tls.complete_io(&mut stream).unwrap();
    StreamOwned::new(tls, stream)
}

fn is_closed(mut stream: impl Read) -> bool {
    !stream.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn send<S: Write>(mut stream: S, bytes: &[u8]) -> S {
    stream.write_all(bytes).unwrap();
    stream
}

#[test]
fn stalled_connections_close_while_blocking_queries_and_streams_stay() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["addresses"] = json!({ "http": HOST })).start();
        let rules = "namespace \"default\" { capabilities = [\"read-logs\"] }\nnode { policy = \"read\" }";
        agent.api().put("/v1/acl/policy/anonymous", &json!({ "Name": "anonymous", "Rules": rules }));
        let alloc = agent.api().run_one(&service("s", "sleep 14; echo late; exec sleep 10000"));
        let anonymous = |path: &str| Request::get(path).header("X-Nomad-Token", "");
        let logs = anonymous(&format!("/v1/client/fs/logs/{alloc}?task=t&type=stdout&follow=true&plain=true"));
        thread::scope(|scope| {
            let (_, mut stream) = logs.open(agent.http()).unwrap();
            let query = scope.spawn(|| anonymous("/v1/nodes?index=1000000&wait=13s").send(agent.http()).unwrap().status());
            let https =
                scope.spawn(|| run(world.program("timeout", &["25", "openssl", "s_client", "-ign_eof", "-connect", "192.0.2.1:4646"])));
            let rpc = [&b""[..], &HTTP2[..5], HTTP2].map(|bytes| send(rpc_tls(), bytes));
            let http = [&b"GET /"[..], &HTTP2[..5], HTTP2].map(|bytes| send(connect(4646), bytes));
            assert!(rpc.into_iter().all(is_closed) && http.into_iter().all(is_closed));
            let https = https.join().unwrap();
            assert!(https.stdout.contains("BEGIN CERTIFICATE") && https.code != Some(124), "{https:?}");
            assert_eq!(query.join().unwrap(), 200);
            let mut line = [0; 4];
            stream.read_exact(&mut line).unwrap();
            assert_eq!(&line, b"late");
        });
    });
}

#[test]
fn only_unauthenticated_connections_are_limited_per_address() {
    world(|world| {
        let agent = world.agent("s1").server_only().start();
        agent.api().put("/v1/acl/policy/anonymous", &json!({ "Name": "anonymous", "Rules": "node { policy = \"read\" }" }));
        let root = std::fs::read_to_string("/run/floe/tokens/4646").unwrap();
        let queries = |token: &str, count: usize| -> Vec<TcpStream> {
            let request = format!("GET /v1/nodes?index=1000000&wait=7s HTTP/1.1\r\nHost: a\r\nX-Nomad-Token: {token}\r\n\r\n");
            (0..count).map(|_| send(connect(4646), request.as_bytes())).collect()
        };
        let served = |streams: Vec<TcpStream>| {
            let mut status = [0; 12];
            streams.iter().filter(|stream| (&mut &**stream).read_exact(&mut status).is_ok() && &status == b"HTTP/1.1 200").count()
        };
        let (anonymous, with_token) = (queries("", 280), queries(&root, 20));
        // Under a low open file limit, the later connections evict a few more.
        let anonymous = served(anonymous);
        assert!((230..=256).contains(&anonymous), "{anonymous}");
        assert_eq!(served(with_token), 20);
    });
}

#[test]
fn an_oversized_upload_gets_a_readable_413() {
    world(|world| {
        world.agent("s1").server_only().set(|c| c["addresses"] = json!({ "http": HOST })).start();
        let token = format!("X-Nomad-Token: {}", std::fs::read_to_string("/run/floe/tokens/4646").unwrap());
        let body = vec![b' '; 32 << 20];
        // Many clients send the whole body before they read.
        for framing in [format!("Content-Length: {}\r\n", body.len()), format!("Transfer-Encoding: chunked\r\n\r\n{:x}", body.len())] {
            let head = format!("PUT /v1/jobs HTTP/1.1\r\nHost: a\r\n{token}\r\n{framing}\r\n");
            let mut response = String::new();
            send(send(connect(4646), head.as_bytes()), &body).read_to_string(&mut response).unwrap();
            assert!(response.starts_with("HTTP/1.1 413") && response.contains("4194304"), "{response}");
        }
        let file = world.file("large.json", &body);
        for version in ["--http1.1", "--http2"] {
            let upload = [
                "-sSk",
                "--noproxy",
                "*",
                version,
                "-H",
                &token,
                "-H",
                "Expect:",
                "-T",
                file.to_str().unwrap(),
                "https://192.0.2.1:4646/v1/jobs",
            ];
            assert!(run(world.program("curl", &upload)).ok().contains("4194304"), "{version}");
        }
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_join_request_that_never_finishes_is_closed() {
        world(|world| {
            world.agent("s1").server_only().start();
            let head = format!("POST {} HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\n", floe_api::rpc::JOIN);
            let stream = send(rpc_tls(), head.as_bytes());
            stream.sock.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
            assert!(is_closed(stream));
        });
    }
}
