//! `floe cluster check`, `diff` and `plan`: without Nix, without an agent, and against a live cluster where the plan's steps are carried
//! out.

use crate::{
    agent::{Agent, AgentBuilder},
    api::text,
    cluster::{fast_autopilot, leader, members, wait_voters},
    command::{Outcome, run},
    regions::Region,
    world::{World, eventually, hosts::Host, world},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, sync::Arc};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The default RPC port of inventories.
const RPC_PORT: u16 = 4647;

/// Runs `floe cluster ...` in the repository root, with no nix on `PATH` and no agent.
fn offline(world: &World, args: &[&str]) -> Outcome {
    let mut command = world.command(&[&["cluster"], args].concat());
    command.current_dir(ROOT).env("PATH", "/nonexistent");
    run(command)
}

/// Renders an inventory. Each host is a name, the last octet of its address, a role and a datacenter.
fn inventory(hosts: &[(&str, u8, &str, &str)]) -> String {
    let host = |(name, number, role, dc): &(&str, u8, &str, &str)| {
        format!("    {name} = {{ address = \"10.77.0.{number}\"; role = \"{role}\"; datacenter = \"{dc}\"; }};\n")
    };
    let hosts: String = hosts.iter().map(host).collect();
    format!("{{\n  cluster = {{ name = \"test\"; evenServers = true; }};\n  hosts = {{\n{hosts}  }};\n}}\n")
}

#[test]
fn bundled_inventories_are_checked_without_nix_or_an_agent() {
    world(|world| {
        for dir in ["hosts", "templates/default", "templates/hetzner"] {
            let all = offline(world, &["check", "-json", dir]).json();
            let found = all["Inventories"].as_array().unwrap();
            assert_eq!(found.len(), if dir == "hosts" { 4 } else { 1 }, "{all:#}");
            assert!(found.iter().all(|i| i["Usable"] == true && i["Errors"] == json!([]) && !i["Hosts"].as_array().unwrap().is_empty()));
        }
        let out = offline(world, &["check", "templates/default"]);
        assert!(out.stderr.contains("flake.nix: skipped: it has neither cluster nor hosts"), "{out:#?}");
        assert!(out.ok().contains("3 servers, 1 may fail; 3 clients"));
        // `diff` and `plan` need a single inventory, but this directory has several.
        for command in ["diff", "plan"] {
            offline(world, &[command, "hosts"]).fails(1, &["contains 4 inventories", "hosts/places.nix, hosts/single.nix, hosts/trio.nix"]);
        }
    });
}

#[test]
fn every_command_reports_all_inventory_errors() {
    world(|world| {
        let text = "{ cluster.nmae = \"x\"; hosts.a.role = \"bath\"; hosts.b = { address = \"10.0.0\"; role = \"both\"; }; }";
        let path = world.file("hosts.nix", text);
        let path = path.to_str().unwrap();
        let errors =
            ["cluster.nmae:", "cluster.name:", "hosts.a.role: \"bath\" is not a role", "hosts.a.address: is missing", "hosts.b.address:"];
        for command in ["check", "diff", "plan"] {
            offline(world, &[command, path]).fails(1, &errors);
        }
        let out = offline(world, &["check", "-json", path]);
        assert_eq!(out.code, Some(1));
        let report: Value = serde_json::from_str(&out.stdout).unwrap();
        assert_eq!(
            (&report["Inventories"][0]["Usable"], report["Inventories"][0]["Errors"].as_array().unwrap().len()),
            (&json!(false), 5),
            "{report:#}"
        );
        offline(world, &["check", "/none.nix"]).fails(1, &["read inventory /none.nix", "No such file"]);
        offline(world, &["check", world.file("empty/x.txt", "").parent().unwrap().to_str().unwrap()]).fails(1, &["no inventory in"]);
        // An inventory that does not parse is reported, not skipped.
        world.file("many/broken.nix", "{ cluster = ; }");
        world.file("many/hosts.nix", inventory(&[("a", 1, "both", "dc1")]));
        let out = offline(world, &["check", world.dir().join("many").to_str().unwrap()]);
        assert!(out.stdout.contains("1 server, none may fail"), "{out:#?}");
        out.fails(1, &["broken.nix:1:13"]);
    });
}

