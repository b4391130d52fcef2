//! Connection sharing, failure and reconnection.

use crate::support::{Host, TIMEOUT, agent, call, get_text, ms, new_cluster, wait_for};
use floe_pki::Role;
use floe_rpc::{CallError, Channels, Security};
use futures::future::join_all;
use http_body_util::BodyExt;
use std::net::TcpListener;
use tokio::task::yield_now;

const PLAIN: Security = Security::Plain;

#[tokio::test]
async fn calls_share_one_connection_to_an_address() {
    let cluster = new_cluster();
    let host = Host::start(Security::Tls(agent(&cluster, Role::Server)));
    let channels = Channels::new(Security::Tls(agent(&cluster, Role::Server)));
    join_all((0..100).map(|_| get_text(&channels, &host, "/who"))).await;
    get_text(&channels.clone(), &host, "/who").await;
    assert_eq!((host.connections(), host.requests()), (1, 101));
}

#[tokio::test]
async fn timed_out_call_keeps_connection_open() {
    let host = Host::start(PLAIN);
    let channels = Channels::new(PLAIN);
    call(&channels, &host.address, "/never", ms(50)).await.unwrap_err();
    get_text(&channels, &host, "/who").await;
    assert_eq!(host.connections(), 1);
}

#[tokio::test]
async fn reconnects_after_server_restart() {
    let cluster = new_cluster();
    let (server, caller) = (Security::Tls(agent(&cluster, Role::Server)), Security::Tls(agent(&cluster, Role::Server)));
    let channels = Channels::new(caller);
    let first = Host::start(server.clone());
    get_text(&channels, &first, "/who").await;
    let second = Host::start_at(server, &first.kill());
    // Let the client notice that the old connection closed.
    tokio::time::sleep(ms(50)).await;
    get_text(&channels, &second, "/who").await;
    assert_eq!((second.connections(), second.requests()), (1, 1));
}

/// Restarts the host so that the next call is already queued when the client notices the closed connection. The order is deterministic on
/// this single-threaded runtime: the test resumes before the connection's tasks do.
async fn restart(host: Host) -> Host {
    let next = Host::start_at(PLAIN, &host.kill());
    yield_now().await;
    next
}

#[tokio::test]
async fn unsent_request_is_retried_on_new_connection() {
    let channels = Channels::new(PLAIN);
    let first = Host::start(PLAIN);
    get_text(&channels, &first, "/who").await;
    let second = restart(first).await;
    get_text(&channels, &second, "/who").await;
    assert_eq!((second.connections(), second.requests()), (1, 1));
}

#[tokio::test]
async fn calls_that_lose_their_connection_together_share_the_next_one() {
    let channels = Channels::new(PLAIN);
    let first = Host::start(PLAIN);
    get_text(&channels, &first, "/who").await;
    let second = restart(first).await;
    join_all((0..20).map(|_| get_text(&channels, &second, "/who"))).await;
    assert_eq!((second.connections(), second.requests()), (1, 20));
}

#[tokio::test]
async fn reconnects_at_most_once_per_call() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (accepted, mut connection_count) = tokio::sync::watch::channel(0);
    let host = tokio::spawn(async move {
        while listener.accept().await.is_ok() {
            accepted.send_modify(|count| *count += 1);
        }
    });
    let error = call(&Channels::new(PLAIN), &address, "/who", TIMEOUT).await.unwrap_err();
    assert!(matches!(error, CallError::Broken { .. }), "{error:?}");
    let seen = *connection_count.borrow_and_update();
    assert!((1..=2).contains(&seen), "{seen} connections");
    host.abort();
}

#[tokio::test]
async fn closed_port_is_a_connect_error() {
    // Bound but not listening, so that no other process can take the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let error = call(&Channels::new(PLAIN), &address, "/who", TIMEOUT).await.unwrap_err();
    assert!(matches!(&error, CallError::Connect { .. }) && error.is_certainly_unsent(), "{error:?}");
    assert!(error.to_string().starts_with(&format!("connect to {address}: ")), "{error}");
}

#[tokio::test]
async fn unresponsive_server_times_out() {
    let host = Host::start(PLAIN);
    let error = call(&Channels::new(PLAIN), &host.address, "/never", ms(300)).await.unwrap_err();
    assert!(matches!(&error, CallError::Timeout { .. }) && !error.is_certainly_unsent(), "{error:?}");
    assert_eq!(error.to_string(), format!("call {}: no response in 300ms", host.address));
    assert_eq!(host.requests(), 1);
}

#[tokio::test]
async fn disconnect_before_response_is_an_error() {
    let host = Host::start(PLAIN);
    let (channels, address) = (Channels::new(PLAIN), host.address.clone());
    let calling = tokio::spawn(async move { call(&channels, &address, "/never", TIMEOUT).await });
    wait_for("the request", || host.requests() == 1).await;
    host.kill();
    let error = calling.await.unwrap().unwrap_err();
    assert!(matches!(&error, CallError::Broken { .. }) && !error.is_certainly_unsent(), "{error:?}");
}

#[tokio::test]
async fn disconnect_during_response_is_an_error() {
    let host = Host::start(PLAIN);
    let mut body = call(&Channels::new(PLAIN), &host.address, "/begin", TIMEOUT).await.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "trusted");
    host.kill();
    let rest = floe_rpc::read_body(body, 1000, TIMEOUT).await;
    assert_ne!(rest.unwrap_err().kind(), std::io::ErrorKind::TimedOut, "a truncated body must be an error");
}

#[tokio::test]
async fn connection_attempt_outlives_timed_out_call() {
    let cluster = new_cluster();
    // The kernel accepts the connection, but nothing responds yet.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let channels = Channels::new(Security::Tls(agent(&cluster, Role::Client)));
    let error = call(&channels, &address, "/who", ms(50)).await.unwrap_err();
    assert!(matches!(&error, CallError::Timeout { .. }) && error.is_certainly_unsent(), "{error:?}");
    let host = Host::start_on(Security::Tls(agent(&cluster, Role::Server)), listener);
    get_text(&channels, &host, "/who").await;
    assert_eq!((host.connections(), host.requests()), (1, 1));
}
