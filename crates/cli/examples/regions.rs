//! Measures what forwarding to another region adds to a request, and how much a dead region slows local requests.
//!
//! usage: regions [REQUESTS] [ONE_WAY_DELAY_MS]
//!
//! In a private network namespace, links two regions of one server through relays that delay each direction. The link's round trip is
//! measured through such a relay too. The dead region is a stopped process, whose connections stay open and silent.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

#[path = "support/agent.rs"]
#[allow(dead_code, reason = "this benchmark runs no jobs")]
mod agent;
#[path = "support/namespace.rs"]
mod namespace;

use agent::Agent;
use floe_api::{ApiClient, regions::RegionStatus};
use nix::{sys::signal::Signal, unistd::Pid};
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// How often the other region is stopped and continued. Alternating cancels out drift in the machine's load.
const ROUNDS: usize = 5;
/// Local requests are short, so each round makes this many times more of them.
const LOCAL_FACTOR: usize = 10;

fn main() {
    let args: Vec<String> = std::env::args().collect();
    namespace::enter(&args[1..]);
    let requests = args.get(1).map_or(200, |text| text.parse::<std::num::NonZero<usize>>().expect("REQUESTS is a positive number").get());
    let delay = Duration::from_millis(args.get(2).map_or(10, |text| text.parse().expect("ONE_WAY_DELAY_MS is a number")));
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(bench(requests, delay));
}

/// Copies one direction of a connection, delivering each chunk `delay` after it arrived.
fn delay_stream(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1024);
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        // The other end may have closed first.
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Starts a delaying relay to a local port, and returns its address.
fn relay(port: u16, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            delay_stream(near.try_clone().unwrap(), far.try_clone().unwrap(), delay);
            delay_stream(far, near, delay);
        }
    });
    address
}

/// A connection through a relay to an echo server.
fn echo(delay: Duration) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(relay(listener.local_addr().unwrap().port(), delay)).unwrap();
    let (far, _) = listener.accept().unwrap();
    thread::spawn(move || std::io::copy(&mut &far, &mut &far));
    stream
}

fn round_trip_ms(echo: &mut TcpStream) -> f64 {
    let start = Instant::now();
    echo.write_all(&[0]).unwrap();
    echo.read_exact(&mut [0]).unwrap();
    start.elapsed().as_secs_f64() * 1e3
}

/// Starts a region's server on three ports from `port`. Root of `fsn` may use both regions.
async fn start(name: &str, port: u16, delay: Duration) -> (Agent, ApiClient) {
    let config = json!({
        "name": name,
        "region": name,
        "ports": { "http": port, "rpc": port + 1, "federation": port + 2 },
        "advertise": { "federation": relay(port + 2, delay).to_string() },
        "server": { "enabled": true, "authoritative_region": "fsn" },
    });
    let (agent, client) =
        (Agent::with_config(namespace::floe(), config), ApiClient::new(&format!("http://127.0.0.1:{port}"), None, None).unwrap());
    agent.wait_ready(&client).await;
    (agent, client)
}

async fn wait_for_link(client: &ApiClient, is_reachable: bool) {
    let start = Instant::now();
    let statuses = async || client.get::<Vec<RegionStatus>>("/v1/operator/regions", &[]).await.unwrap().value;
    while !statuses().await.iter().any(|region| region.reachable == is_reachable) {
        assert!(start.elapsed() < Duration::from_secs(60), "the link did not change to reachable = {is_reachable}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn request_ms(client: &ApiClient) -> f64 {
    let start = Instant::now();
    client.get::<Value>("/v1/jobs", &[]).await.unwrap();
    start.elapsed().as_secs_f64() * 1e3
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

async fn measure_forwarding(forwarded: &ApiClient, direct: &ApiClient, requests: usize, delay: Duration) {
    let (mut echo, mut samples) = (echo(delay), [Vec::new(), Vec::new(), Vec::new()]);
    for _ in 0..requests {
        samples[0].push(round_trip_ms(&mut echo));
        samples[1].push(request_ms(direct).await);
        samples[2].push(request_ms(forwarded).await);
    }
    let [link, direct, forwarded] = samples.map(median);
    println!("round trip of the link:    p50 {link:.3} ms");
    println!("request, direct:           p50 {direct:.3} ms");
    println!("request, forwarded:        p50 {forwarded:.3} ms");
    println!("forwarding adds:           one round trip {:+.3} ms (target: at most 1 ms)", forwarded - direct - link);
}

async fn measure_dead_region(local: &ApiClient, other: &Agent, requests: usize) {
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (signal, samples) in [Signal::SIGSTOP, Signal::SIGCONT].into_iter().zip(&mut samples) {
            nix::sys::signal::kill(Pid::from_raw(other.child.id().cast_signed()), signal).unwrap();
            wait_for_link(local, signal == Signal::SIGCONT).await;
            for _ in 0..requests * LOCAL_FACTOR {
                samples.push(request_ms(local).await);
            }
        }
    }
    let [dead, alive] = samples.map(median);
    println!("local, other region alive: p50 {alive:.3} ms");
    println!("local, other region dead:  p50 {dead:.3} ms");
    println!("a dead region adds:        {:+.1} % (target: under 5 %)", (dead / alive - 1.0) * 100.0);
}

async fn bench(requests: usize, delay: Duration) {
    let ((fsn_agent, fsn), (hel_agent, hel)) = (start("fsn", 4646, delay).await, start("hel", 4656, delay).await);
    let token: Value = fsn.put("/v1/operator/regions/token", &[], &json!({})).await.unwrap().value;
    hel.put::<Value>("/v1/operator/regions/join", &[], &json!({ "Token": token["Token"] })).await.unwrap();
    wait_for_link(&fsn, true).await;
    measure_forwarding(&fsn.clone().in_region(Some("hel".to_owned())), &hel, requests, delay).await;
    measure_dead_region(&fsn, &hel_agent, requests).await;
    hel_agent.terminate();
    fsn_agent.terminate();
}
