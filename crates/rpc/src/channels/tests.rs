//! Tests of the connection cache.
#![allow(clippy::unwrap_used)]

use super::*;
use tokio::net::TcpSocket;

/// A bound port that is not listening.
fn closed_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

async fn failing_call(channels: &Channels, address: &str) {
    let request = Request::get(channels.uri(address, "/")).body(Full::default()).unwrap();
    channels.call(address, request, Duration::from_millis(50)).await.unwrap_err();
}

#[tokio::test]
async fn dead_addresses_are_evicted_at_capacity() {
    let channels = Channels::new(Security::Plain);
    let cached = || channels.slots.lock().len();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let live = listener.local_addr().unwrap().to_string();
    failing_call(&channels, &live).await;
    let closed_ports: Vec<(TcpSocket, String)> = (0..MAX_CACHED_ADDRESSES).map(|_| closed_port()).collect();
    for (_, address) in closed_ports.iter().take(MAX_CACHED_ADDRESSES - 1) {
        failing_call(&channels, address).await;
    }
    assert_eq!(cached(), MAX_CACHED_ADDRESSES, "nothing is evicted below capacity");
    failing_call(&channels, &live).await;
    assert_eq!(cached(), MAX_CACHED_ADDRESSES, "a cached address evicts nothing");
    for (_, address) in closed_ports.iter().skip(MAX_CACHED_ADDRESSES - 1) {
        failing_call(&channels, address).await;
    }
    assert_eq!(cached(), 2, "only the live and the newest address remain");
    assert!(channels.slots.lock().contains_key(&live));
}
