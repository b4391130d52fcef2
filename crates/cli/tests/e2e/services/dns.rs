//! The node's DNS server, queried from tasks and from the host.
//!
//! While the agent is down, a separate standby process keeps responding to queries.

use super::{checked_web, page_path, wait_health};
use crate::{
    agent::Agent,
    command::run,
    job::{Job, service},
    world::{BindMount, HOST, eventually, world},
};
use serde_json::json;
use std::{
    fs,
    io::{Read, Write},
    net::{Ipv4Addr, TcpStream, UdpSocket},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

/// DNS address on the bridge gateway of the test's first agent.
const GATEWAY: &str = "172.26.64.1:53";
const NXDOMAIN: u8 = 3;

/// Encodes a query for the A records of `name`.
fn query(name: &str) -> Vec<u8> {
    let labels = name.split('.').flat_map(|label| [u8::try_from(label.len()).unwrap()].into_iter().chain(label.bytes()));
    b"\0\x07\x01\0\0\x01\0\0\0\0\0\0".iter().copied().chain(labels).chain(*b"\0\0\x01\0\x01").collect()
}

/// Returns the address in the last record, or the response code if there are no answers.
fn parse_response(response: &[u8]) -> Result<Ipv4Addr, u8> {
    if response[7] == 0 { Err(response[3] & 0x0f) } else { Ok((*response.last_chunk::<4>().unwrap()).into()) }
}

/// Sends one UDP query without retrying. Returns `None` if there is no response.
fn exchange(server: &str, packet: &[u8], seconds: u64) -> Option<Vec<u8>> {
    let (socket, mut buffer) = (UdpSocket::bind("0.0.0.0:0").unwrap(), [0; 512]);
    socket.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
    socket.connect(server).unwrap();
    socket.send(packet).unwrap();
    socket.recv(&mut buffer).ok().map(|length| buffer[..length].to_vec())
}

pub(super) fn lookup(server: &str, name: &str) -> Result<Ipv4Addr, u8> {
    parse_response(&exchange(server, &query(name), 20).expect("a response"))
}

#[test]
fn tasks_resolve_passing_instances_of_their_namespace() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let alloc = api.run_one(&checked_web("web"));
        let port = wait_health(&agent, "web", "passing")["Port"].clone();
        eventually("the name resolves", || lookup(GATEWAY, "web.service.consul").ok());
        for mode in ["bridge", "host"] {
            let script = format!("curl -sS http://web.service.floe:8080 http://blue.web.service.consul:{port}; echo end; exec sleep 10000");
            let caller = api.run_one(&service(mode, &script).network(mode));
            assert_eq!(api.wait_output(&caller, "t", "end"), format!("{alloc}\n{alloc}\nend\n"), "{}", api.logs(&caller, "t", "stderr"));
        }

        world.floe(&["namespace", "apply", "team"]).ok();
        let address = lookup(GATEWAY, "web.service.floe").unwrap();
        let script = "for name in web web.default; do echo $name=$(getent hosts $name.service.floe | cut -d' ' -f1); done";
        let callers = ["bridge", "host"].map(|mode| {
            let other = service(mode, "exec sleep 10000").network(mode).set(|j| j["Namespace"] = json!("team"));
            let file = world.file("other.json", json!({ "Job": other.json() }).to_string());
            world.floe(&["job", "run", file.to_str().unwrap()]).ok();
            crate::api::id(&api.get(&format!("/v1/job/{mode}/allocations?namespace=team"))[0])
        });
        let resolve = |options: &str| {
            for caller in &callers {
                let script = format!("export RES_OPTIONS={options}; {script}");
                let found = world.floe(&["alloc", "exec", "-namespace", "team", caller, "/bin/sh", "-c", &script]).ok();
                assert_eq!(found, format!("web=\nweb.default={address}\n"));
            }
        };
        resolve("");
        assert!(agent.terminate().success());
        agent.start();
        resolve("use-vc");
        for job in ["bridge", "host"] {
            world.floe(&["job", "stop", "-namespace", "team", job]).ok();
        }

        fs::remove_file(page_path(&agent, &alloc)).unwrap();
        eventually("the instance is removed from DNS", || (lookup(GATEWAY, "web.service.consul") == Err(NXDOMAIN)).then_some(()));
        assert_eq!(lookup(GATEWAY, "web.service.floe"), Ok(address));
        assert_eq!(TcpStream::connect((address, 8080)).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

/// Builds a job that runs a DNS server on static port 53 and resolves every name under `.test` to `answer`.
fn dnsmasq(mode: &str, to: u16, answer: Ipv4Addr) -> Job {
    let script = format!("exec dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --port=$NOMAD_PORT_dns --address=/test/{answer}");
    service(mode, &script).network(mode).static_port("dns", 53, to)
}

/// Resolves `names` with glibc in a new task. Returns the space-separated addresses, with `-` for a failed lookup.
fn resolve_in_task(agent: &Agent, job: &str, mode: &str, names: &str) -> String {
    let script = format!("for name in {names}; do echo $(getent hosts $name || echo -) | cut -d' ' -f1; done; echo end; exec sleep 10000");
    let alloc = agent.api().run_one(&service(job, &script).network(mode));
    agent.api().wait_output(&alloc, "t", "end").trim_end_matches("end\n").split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn job_serves_port_53_alongside_the_node_dns_server() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["dns"] = json!({ "host_address": "127.0.0.153" })).start();
        // As on NixOS: the bridge may reach nothing on the host but port 53.
        let firewall =
            "table ip host { chain input { type filter hook input priority 0; iifname e2e-n1 th dport != 53 ct state new drop; }; }";
        run(world.program("nft", &[firewall])).ok();
        let (node_answer, job_answer) = (Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 9, 8, 7));
        let both_respond = || {
            let query_host = || world.outside(|| exchange(&format!("{HOST}:53"), &query("a.test"), 1));
            assert_eq!(parse_response(&eventually("the job responds", query_host)), Ok(job_answer));
            assert_eq!([GATEWAY, "127.0.0.153:53"].map(|server| lookup(server, "0a000001.addr.floe")), [Ok(node_answer); 2]);
        };
        // Bind the stub resolver address, as systemd-resolved does.
        let stub = UdpSocket::bind("127.0.0.53:53").unwrap();
        let mapped = dnsmasq("bridge", 5353, job_answer);
        agent.api().run_one(&mapped);
        both_respond();
        assert_eq!(resolve_in_task(&agent, "a", "bridge", "0a000001.addr.floe"), node_answer.to_string());
        stub.send_to(b"?", "127.0.0.53:53").unwrap();
        stub.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        assert_eq!(stub.recv(&mut [0; 8]).unwrap(), 1);
        drop(stub);
        agent.api().stop(&mapped);

        agent.api().run_one(&dnsmasq("host", 0, job_answer));
        both_respond();
        let script = "getent hosts 0a000001.addr.floe; RES_OPTIONS=use-vc getent hosts 0a000001.addr.floe; echo end; exec sleep 10000";
        let caller = agent.api().run_one(&service("b", script).network("bridge"));
        assert_eq!(agent.api().wait_output(&caller, "t", "end").matches("10.0.0.1 ").count(), 2);
        assert!(agent.terminate().success());
        both_respond();
        agent.start();
        both_respond();
        run(world.program("nft", &["flush ruleset"])).ok();
        eventually("the rules are restored", || {
            exchange(GATEWAY, &query("0a000001.addr.floe"), 1).filter(|r| parse_response(r) == Ok(node_answer))
        });

        // Disable DNS, or the standby process would keep serving the host for a minute after the test.
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        agent.reconfigure(|c| c["client"]["dns"] = json!({ "enabled": false }));
        agent.start();
    });
}