/// Writes `hosts.nix`, `fsn.nix` and `hel.nix` as the guide lays them out, and returns their directory.
fn write_regions(world: &World, authoritative: &str) -> String {
    for (region, peer, number) in [("fsn", "hel", 1), ("hel", "fsn", 2)] {
        let federation = format!("{{ authoritativeRegion = \"{authoritative}\"; peers.{peer} = {{ }}; }}");
        let cluster = format!("{{ name = \"{region}\"; region = \"{region}\"; secrets = \"files\"; federation = {federation}; }}");
        let host = format!("{{ address = \"10.77.0.{number}\"; role = \"both\"; }}");
        world.file(&format!("regions/{region}.nix"), format!("{{ cluster = {cluster}; hosts.{region} = {host}; }}"));
    }
    let hosts = world.file("regions/hosts.nix", "{ regions = [ (import ./fsn.nix) (import ./hel.nix) ]; }");
    hosts.parent().unwrap().to_str().unwrap().to_owned()
}

#[test]
fn region_files_in_a_directory_are_checked_as_one_inventory() {
    world(|world| {
        let dir = write_regions(world, "fsn");
        let out = offline(world, &["check", &dir]);
        assert!(out.stderr.contains("fsn.nix: read as a part of"), "{out:#?}");
        assert_eq!(out.ok(), offline(world, &["check", &format!("{dir}/hosts.nix")]).ok());
        write_regions(world, "ash");
        offline(world, &["check", &dir]).fails(1, &["hosts.nix cannot be used", "ash is neither this region nor a peer"]);
    });
}

#[test]
fn diff_compares_links_and_the_authoritative_region() {
    world(|world| {
        let (fsn, hel) = (Region::start(world, "fsn", Some("fsn")), Region::start(world, "hel", Some("fsn")));
        hel.join(&fsn);
        // The agents run at other addresses than declared, so this leaves out the differences of hosts.
        let differences = |authoritative: &str| {
            let out = fsn.floe(&["cluster", "diff", "-json", &write_regions(world, authoritative)]);
            assert_eq!(out.code, Some(2), "{out:#?}");
            let report: Value = serde_json::from_str(&out.stdout).unwrap();
            let mut rows = Vec::new();
            for region in report["Regions"].as_array().unwrap() {
                let of_cluster = region["Differences"].as_array().unwrap().iter().filter(|d| d["Host"] == "-");
                rows.extend(of_cluster.map(|d| format!("{} {}: {}", text(&region["Region"]), text(&d["What"]), text(&d["Running"]))));
            }
            rows
        };
        assert_eq!(differences("fsn"), [""; 0]);
        assert_eq!(differences("hel"), ["hel authoritative region: fsn", "fsn authoritative region: fsn"]);
        fsn.floe(&["region", "leave", "hel"]).ok();
        assert_eq!(differences("fsn"), ["fsn link.hel: not linked", "hel link.fsn: not linked"]);
    });
}

#[test]
fn directory_scan_is_bounded() {
    world(|world| {
        world.file("many/hosts.nix", inventory(&[("a", 1, "both", "dc1")]));
        (1..256).for_each(|n| drop(world.file(&format!("many/other-{n}.nix"), "1")));
        let dir = world.dir().join("many");
        let check = || offline(world, &["check", dir.to_str().unwrap()]);
        assert!(check().ok().contains("1 server"));
        world.file("many/one-too-many.nix", "1");
        check().fails(1, &["has more than 256 .nix files; name the inventory"]);
    });
}

