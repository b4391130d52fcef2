//! Host networks, firewall reloads and default container networks.

mod containers;
mod firewall;
mod host_networks;

use crate::{command, http::Request, job::Job, world::World};
use serde_json::json;
use std::{
    net::{Ipv4Addr, TcpStream},
    time::Duration,
};

/// Runs a shell command on the world's host.
fn shell(world: &World, script: &str) {
    command::run(world.program("sh", &["-ec", script])).ok();
}

/// Whether a web server responds to another machine.
fn responds(world: &World, ip: Ipv4Addr, port: u16) -> bool {
    let to = (ip, port).into();
    world.outside(|| TcpStream::connect_timeout(&to, Duration::from_millis(300)).is_ok() && Request::get("/").send(to).is_ok())
}

fn job_run(world: &World, job: &Job) -> command::Outcome {
    let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
    world.floe(&["job", "run", file.to_str().unwrap()])
}
