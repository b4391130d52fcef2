//! Job files and agent configurations written for Nomad, `job init` and `fmt`.

use crate::{api::id, files::floe, world::world};
use serde_json::json;
use std::fs;

const JOB: &str = r#"job "shop" {
  group "web" {
    update { min_healthy_time = "1ms" }
    network {
      port "http" {}
    }
    service {
      port = "http"
      # NAME
    }
    task "t" {
      driver = "raw_exec"
      env { PEER = "peer" }
      restart { attempts = 1000 }
      config {
        command = "/bin/sh"
        args = ["-c", "echo $0 $(cat $NOMAD_ALLOC_DIR/out $NOMAD_TASK_DIR/../etc/app); exec sleep 600", PEER]
      }
      template {
        destination = "../alloc/out"
        data = yamlencode({ level = "info" })
      }
      template {
        destination = "/etc/app"
        data = "app"
      }
    }
  }
}
"#;

#[test]
fn both_default_service_names_resolve() {
    world(|world| {
        let agent = world
            .agent("n1")
            .set(|config| {
                config["disable_update_check"] = json!(true);
                config["client"]["meta"] = json!({ "fast": true });
            })
            .start();
        assert!(agent.log().contains("ignoring disable_update_check"));
        let run = |text: &str| {
            floe(world, &agent, &["job", "run", world.file("job.hcl", text).to_str().unwrap()]).ok();
        };
        let resolve = |name: &str| agent.api().get(&format!("/v1/service/{name}"))[0]["ServiceName"].clone();
        run(JOB);
        let alloc = id(&agent.api().get("/v1/job/shop/allocations")[0]);
        assert_eq!(agent.api().wait_output(&alloc, "t", "\n"), "peer \"level\": \"info\" app\n");
        assert_eq!(["shop-web", "shop-web-group"].map(resolve), ["shop-web"; 2]);

        let old = JOB.replace("shop", "old");
        run(&old.replace("# NAME", "name = \"old-web-group\""));
        assert_eq!(["old-web", "old-web-group"].map(resolve), ["old-web-group"; 2]);
        assert!(resolve("old-web-group-group").is_null());
    });
}

#[test]
fn examples_and_inspected_jobs_are_valid_and_fmt_restores_formatting() {
    world(|world| {
        let agent = world.start_agent("n1");
        let zeros =
            json!({ "MaxParallel": 0, "Stagger": 0, "HealthCheck": "", "HealthyDeadline": 0, "MinHealthyTime": 0, "ProgressDeadline": 0 });
        let group = json!({ "Name": "g", "Tasks": [{ "Name": "t", "Driver": "exec", "Config": { "command": "/bin/true" } }] });
        let inspected =
            world.file("a.json", json!({ "Job": { "ID": "j", "Type": "batch", "Update": zeros, "TaskGroups": [group] } }).to_string());
        let path = |extension: &str| inspected.with_extension(extension).to_str().unwrap().to_owned();
        let run = |args: &[&str], extension: &str| floe(world, &agent, &[args, &[path(extension).as_str()]].concat());
        run(&["job", "validate"], "json").ok();
        for extension in ["hcl", "nix"] {
            run(&["job", "init"], extension).ok();
            run(&["job", "init"], extension).fails(1, &["exists"]);
            run(&["job", "validate"], extension).ok();
        }
        let formatted = fs::read_to_string(path("hcl")).unwrap();
        fs::write(path("hcl"), formatted.replace("  ", " ")).unwrap();
        assert_eq!(run(&["fmt", "-check"], "hcl").code, Some(1));
        run(&["fmt"], "hcl").ok();
        assert_eq!(fs::read_to_string(path("hcl")).unwrap(), formatted);
    });
}