#[test]
fn evaluation_falls_back_to_nix() {
    world(|world| {
        let file = world.file("hosts.nix", "{ pkgs, ... }: { cluster.name = pkgs.name; hosts = { }; }");
        let path = file.to_str().unwrap();
        offline(world, &["check", path])
            .fails(1, &["asks for \"pkgs\"", "nix is not installed", "https://nixos.org/download", "plain data"]);
        // A stub for nix that records its arguments and then runs `script`.
        let stub_nix = |script: &str| {
            let nix =
                world.file("bin/nix", format!("#!/bin/sh\nprintf '%s\\n' \"$@\" >{}\n{script}\n", world.dir().join("asked").display()));
            fs::set_permissions(&nix, fs::Permissions::from_mode(0o755)).unwrap();
        };
        let with_nix = |args: &[&str]| {
            let mut command = world.command(&[&["cluster"], args].concat());
            command.env("PATH", format!("{}:/usr/bin:/bin", world.dir().join("bin").display()));
            run(command)
        };
        stub_nix(r#"echo '{ "cluster": { "name": "far" }, "hosts": { "a": { "address": "10.0.0.1", "role": "both" } } }'"#);
        let out = with_nix(&["check", path]);
        assert!(out.stderr.contains("evaluated by nix eval") && out.stderr.contains("asks for \"pkgs\""), "{out:#?}");
        assert!(out.ok().contains("cluster far"));
        let nix_args = fs::read_to_string(world.dir().join("asked")).unwrap();
        assert!(nix_args.contains("eval\n--json\n--impure") && nix_args.contains(&format!("import (/. + \"{path}\")")), "{nix_args}");
        // floe still validates the result itself.
        stub_nix(r#"echo '{ "cluster": { "name": "far" }, "hosts": { "a": { "address": "10.0.0.1", "role": "bath" } } }'"#);
        with_nix(&["check", path]).fails(1, &["hosts.a.role: \"bath\" is not a role"]);
        stub_nix("echo 'no such attribute' >&2; exit 1");
        with_nix(&["check", path]).fails(1, &["no such attribute", "nix eval failed", "asks for \"pkgs\""]);
        stub_nix("echo nonsense");
        with_nix(&["check", path]).fails(1, &["hosts.nix"]);
        stub_nix("exec cat /dev/zero");
        with_nix(&["check", path]).fails(1, &["more than 8388608 bytes"]);
    });
}

#[test]
fn plan_without_a_cluster_assumes_a_first_start_and_warns() {
    world(|world| {
        let out = offline(world, &["plan", "hosts/trio.nix"]);
        assert!(out.stderr.contains("no agent is reachable at http://127.0.0.1:4646: this plan is for a NEW cluster"), "{out:#?}");
        let fresh = offline(world, &["plan", "-fresh", "hosts/trio.nix"]);
        assert_eq!((out.code, &out.stdout, fresh.stderr.as_str()), (Some(0), &fresh.stdout, ""));
        assert!(fresh.stdout.contains("shows 3 voters") && fresh.stdout.contains("then 3 voters, 1 may fail"), "{fresh:#?}");
        offline(world, &["diff", "hosts/trio.nix"])
            .fails(1, &["compare hosts/trio.nix with the cluster", "cannot reach the agent at", "is it running?"]);
        let steps = offline(world, &["plan", "-fresh", "-json", "hosts/hetzner.nix"]).json();
        let actions: Vec<&str> = steps["Steps"].as_array().unwrap().iter().map(|s| text(&s["Do"])).collect();
        assert_eq!(actions, ["secrets", "begin", "join", "join", "join"], "{steps:#}");
    });
}

/// The output shown in the guide matches the real output. Each block is a `$ floe cluster` command followed by its output.
#[test]
fn guide_examples_match_the_output() {
    world(|world| {
        let guide = fs::read_to_string(format!("{ROOT}/docs/guide/nixos.md")).unwrap();
        let blocks = guide.split("\n    $ floe cluster ").skip(1);
        let mut seen = Vec::new();
        for block in blocks {
            let lines: Vec<&str> =
                block.lines().take_while(|l| l.is_empty() || l.starts_with("    ") || l == &block.lines().next().unwrap()).collect();
            let (command, documented) = lines.split_first().unwrap();
            let args: Vec<&str> = command.split(' ').collect();
            // `diff` needs a cluster, so [`assert_diff_matches_guide`] checks its example.
            if args[0] != "diff" {
                let printed = offline(world, &args).ok();
                assert_eq!(trimmed_lines(&documented.join("\n")), trimmed_lines(&printed), "floe cluster {command}");
            }
            seen.push(args[0]);
        }
        assert_eq!(seen, ["check", "diff", "plan"]);
    });
}

/// The non-empty lines, trimmed.
fn trimmed_lines(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).filter(|l| !l.is_empty()).collect()
}

/// A cluster machine: an agent on its own host, using the default RPC port of inventories.
struct Machine {
    agent: Arc<Agent>,
    host: Host,
}

impl Machine {
    fn start(builder: AgentBuilder<'_>, host: Host) -> Self {
        let agent = builder.on(host).build();
        agent.reconfigure(|c| c["ports"]["rpc"] = json!(RPC_PORT));
        agent.start();
        Machine { agent, host }
    }

    /// Runs a CLI command on this machine.
    fn floe(&self, world: &World, args: &[&str]) -> Outcome {
        self.host.run(|| world.floe(&[args, &["-address", &format!("http://{}", self.agent.http())]].concat()))
    }

    /// Runs `floe cluster plan`, retrying until the servers have a leader.
    fn plan(&self, world: &World, path: &str) -> Value {
        let plan = || Some(self.floe(world, &["cluster", "plan", "-json", path])).filter(|out| out.code == Some(0));
        let plan = eventually("there is a plan", plan).json();
        assert_eq!(plan["FirstStart"], false);
        plan
    }

    fn steps(&self, world: &World, path: &str) -> Vec<Value> {
        self.plan(world, path)["Steps"].as_array().unwrap().clone()
    }

    /// The host and attribute of each difference; `None` during a leader election.
    fn diff(&self, world: &World, path: &str) -> Option<Vec<(String, String)>> {
        let out = self.floe(world, &["cluster", "diff", "-json", path]);
        if out.code == Some(1) && out.stdout.is_empty() {
            return None;
        }
        let report: Value = serde_json::from_str(&out.stdout).unwrap_or_else(|e| panic!("{e}: {out:#?}"));
        let found: Vec<_> = report["Differences"].as_array().unwrap().clone();
        assert_eq!((out.code, report["Equal"] == true), (Some(if found.is_empty() { 0 } else { 2 }), found.is_empty()), "{out:#?}");
        Some(found.iter().map(|d| (text(&d["Host"]).to_owned(), text(&d["What"]).to_owned())).collect())
    }

    /// Polls until the differences are exactly `expected`.
    fn wait_diff(&self, world: &World, path: &str, expected: &[(&str, &str)]) {
        let expected: Vec<_> = expected.iter().map(|(h, w)| ((*h).to_owned(), (*w).to_owned())).collect();
        eventually(&format!("the difference is {expected:?}"), || (self.diff(world, path)? == expected).then_some(()));
    }
}

/// Each step's action, with the host or name that it applies to.
fn outline(steps: &[Value]) -> Vec<String> {
    let subject = |s: &Value| ["Host", "To", "Name"].iter().map(|k| text(&s[*k]).to_owned()).collect::<String>();
    steps.iter().map(|s| format!("{} {}", text(&s["Do"]), subject(s)).trim().to_owned()).collect()
}

/// The arguments of the step's command that starts with `prefix`, without its `#` comment.
fn step_command<'a>(step: &'a Value, prefix: &str) -> Vec<&'a str> {
    let commands = step["Commands"].as_array().unwrap().iter().map(text);
    let found = commands.map(|c| c.split(" #").next().unwrap().trim()).find(|c| c.trim_start_matches("(umask 077; ").starts_with(prefix));
    let found = found.unwrap_or_else(|| panic!("no {prefix:?} in {step:#}"));
    found.trim_start_matches("(umask 077; ").split(" > ").next().unwrap().split(' ').skip(1).collect()
}

