//! The `connect` block: declared upstreams work within and between nodes, and all other access is blocked.

use super::{check, on_node, two_nodes, wait_health};
use crate::{
    api::text,
    job::{Job, service},
    world::{World, eventually, world},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    thread,
    time::Duration,
};

fn with_connect(job: Job, port: &str, proxy: Value) -> Job {
    let name = job.id().to_owned();
    let service = json!({ "Name": name, "PortLabel": port, "Connect": { "SidecarService": { "Proxy": proxy } } });
    job.group(|g| g["Services"] = json!([service]))
}

/// Sends `bytes`, shuts down the write half, and returns the response.
fn exchange(mut stream: TcpStream, bytes: &[u8]) -> Vec<u8> {
    let (mut writer, mut response) = (stream.try_clone().unwrap(), Vec::new());
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    thread::scope(|scope| {
        scope.spawn(move || writer.write_all(bytes).and_then(|()| writer.shutdown(Shutdown::Write)).unwrap());
        stream.read_to_end(&mut response).unwrap();
    });
    response
}

#[test]
fn only_declared_upstreams_reach_a_service() {
    world(|world| {
        let [(_, server), (host, client)] = two_nodes(world, |_, _| {});
        let api = server.api();
        // The service runs on the client, whose RPC port is otherwise closed to other clients.
        let echo = with_connect(
            service("echo-api", "exec busybox nc -ll -p 9001 -e busybox cat").network("bridge").dynamic_port("tcp", 9001),
            "tcp",
            Value::Null,
        );
        let echo = api.run_one(
            &on_node("n2", echo).group(|g| g["Services"][0]["Checks"] = json!([check("up", json!({ "Type": "tcp", "Expose": true }))])),
        );
        let registration = wait_health(&server, "echo-api", "passing");

        let payload: Vec<u8> = (0..3_000_000_u32).map(|n| n.to_le_bytes()[n as usize % 3]).collect();
        let upstreams = json!({ "Upstreams": [{ "DestinationName": "echo-api", "LocalBindPort": 8080 }] });
        for node in ["n1", "n2"] {
            let caller = with_connect(
                service(node, "echo $NOMAD_UPSTREAM_ADDR_echo_api; exec sleep 10000").network("bridge"),
                "",
                upstreams.clone(),
            );
            let caller = api.run_one(&on_node(node, caller));
            let address: SocketAddr = api.wait_output(&caller, "t", ":").trim().parse().unwrap();
            let dial = || World::in_netns(format!("/run/{node}/netns/{caller}").as_ref(), || TcpStream::connect(address).unwrap());
            // A connection whose response is never read must not hold up others.
            let mut stalled = dial();
            stalled.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
            drop(stalled.write_all(&payload.repeat(10)));
            assert!(exchange(dial(), &payload) == payload, "from {node}");
            if node == "n1" {
                assert!(client.terminate().success());
                client.start();
                assert_eq!(exchange(dial(), b"again"), b"again");
            } else {
                // Connections that wait for a hung service hold no threads.
                let pid = Pid::from_raw(client.task_pid(&echo, "t"));
                let count = |what: &str| std::fs::read_dir(format!("/proc/{}/{what}", client.pid())).unwrap().count();
                let descriptors = count("fd");
                kill(pid, Signal::SIGSTOP).unwrap();
                let waiting: Vec<_> = (0..120).map(|_| dial()).collect();
                eventually("the agent opens an upstream connection for each caller", || (count("fd") > descriptors + 200).then_some(()));
                let threads = count("task");
                drop(waiting);
                kill(pid, Signal::SIGCONT).unwrap();
                assert!(threads < 100, "{threads} threads");
            }
        }

        let alloc_address = format!("{}:9001", text(&api.alloc(&echo)["NetworkStatus"]["Address"]));
        for address in [alloc_address, format!("{}:{}", host.ip(), registration["Port"])] {
            let reached = host.run(|| TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)));
            assert!(reached.is_err(), "{address} is open");
        }
    });
}
