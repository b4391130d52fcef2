//! HTTP requests to the services that jobs run: single requests or continuous load.

use crate::{
    http::Request,
    world::{World, eventually},
};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

/// Fetches `/`. Returns `None` unless the response has status 200.
pub(crate) fn page(ip: impl Into<IpAddr>, port: u16) -> Option<String> {
    let response = Request::get("/").send(SocketAddr::new(ip.into(), port)).ok()?;
    (response.status() == 200).then(|| response.text())
}

/// Waits until `/` is served, and returns its body.
pub(crate) fn wait_page(ip: impl Into<IpAddr>, port: u16) -> String {
    let ip = ip.into();
    eventually(&format!("a page at {ip}:{port}"), || page(ip, port))
}

/// Sends back-to-back requests from the `outside` network namespace, which simulates another machine.
pub(crate) struct LoadGenerator {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<(usize, Vec<String>)>,
}

impl LoadGenerator {
    /// Starts sending requests to `to`, which must already be serving.
    pub(crate) fn start(to: SocketAddr) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = stop.clone();
        let client = move || {
            let (mut served, mut failed) = (0, Vec::new());
            while !stop_flag.load(Ordering::Relaxed) {
                match Request::get("/").send(to) {
                    Ok(response) if response.status() == 200 => served += 1,
                    Ok(response) => failed.push(format!("{}: {}", response.status(), response.text())),
                    Err(error) => failed.push(error.to_string()),
                }
            }
            (served, failed)
        };
        LoadGenerator { stop, thread: thread::spawn(move || World::in_netns(&PathBuf::from("/run/netns/outside"), client)) }
    }

    /// Stops the client, asserts that every request succeeded, and returns the request count.
    pub(crate) fn stop(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let (served, failed) = self.thread.join().expect("the client thread does not panic");
        assert!(failed.is_empty(), "{served} requests succeeded, {} failed: {:?}", failed.len(), failed.first());
        assert!(served > 0, "no request was sent");
        served
    }
}