/// Asserts that the output of `floe cluster diff` matches the example in the guide.
fn assert_diff_matches_guide(out: &Outcome) {
    let guide = fs::read_to_string(format!("{ROOT}/docs/guide/nixos.md")).unwrap();
    let block = guide.split("    $ floe cluster diff hosts.nix\n").nth(1).expect("the guide shows a comparison");
    let documented: Vec<&str> = block.lines().take_while(|l| l.starts_with("    ")).collect();
    assert_eq!(trimmed_lines(&documented.join("\n")), trimmed_lines(&out.stdout));
    assert!(out.stderr.contains("3 differences between") && out.stderr.contains("floe cluster plan shows the steps to apply"), "{out:#?}");
}

mod slow {
    use super::*;

    /// Converges a one-server cluster to two different servers and a client, running each plan's commands exactly as printed.
    #[test]
    fn plans_converge_a_cluster_to_its_inventory() {
        world(|world| {
            let path = |name: &str, hosts: &[(&str, u8, &str, &str)]| -> PathBuf { world.file(name, inventory(hosts)) };
            let one = path("one.nix", &[("one", 1, "server", "dc1")]);
            let all =
                [("one", 1, "server", "dc1"), ("two", 2, "server", "dc1"), ("three", 3, "server", "dc1"), ("work", 4, "client", "dc1")];
            let all = path("all.nix", &all);
            let fewer = path("fewer.nix", &[("two", 2, "server", "dc1"), ("three", 3, "server", "dc1"), ("work", 4, "client", "dc2")]);
            let [one, all, fewer] = [&one, &all, &fewer].map(|p| p.to_str().unwrap());
            let hosts = [world.host(), world.host(), world.host(), world.host()];
            let server = |name: &str| fast_autopilot(world.agent(name).server_only());
            let first = Machine::start(server("one"), hosts[0]);
            first.wait_diff(world, one, &[]);
            assert!(first.floe(world, &["cluster", "diff", one]).ok().contains("matches"));
            assert_eq!(first.steps(world, one), [] as [Value; 0]);
            assert!(first.floe(world, &["cluster", "plan", one]).ok().contains("there is nothing to do"));

            // Grow the cluster.
            first.wait_diff(world, all, &[("three", "host"), ("two", "host"), ("work", "host")]);
            assert_diff_matches_guide(&first.floe(world, &["cluster", "diff", all]));
            let steps = first.steps(world, all);
            assert_eq!(outline(&steps), ["switch one", "join three", "join two", "join work"]);
            let mut machines = vec![first];
            for (step, (name, host)) in steps[1..].iter().zip([("three", hosts[2]), ("two", hosts[1]), ("work", hosts[3])]) {
                let token = machines[0].floe(world, &step_command(step, "floe server token")).ok();
                let token = world.file(&format!("{name}.token"), token);
                let is_client = step["Role"] == "client";
                let retry: Vec<String> = [1, 2, 3].map(|n| format!("10.77.0.{n}:{RPC_PORT}")).into();
                let builder = if is_client { world.agent(name).set(|c| c["server"] = json!({ "enabled": false })) } else { server(name) };
                let builder = builder.set(|c| {
                    c["join_token_file"] = json!(token);
                    c["datacenter"] = json!("dc1");
                    let part = if is_client { "client" } else { "server" };
                    c[part][if is_client { "servers" } else { "retry_join" }] = json!(retry);
                });
                machines.push(Machine::start(builder, host));
                let voters = usize::try_from(step["Voters"].as_u64().unwrap()).unwrap();
                eventually("the voter count matches the plan", || {
                    (members(&machines[0].agent)?.iter().filter(|m| m["Voter"] == true).count() == voters).then_some(())
                });
            }
            machines[2].wait_diff(world, all, &[]);
            // Version comparison relies on this tag, which each server reports for itself.
            let response = machines[0].agent.api().get("/v1/agent/members");
            let has_version = |m: &Value| text(&m["Tags"]["cluster_version"]).parse::<u32>().is_ok_and(|v| v > 0);
            assert!(response["Members"].as_array().unwrap().iter().all(has_version), "{response:#}");
            assert_eq!(machines[1].steps(world, all), [] as [Value; 0]);

            // Remove the first server and move the client to another datacenter.
            let (three, two, work) = (&machines[1], &machines[2], &machines[3]);
            two.wait_diff(world, fewer, &[("one", "host"), ("work", "datacenter")]);
            let agents: Vec<Arc<Agent>> = machines[..3].iter().map(|m| m.agent.clone()).collect();
            let plan = two.plan(world, fewer);
            let steps = plan["Steps"].as_array().unwrap().clone();
            let mut outlined = outline(&steps);
            if plan["Leader"] == "one" {
                let to = outlined.remove(0);
                assert!(["hand-over two", "hand-over three"].contains(&to.as_str()), "{to}");
            }
            assert_eq!(outlined, ["remove-server one", "switch work", "refresh"], "{steps:#?}");
            for step in steps.iter().filter(|s| ["hand-over", "remove-server"].contains(&text(&s["Do"]))) {
                two.floe(world, &step_command(step, "floe operator raft")).ok();
                if step["Do"] == "hand-over" {
                    eventually("leadership is transferred", || (leader(&agents, &two.agent).name() != "one").then_some(()));
                }
            }
            wait_voters(&three.agent, &["three", "two"]);
            machines[0].agent.terminate();
            work.agent.terminate();
            work.agent.reconfigure(|c| c["datacenter"] = json!("dc2"));
            work.agent.start();
            three.wait_diff(world, fewer, &[]);
            // `diff` fails on a client, which lacks the permission.
            work.floe(world, &["cluster", "diff", fewer]).fails(1, &["compare"]);

            // The plan starts a host that is down. Without quorum, planning fails.
            work.agent.kill();
            three.wait_diff(world, fewer, &[("work", "status")]);
            assert_eq!(outline(&three.steps(world, fewer)), ["start work"]);
            work.agent.start();
            three.wait_diff(world, fewer, &[]);
            two.agent.kill();
            let refused = eventually("planning fails without quorum", || {
                Some(three.floe(world, &["cluster", "plan", fewer])).filter(|out| out.code == Some(1))
            });
            refused.fails(1, &["plan from the cluster to"]);
            two.agent.start();
            three.wait_diff(world, fewer, &[]);
        });
    }
}