#[test]
fn plain_ports_aliases_and_reverse_names_resolve_and_task_names_are_not_domains() {
    world(|world| {
        let _resolv_conf = BindMount::new(&world.file("resolv.conf", "nameserver 192.0.2.9\n"), "/etc/resolv.conf");
        let agent = world.agent("n1").set(|c| c["client"]["dns"] = json!({ "upstreams": ["127.0.0.1:5353"] })).start();
        let upstream = "exec dnsmasq --no-daemon --conf-file=/dev/null --no-resolv -p 5353 --local=/#/ \
                        --host-record=pg.corp.test,10.1.2.3 --host-record=redis.t,10.6.6.6";
        let alias = |name: &str, address: &str| json!({ "Name": name, "PortLabel": "5432", "Address": address });
        let aliases = json!([alias("pg", "pg.corp.test"), alias("db", "pg.service.floe"), alias("loop", "loop.service.floe")]);
        agent.api().run_one(&service("upstream", upstream).group(|g| g["Services"] = aliases));
        let shop = agent.api().run_one(&checked_web("shop").group(|g| g["Networks"][0]["DynamicPorts"][0]["To"] = json!(0)));
        let address = eventually("the name resolves", || lookup(GATEWAY, "shop.service.floe").ok());
        assert_eq!(crate::traffic::wait_page(address, 80).trim(), shop);
        eventually("the upstream responds", || lookup(GATEWAY, "redis.t").ok());
        eventually("the aliases are registered", || (lookup(GATEWAY, "loop.service.floe") == Err(2)).then_some(()));
        let names = format!("pg.service.consul db.service.floe redis {address}");
        assert_eq!(resolve_in_task(&agent, "caller", "host", &names), format!("10.1.2.3 10.1.2.3 - {address}"));
    });
}

