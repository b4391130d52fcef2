//! `floe cluster apply` removes a host that has volumes. The cluster is real; `ssh` and `nix` are stubs that report an up-to-date server.

use super::fixtures::{assert_contains, dynamic_volume, wait_for_start, writer};
use crate::{
    command::run,
    world::{HOST, world},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt};

/// The second line of the script that `apply` sends sets the operation and its arguments.
const SSH: &str = r#"#!/bin/sh
read -r _ && read -r arguments && eval "$arguments"
operation=$1
shift
case $operation in
  probe) printf '\n@@ %s\n%b\n' installed yes joined yes current.path "$SYSTEM" default.path "$SYSTEM" booted.parts '-\n-\n-' digests none ;;
  hardware) printf '\n@@ %s\n%b\n' installed yes joined server memory 'MemTotal: 4000000 kB\nMemAvailable: 3000000 kB' architecture x86_64 ;;
  lock) echo locked && exec cat >/dev/null ;;
  request)
    for argument; do
      shift
      case $argument in /*) set -- "$@" "http://127.0.0.1:$PORT$argument" ;; *) set -- "$@" "$argument" ;; esac
    done
    curl --silent --globoff --noproxy '*' --header "X-Nomad-Token: $(cat "/run/floe/tokens/$PORT")" --write-out '\n@@ %{http_code}\n' "$@" ;;
esac
"#;
const NIX: &str = r#"#!/bin/sh
case $3 in
  eval) echo '{"system": "x86_64-linux"}' ;;
  build) ln -s "$SYSTEM" "$5" ;;
esac
"#;

mod slow {
    use super::*;

    #[test]
    fn host_with_claimed_data_is_removed_only_when_the_data_is_given_up() {
        world(|world| {
            let server = world.agent("s").server_only().set(|c| c["bind_addr"] = json!(HOST)).start();
            world.agent("a").client_of(&server).start();
            let data = dynamic_volume(world, "data", "a");
            dynamic_volume(world, "spare", "a");
            let job = writer("db", "data");
            server.api().submit(&job);
            wait_for_start(&server, &job, 1);

            world.file("site/flake.nix", "{ }");
            world.file(
                "site/hosts.nix",
                format!("{{ cluster.name = \"test\"; hosts.s = {{ address = \"{HOST}\"; role = \"server\"; }}; }}"),
            );
            for (name, script) in [("bin/ssh", SSH), ("bin/nix", NIX)] {
                fs::set_permissions(world.file(name, script), fs::Permissions::from_mode(0o755)).unwrap();
            }
            let dir = world.dir().canonicalize().unwrap();
            let apply = |flags: &[&str]| {
                let mut command = world.command(&[&["cluster", "apply", "site", "-drain-deadline", "1s"], flags].concat());
                command.current_dir(&dir).env("HOME", &dir).env("PATH", format!("{}/bin:/usr/bin:/bin", dir.display()));
                command.env("SYSTEM", dir.join("bin")).env("PORT", server.http().port().to_string());
                run(command)
            };
            let nodes = || server.api().get("/v1/nodes");

            let claimed = "host volume \"data\", claimed by db.g[0]";
            let dry_run = apply(&["-dry-run", "-json"]);
            let events = dry_run.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            let others: Vec<_> = events.filter(|event| event["Event"] == "volumes").map(|event| event["Others"].clone()).collect();
            dry_run.fails(2, &[claimed]);
            assert_eq!(others, [json!(["host volume \"spare\""])]);
            apply(&["-yes"]).fails(1, &[claimed, "-move-volumes NODE a", "-abandon-volumes a", "No host was changed"]);
            apply(&["-yes", "-abandon-volumes", "s"]).fails(1, &["this one is in the inventory"]);
            assert_eq!((&nodes()[0]["Status"], &nodes()[0]["SchedulingEligibility"]), (&json!("ready"), &json!("eligible")));

            world.expect_errors(&["revoked"]);
            let removed = apply(&["-yes", "-abandon-volumes", "a"]);
            assert_contains(&removed.stderr, &["this data is left behind", claimed]);
            removed.ok();
            assert_eq!(nodes(), json!([]));
            assert!(data.join("starts").exists());
        });
    }
}
