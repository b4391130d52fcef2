//! Timeouts and size limits. The timeout tests use the paused clock, which auto-advances when the runtime is idle.

use crate::support::{Host, TIMEOUT, agent, call, ms, new_cluster};
use floe_pki::Role;
use floe_rpc::{Acceptor, CallError, Channels, Security, channels::PING_TIMEOUT, read_body};
use std::{io, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::Instant,
};

const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

/// A port where the kernel accepts connections, but nothing ever responds.
fn silent_listener() -> (std::net::TcpListener, String) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test(start_paused = true)]
async fn connect_to_silent_server_times_out_after_five_seconds() {
    let ((_silent, address), started) = (silent_listener(), Instant::now());
    let channels = Channels::new(Security::Tls(agent(&new_cluster(), Role::Server)));
    let error = call(&channels, &address, "/who", LONG_TIMEOUT).await.unwrap_err();
    assert_eq!(started.elapsed().as_secs(), 5);
    assert!(matches!(&error, CallError::Connect { .. }) && error.is_certainly_unsent(), "{error:?}");
    assert_eq!(error.to_string(), format!("connect to {address}: not connected in 5s"));
}

#[tokio::test(start_paused = true)]
async fn calls_waiting_for_one_connection_time_out_together() {
    let ((_silent, address), started) = (silent_listener(), Instant::now());
    let channels = Channels::new(Security::Tls(agent(&new_cluster(), Role::Server)));
    let all = [(); 3].map(|()| call(&channels, &address, "/who", LONG_TIMEOUT));
    for result in futures::future::join_all(all).await {
        assert_eq!(result.unwrap_err().to_string(), format!("connect to {address}: not connected in 5s"));
    }
    assert_eq!(started.elapsed().as_secs(), 5);
    call(&channels, &address, "/who", LONG_TIMEOUT).await.unwrap_err();
    assert_eq!(started.elapsed().as_secs(), 10, "a later call makes a new attempt");
}

#[tokio::test(start_paused = true)]
async fn keepalive_closes_silent_connection() {
    let ((_silent, address), started) = (silent_listener(), Instant::now());
    let error = call(&Channels::new(Security::Plain), &address, "/who", LONG_TIMEOUT).await.unwrap_err();
    assert!(started.elapsed() <= 2 * PING_TIMEOUT, "{:?}", started.elapsed());
    assert!(matches!(&error, CallError::Broken { .. }) && !error.is_certainly_unsent(), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn handshake_with_silent_caller_times_out_after_ten_seconds() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let acceptor = Acceptor::new(Security::Tls(agent(&new_cluster(), Role::Server)));
    let started = Instant::now();
    let error = acceptor.accept(stream).await.err().unwrap();
    assert_eq!((error.kind(), started.elapsed().as_secs()), (io::ErrorKind::TimedOut, 10));
}

#[tokio::test]
async fn read_body_enforces_exact_limit() {
    let (host, channels) = (Host::start(Security::Plain), Channels::new(Security::Plain));
    for (bytes, fits) in [(0, true), (99_999, true), (100_000, true), (100_001, false)] {
        let response = call(&channels, &host.address, &format!("/bytes/{bytes}"), TIMEOUT).await.unwrap();
        let read = read_body(response.into_body(), 100_000, TIMEOUT).await;
        assert_eq!(read.as_ref().map(|body| body.len()).ok(), fits.then_some(bytes), "{read:?}");
    }
}

#[tokio::test]
async fn read_body_times_out() {
    let (host, channels) = (Host::start(Security::Plain), Channels::new(Security::Plain));
    let response = call(&channels, &host.address, "/begin", TIMEOUT).await.unwrap();
    let error = read_body(response.into_body(), 1000, ms(100)).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}