#[test]
fn forwarding_is_limited_to_the_node_and_malformed_packets_are_ignored() {
    world(|world| {
        let upstream = UdpSocket::bind("127.0.0.1:0").unwrap();
        upstream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        // Nothing listens on the first upstream.
        let dns = json!({ "upstreams": ["127.0.0.1:1", upstream.local_addr().unwrap()], "host_address": "127.0.0.153" });
        let agent = world.agent("n1").set(|c| c["client"]["dns"] = dns).start();
        let mock = thread::spawn(move || {
            let mut buffer = [0; 512];
            let (length, from) = upstream.recv_from(&mut buffer).unwrap();
            let received = buffer[..length].to_vec();
            (buffer[2], buffer[7]) = (0x81, 1);
            upstream.send_to(&[&buffer[..length], b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x0a\x01\x02\x03"].concat(), from).unwrap();
            received
        });
        world.outside(|| run(world.program("ip", &["route", "replace", "172.26.64.0/20", "via", &HOST.to_string()])).ok());
        assert_eq!(world.outside(|| exchange(GATEWAY, &query("outsider.test"), 1)), None);

        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let pointer_loop = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\xc0\x0c\0\x01\0\x01";
        for garbage in [&b""[..], b"\0", pointer_loop, &[0x3f; 100], &[0; 9_000]] {
            sender.send_to(garbage, "127.0.0.153:53").unwrap();
            drop(TcpStream::connect("127.0.0.153:53").unwrap().write_all(garbage));
        }
        assert_eq!(lookup("127.0.0.153:53", "example.test"), Ok(Ipv4Addr::new(10, 1, 2, 3)));
        assert_eq!(mock.join().unwrap(), query("example.test"), "nothing else reached the upstream");
        assert_eq!(lookup(GATEWAY, "example.test"), Err(2), "SERVFAIL once no upstream is left");

        let (mut stream, packet, mut response) = (TcpStream::connect(GATEWAY).unwrap(), query("0a000001.addr.floe"), Vec::new());
        stream.write_all(&[&[0, u8::try_from(packet.len()).unwrap()], packet.as_slice()].concat()).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream.read_to_end(&mut response).unwrap();
        assert_eq!(parse_response(&response[2..]), Ok(Ipv4Addr::new(10, 0, 0, 1)));

        // The standby process serves the host for a minute after the agent stops. Check that, then disable DNS to stop it.
        assert!(agent.terminate().success());
        assert_eq!(lookup("127.0.0.153:53", "0a000001.addr.floe"), Ok(Ipv4Addr::new(10, 0, 0, 1)));
        agent.reconfigure(|c| c["client"]["dns"] = json!({ "enabled": false }));
        agent.start();
    });
}

#[test]
fn no_lookup_or_request_fails_while_agents_restart_and_the_server_is_down() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let client = world.agent("c1").client_of(&server).set(|c| c["client"]["bridge_network_subnet"] = json!("172.26.64.0/20")).start();
        server.api().run_one(&checked_web("web"));
        eventually("the instance is passing", || lookup(GATEWAY, "web.service.consul").ok());
        let address = lookup(GATEWAY, "web.service.floe").unwrap();
        // Poll, because the catalog journal is written shortly after the update.
        let journal = client.data().join("client/catalog/journal");
        eventually("the journal records the passing instance", || {
            fs::read(&journal).unwrap().windows(7).any(|word| word == b"passing").then_some(())
        });
        assert!(server.terminate().success());
        let is_done = AtomicBool::new(false);
        // Pause lookups during the kill. A query that the agent has already read when SIGKILL arrives is lost; resolvers retry, but
        // `lookup` does not.
        let in_flight = Mutex::new(());
        thread::scope(|scope| {
            let lookups = scope.spawn(|| {
                for _ in (0..20_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let querying = in_flight.lock().unwrap();
                    assert_eq!(lookup(GATEWAY, "web.service.floe"), Ok(address));
                    drop(querying);
                    assert!(crate::traffic::page(address, 8080).is_some(), "the service address does not respond");
                    thread::sleep(Duration::from_millis(10));
                }
            });
            let restart = || {
                assert_eq!(lookup(GATEWAY, "web.service.floe"), Ok(address));
                let before = standbys(world);
                client.launch();
                eventually("the new agent replaces the standby", || {
                    let now = standbys(world);
                    (now.len() == 1 && now != before).then_some(())
                });
                assert_eq!(lookup(GATEWAY, "web.service.floe"), Ok(address));
            };
            assert!(client.terminate().success());
            // As on a full disk, the next agents cannot replace this file.
            let settings = journal.with_file_name("dns.json");
            assert!(std::process::Command::new("mount").arg("--bind").args([&settings, &settings]).status().unwrap().success());
            restart();
            let idle = in_flight.lock().unwrap();
            client.kill();
            drop(idle);
            restart();
            assert!(std::process::Command::new("umount").arg(&settings).status().unwrap().success());
            is_done.store(true, Ordering::Relaxed);
            lookups.join().unwrap();
        });
        server.start();
        client.wait_ready();
    });
}

