//! Every kind of caller against every kind of address, on three nodes with a private and a public link.
//!
//! `FLOE_OLDER_BUILD` selects the agents' binary, to show what an earlier release lets through.

use super::{Site, probes, reads_images};
use crate::{
    api::{id, text},
    command::{Running, run},
    world::{World, eventually, hosts::Host, world},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, io::Write, net::TcpListener, thread};

/// Each namespace has a server on every node, on the bridge and in the node's network. `shared` is a second port that `blog` may call.
const JOBS: &str = r#"let
  server = mode: ports: {
    type = "system";
    update.min_healthy_time = "0s";
    group.g = {
      network = { inherit mode; port = { own = { }; shared = { }; } // ports; };
      service = [ { name = mode; port = "own"; } { name = "${mode}-shared"; port = "shared"; meta.floe_allow_from = "blog"; } ];
      task.t = { driver = "docker"; kill_timeout = "1s"; resources = { cpu = 1; memory = 64; };
        config = { image = "IMAGE"; init = true; network_mode = mode; args = [ "sh" "-c" ''
          cd /local; echo ok >index.html
          for port in $(busybox env | busybox sed -n 's/^NOMAD_PORT_[a-z]*=//p'); do busybox httpd -p $port; done
          touch /local/ready; exec sleep 10000'' ]; };
      };
    };
  };
in {
  APP
  job.bridge = server "bridge" { PORTS };
  job.host = server "host" { };
}"#;
const PUBLISHED: &str = r#"fixed.static = 8080; database.static = 5432; open.host_network = "public";"#;
/// The first packet of a new task, and the download of its artifact.
const FIRST: &str = r#"let run = mode: { type = "batch"; reschedule = { attempts = 0; unlimited = false; }; group.g = {
  network = { inherit mode; }; restart = { attempts = 0; mode = "fail"; };
  task.t = { driver = "docker"; resources.memory = 32; config = { image = "IMAGE"; network_mode = mode; args = [ "busybox" "wget" "-O-" "URL" ]; }; }; }; };
in { job.a = run "bridge"; job.b = run "host";
  job.c = let job = run "bridge"; in job // { group.g = job.group.g // { task.t = { driver = "exec"; config.command = "/bin/true"; artifact.source = "URL/index.html"; }; }; }; }"#;

const NAMESPACES: [&str; 4] = ["shop", "shop--pr-1", "blog", "default"];
const STAGE: &str = "shop--pr-1";
const MODES: [&str; 2] = ["bridge", "host"];

struct Lab<'w> {
    site: Site<'w>,
    nodes: [Host; 3],
    /// A machine in the private network, and one that has only a public address.
    neighbour: Host,
    internet: Host,
}

/// A server's port on n1, at one of its addresses.
struct Address {
    label: String,
    url: String,
    namespace: &'static str,
    port: &'static str,
    way: &'static str,
}