/// Returns the PIDs of this test's DNS standby processes.
fn standbys(world: &crate::world::World) -> Vec<String> {
    let wanted = format!("dns-standby\0{}/", world.dir().display());
    let is_standby = |entry: &fs::DirEntry| fs::read_to_string(entry.path().join("cmdline")).is_ok_and(|line| line.contains(&wanted));
    fs::read_dir("/proc").unwrap().flatten().filter(is_standby).map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

mod slow {
    use super::*;

    #[test]
    fn taken_dns_port_is_reported_and_left_to_its_owner() {
        world(|world| {
            let other = UdpSocket::bind("0.0.0.0:53").unwrap();
            let agent = world.agent("n1").set(|c| c["notifications"] = json!({ "delay": "1s" })).start();
            let problem = || agent.api().get("/v1/problems").as_array()?.iter().find(|problem| problem["Kind"] == "listen-failed").cloned();
            let cause = eventually("the port is reported", problem)["Cause"].to_string();
            assert!(cause.contains(GATEWAY), "{cause}");
            world.floe(&["problems"]).fails(2, &[]);
            drop(other);
            // The other server's downtime.
            std::thread::sleep(std::time::Duration::from_secs(40));
            drop(UdpSocket::bind("0.0.0.0:53").expect("the other server can start again"));
            assert!(agent.terminate().success());
            agent.start();
            eventually("the problem ends", || problem().is_none().then_some(()));
            assert_eq!(resolve_in_task(&agent, "a", "bridge", "0a000001.addr.floe"), "10.0.0.1");
        });
    }
}