fn serve(host: Host, address: &'static str) {
    let listener = host.run(|| TcpListener::bind(address).unwrap());
    let respond = |mut stream: std::net::TcpStream| {
        drop(std::io::Read::read(&mut stream, &mut [0; 1024]));
        drop(stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok"));
    };
    thread::spawn(move || listener.incoming().flatten().for_each(respond));
}

impl<'w> Lab<'w> {
    fn start(world: &'w World) -> Self {
        let [n1, n2, n3, neighbour, internet] = [(); 5].map(|()| world.host());
        let sh = |host: Host, line: &str| host.run(|| run(world.program("sh", &["-ec", line]))).ok();
        sh(internet, "ip link set up0 down; ip link add public type bridge; ip link set public up; ip addr add 203.0.113.9/24 dev public");
        sh(internet, "ip addr add 2001:db8::9/64 dev public nodad");
        sh(neighbour, "ip addr add fd77::4/64 dev up0 nodad");
        for (host, n) in [n1, n2, n3].into_iter().zip(1..) {
            sh(internet, &format!("ip link add p{n} type veth peer name public netns h{n}; ip link set p{n} master public up"));
            sh(
                host,
                &format!("ip link set public up; ip addr add 203.0.113.{n}/24 dev public; ip addr add 2001:db8::{n}/64 dev public nodad"),
            );
            sh(
                host,
                &format!(
                    "ip addr add fd77::{n}/64 dev up0 nodad; echo 0 | tee /proc/sys/net/ipv4/icmp_ratelimit /proc/sys/net/ipv6/icmp/ratelimit"
                ),
            );
        }
        for (host, via, via6) in [(internet, "203.0.113.1", "2001:db8::1"), (neighbour, "10.77.0.1", "fd77::1")] {
            sh(host, &format!("ip route add 172.26.64.0/20 via {via}; ip route add fd00:f10e::/64 via {via6}"));
        }
        sh(internet, "ip route add 10.77.0.1 via 203.0.113.1; ip route add fd77::1 via 2001:db8::1");
        let agent = |name: &str, host: Host| {
            world.agent(name).on(host).older_build().set(reads_images(world)).set(|c| {
                (c["client"]["advertise_ip"], c["client"]["bridge_network_subnet_ipv6"]) = (json!(host.ip()), json!("fd00:f10e::/64"));
            })
        };
        let ingress = |name: &str| json!({ "directory": world.file(&format!("caddy-{name}/unused"), "").parent() });
        let server = agent("n1", n1).set(|c| c["client"]["ingress"] = ingress("n1")).start();
        agent("n2", n2).client_of(&server).start();
        agent("n3", n3).set(|c| c["client"]["ingress"] = ingress("n3")).client_of(&server).start();
        [(n3, "[::]:80"), (n2, "[::]:9001"), (internet, "[::]:9000")].into_iter().for_each(|(host, address)| serve(host, address));

        let site = Site::new(world, server, Some(n1));
        for (name, ports) in [("shop", ""), ("blog", ""), ("", PUBLISHED)] {
            let app = if name.is_empty() { String::new() } else { format!("app = \"{name}\";") };
            site.write(&format!("app{name}.nix"), &JOBS.replace("APP", &app).replace("PORTS", ports));
        }
        site.sh("floe deploy app.nix; floe deploy appshop.nix; floe deploy appblog.nix; floe deploy -stage pr-1 appshop.nix").ok();
        let lab = Self { site, nodes: [n1, n2, n3], neighbour, internet };
        for (namespace, mode, node) in
            NAMESPACES.iter().flat_map(|own| MODES.map(|mode| ["n1", "n2", "n3"].map(|node| (*own, mode, node)))).flatten()
        {
            lab.exec(&lab.alloc(namespace, mode, node), "until [ -e /local/ready ]; do sleep 0.1; done");
        }
        lab
    }

    fn alloc(&self, namespace: &str, job: &str, node: &str) -> Value {
        let api = self.site.agent.api();
        let is_it = |alloc: &&Value| alloc["NodeName"] == node && alloc["ClientStatus"] == "running";
        let found = api.wait("the server runs", &format!("/v1/job/{job}/allocations?namespace={namespace}"), |all| {
            all.as_array()?.iter().find(is_it).map(id)
        });
        api.get(&format!("/v1/allocation/{found}?namespace={namespace}"))
    }

    fn exec(&self, alloc: &Value, script: &str) -> String {
        self.site.sh(&format!("floe alloc exec -namespace {} {} sh <<'END'\n{script}\nEND", text(&alloc["Namespace"]), id(alloc))).ok()
    }

    fn addresses(&self) -> Vec<Address> {
        let mut all = Vec::new();
        for (namespace, mode) in NAMESPACES.into_iter().flat_map(|namespace| MODES.map(|mode| (namespace, mode))) {
            let alloc = self.alloc(namespace, mode, "n1");
            let (ports, status) = (alloc["AllocatedResources"]["Shared"]["Ports"].as_array().unwrap(), &alloc["NetworkStatus"]);
            for port in ["own", "shared", "fixed", "database", "open"] {
                let Some(number) = ports.iter().find(|own| own["Label"] == port).map(|own| &own["Value"]) else { continue };
                let ips = [("private", "10.77.0.1"), ("private6", "[fd77::1]"), ("public", "203.0.113.1"), ("public6", "[2001:db8::1]")];
                let mut ways = Vec::from_iter(
                    ips.into_iter()
                        .chain([("gateway", "172.26.64.1"), ("loopback", "127.0.0.2")])
                        .map(|(way, ip)| (way, format!("{ip}:{number}"))),
                );
                if mode == "bridge" {
                    let bits = text(&status["Address"]).parse::<std::net::Ipv4Addr>().unwrap().to_bits();
                    ways.push(("bridge", format!("{}:{number}", text(&status["Address"]))));
                    ways.push(("bridge6", format!("[{}]:{number}", text(&status["AddressIPv6"]))));
                    ways.push(("link", format!("[fe80::{:x}:{:x}%eth0]:{number}", bits >> 16, bits & 0xffff)));
                }
                let service = [("own", mode.to_owned()), ("shared", format!("{mode}-shared"))].into_iter().find(|(own, _)| *own == port);
                ways.extend(service.map(|(_, name)| ("name", format!("{name}.{namespace}.service.floe"))));
                let address = |(way, host)| Address {
                    label: format!("{namespace}/{mode}/{port}/{way}"),
                    url: format!("http://{host}/"),
                    namespace,
                    port,
                    way,
                };
                all.extend(ways.into_iter().map(address));
            }
        }
        all
    }
}

/// The differences between the addresses that respond to `call` and those for which `expected` is true. It is `None` for one to leave out.
fn differences(caller: &str, all: &[Address], expected: impl Fn(&Address) -> Option<bool>, call: impl Fn(&str) -> String) -> Vec<String> {
    let tried: Vec<_> = all.iter().filter_map(|address| Some((address, expected(address)?))).collect();
    let output = call(&probes(tried.iter().map(|(address, _)| (address.label.clone(), address.url.as_str()))));
    let reached: BTreeSet<_> = output.split_whitespace().collect();
    let wrong = tried.iter().filter(|(address, is_allowed)| reached.contains(address.label.as_str()) != *is_allowed);
    wrong
        .map(|(address, is_allowed)| format!("{caller} {} {}", if *is_allowed { "does not reach" } else { "REACHES" }, address.label))
        .collect()
}

fn of_tasks(lab: &Lab<'_>, all: &[Address]) -> Vec<String> {
    let other =
        |label: &str, host: &str| Address { label: label.to_owned(), url: format!("http://{host}/"), namespace: "", port: "", way: "" };
    let others =
        [("ingress", "10.77.0.3"), ("ingress6", "[2001:db8::3]"), ("outside", "203.0.113.9:9000"), ("outside6", "[2001:db8::9]:9000")];
    let others = Vec::from_iter(
        others.into_iter().chain([("daemon", "10.77.0.2:9001"), ("daemon6", "[2001:db8::2]:9001")]).map(|(label, host)| other(label, host)),
    );
    let mut wrong = Vec::new();
    for (namespace, mode, node) in NAMESPACES.iter().flat_map(|own| MODES.map(|mode| ["n1", "n2"].map(|node| (*own, mode, node)))).flatten()
    {
        let expected = |to: &Address| match to.way {
            "gateway" | "bridge" | "bridge6" if node != "n1" => None,
            "loopback" if (node, mode) != ("n1", "host") => None,
            // In its own namespace, that is the caller itself.
            "link" => ((node, mode) == ("n1", "bridge") && to.namespace != namespace).then_some(false),
            _ => Some(
                to.namespace == namespace
                    || (namespace != STAGE && (to.namespace == "default" || (namespace, to.port) == ("blog", "shared"))),
            ),
        };
        let (alloc, caller) = (lab.alloc(namespace, mode, node), format!("{namespace}/{mode} on {node}"));
        wrong.extend(differences(&caller, all, expected, |script| lab.exec(&alloc, script)));
        let beyond = |to: &Address| Some(namespace != STAGE || !to.label.starts_with("daemon"));
        wrong.extend(differences(&caller, &others, beyond, |script| lab.exec(&alloc, script)));
    }
    wrong
}

fn of_machines(lab: &Lab<'_>, all: &[Address]) -> Vec<String> {
    let from = |caller: &str, host: Host, expected: &(dyn Fn(&Address) -> Option<bool> + Sync)| {
        differences(caller, all, expected, |script| host.run(|| run(lab.site.world.program("sh", &["-c", script]))).ok())
    };
    let (is_on_node, is_on_bridge) = (|to: &Address| to.way.starts_with('p'), |to: &Address| to.way.starts_with("bridge"));
    let outside = |is_allowed: bool, to: &Address| (is_on_node(to) || is_on_bridge(to)).then_some(is_allowed && is_on_node(to));
    thread::scope(|scope| {
        let all = [
            scope.spawn(|| from("n1", lab.nodes[0], &|to| (!["name", "link"].contains(&to.way)).then_some(true))),
            scope.spawn(|| from("n2", lab.nodes[1], &|to| is_on_node(to).then_some(true))),
            scope.spawn(|| from("a neighbour", lab.neighbour, &|to| outside(true, to).filter(|_| !to.way.starts_with("public")))),
            scope.spawn(|| from("the internet", lab.internet, &|to| outside(["fixed", "open"].contains(&to.port), to))),
        ];
        all.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn of_first_packets(lab: &Lab<'_>, url: &str) -> Vec<String> {
    lab.site.write("first.nix", &FIRST.replace("URL", url.trim_end_matches('/')));
    lab.site.sh("floe stage create new; floe job run -detach -stage new first.nix").ok();
    let has_ended = |alloc: &Value| ["failed", "complete"].contains(&text(&alloc["ClientStatus"]));
    let all = |all: &Value| all.as_array().filter(|all| all.len() == 3 && all.iter().all(has_ended)).cloned();
    let ended = lab.site.agent.api().wait("the runs end", "/v1/allocations?namespace=new", all);
    let was_refused = |alloc: &&Value| {
        let said = lab.site.sh(&format!("floe alloc logs -stderr -namespace new {} || true", id(alloc))).ok();
        format!("{said}{}", alloc["TaskStates"]).contains("onnection refused")
    };
    ended.iter().filter(|alloc| !was_refused(alloc)).map(|alloc| format!("a new stage's first packet is not refused: {alloc}")).collect()
}

/// Kills and starts the agent while the stage calls production without a pause, and production calls itself.
fn of_a_restart(lab: &Lab<'_>, url: &str) -> Vec<String> {
    let callers = [(STAGE, "bridge", "&&"), (STAGE, "host", "&&"), ("shop", "bridge", "||"), ("shop", "host", "||")].map(|(namespace, mode, wrong)| {
        let (alloc, name) = (lab.alloc(namespace, mode, "n1"), format!("{namespace}/{mode} is judged wrongly during a restart"));
        let pid = lab.site.agent.task_pid(&id(&alloc), "t").to_string();
        // The task's network and its cgroup, without the agent between.
        let join = format!("for root in /sys/fs/cgroup /sys/fs/cgroup/unified; do echo $$ >$root$(sed -n s/^0:://p /proc/{pid}/cgroup)/cgroup.procs && break; done 2>/dev/null");
        let script = format!("{join}; echo ready; while :; do busybox wget -qO /dev/null {url} 2>/dev/null {wrong} echo wrong; sleep 0.01; done");
        let mut command = lab.site.world.program("nsenter", &["-n", "-t", &pid, "sh", "-c", &script]);
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
        let running = Running::start(command);
        running.wait_for("ready");
        (name, running)
    });
    lab.site.agent.kill();
    lab.site.agent.start();
    callers.into_iter().filter(|(_, running)| running.stdout().contains("wrong")).map(|(name, _)| name).collect()
}

#[test]
fn every_caller_reaches_what_it_may_and_nothing_else() {
    world(|world| {
        let lab = Lab::start(world);
        let all = lab.addresses();
        let url = |label: &str| all.iter().find(|address| address.label == label).unwrap().url.as_str();
        let mut wrong = [of_tasks(&lab, &all), of_machines(&lab, &all)].concat();
        wrong.extend(of_first_packets(&lab, url("default/bridge/own/private")));
        wrong.extend(of_a_restart(&lab, url("shop/bridge/own/private")));
        assert!(wrong.is_empty(), "{} wrong results:\n{}", wrong.len(), wrong.join("\n"));

        let n1 = lab.nodes[0];
        let on_n1 = |line: &str| n1.run(|| run(world.program("sh", &["-ec", line]))).ok();
        // Administrators save and load the ruleset with nft.
        on_n1("nft list table ip e2e-n1-isolation | grep -q 'chain zone'; nft list ruleset >/dev/null; nft flush ruleset");
        let (stage, is_reached) = (lab.alloc(STAGE, "bridge", "n1"), |said: String| said.contains("yes"));
        let reaches = |alloc: &Value, label: &str| is_reached(lab.exec(alloc, &probes([("yes".to_owned(), url(label))])));
        eventually("the tables are restored", || reaches(&stage, "shop--pr-1/bridge/own/private").then_some(()));
        assert!(!reaches(&stage, "shop/bridge/own/bridge"));

        // The line that the problem prints ends it.
        let (api, blog) = (lab.site.agent.api(), lab.alloc("blog", "bridge", "n2"));
        let advice = |open: &Value| {
            Some(open.as_array()?.iter().find(|own| own["Kind"] == "connection-refused" && own["JobID"] == "bridge")?.to_string())
        };
        let problem = api.wait("the problem opens", "/v1/problems?namespace=shop", advice);
        assert!(
            problem.contains("meta { floe_allow_from = ") && problem.contains("namespace blog has called its service bridge"),
            "{problem}"
        );
        let opened = JOBS.replace("APP", "app = \"shop\";").replace("PORTS", "").replace("\"blog\"", "\"*\"");
        lab.site.write("appshop.nix", &opened.replace("port = \"own\";", "port = \"own\"; meta.floe_allow_from = \"blog,default\";"));
        lab.site.sh("floe deploy appshop.nix").ok();
        eventually("blog reaches the shop", || reaches(&blog, "shop/bridge/own/name").then_some(()));
        api.wait("the problem ends", "/v1/problems?namespace=shop", |open| advice(open).is_none().then_some(()));
        assert!(!reaches(&stage, "shop/bridge/shared/name"));

        // The filter forgets the tasks that have ended.
        api.stop_all_jobs();
        let is_empty = |table: String| !table.contains("chain zone") && !table.contains("172.26.64.2 ");
        eventually("the filter is empty", || is_empty(on_n1("nft list table ip e2e-n1-isolation")).then_some(()));
    });
}
