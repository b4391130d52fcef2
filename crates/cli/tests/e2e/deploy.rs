//! `floe deploy`, from a workstation with real Nix and a store that the nodes cannot see.

mod build_inputs;
mod slow;
mod workstation;

use crate::world::world;

#[test]
fn plain_files_are_deployed_without_nix() {
    world(|world| {
        let agent = world.start_agent("n1");
        let deploy = |arguments: &[&str]| {
            let mut command = world.command(&[&["deploy", "-address", &format!("http://{}", agent.http())], arguments].concat());
            command.current_dir(world.dir()).env("PATH", "/nonexistent");
            crate::command::run(command)
        };
        deploy(&[]).fails(1, &["has no jobs.nix or job.nix"]);

        let job = |driver: &str, command: &str| {
            format!(r#"{{ job.once = {{ type = "batch"; group.g.task.t = {{ driver = "{driver}"; config.command = "{command}"; }}; }}; }}"#)
        };
        let path = "/nix/store/x6ibccl4li5bqnzzgc0b0197rlrrfsp5-hello";
        world.file("job.nix", job("raw_exec", path));
        deploy(&[]).fails(1, &[r#"task "t" of job "once""#, path, r#"set driver = "nix""#]);
        world.file("job.nix", job("nix", path));
        deploy(&[]).fails(1, &[path, "Nix is not installed", "floe job run"]);
        world.file("job.nix", "{ pkgs }: { }");
        deploy(&[]).fails(1, &["Nix is not installed"]);
        // An unreachable cluster is reported before anything is built.
        let file = world.dir().join("job.nix");
        world.floe(&["deploy", "-address", "http://127.0.0.1:1", file.to_str().unwrap()]).fails(1, &["cannot reach the agent"]);

        world.file("job.nix", job("raw_exec", "/bin/true"));
        for invalid in ["", "root@", "@n1", "root@n1:22", "ssh://n1", "-v", "root@n1?x=y"] {
            deploy(&[&format!("-build-host={invalid}")]).fails(1, &["write USER@HOST"]);
        }
        deploy(&["-dry-run", "-build-host", "root@[::1]"]).fails(0, &["Nothing to build on root@::1"]);
        assert!(deploy(&["-dry-run"]).ok().contains("1 create"));
        assert_eq!(agent.api().get("/v1/jobs"), serde_json::json!([]));
        let output = deploy(&["-detach"]).ok();
        assert!(output.contains("create; start 1") && output.contains("submitted"), "{output}");
        assert_eq!(agent.api().get("/v1/job/once")["Version"], 0);
    });
}

#[test]
fn a_file_makes_one_release_for_each_of_its_namespaces() {
    world(|world| {
        let agent = world.start_agent("n1");
        let deploy = |second: &str, flags: &[&str]| {
            let job = |id: &str, namespace: &str| {
                let task = r#"{ driver = "raw_exec"; config.command = "/bin/true"; }"#;
                format!(r#"job.{id} = {{ type = "batch"; namespace = "{namespace}"; group.g.task.t = {task}; }};"#)
            };
            let file = world.file("jobs.nix", format!("{{ {} {} }}", job("one", "default"), job("two", second)));
            world.floe(&[&["deploy"], flags, &[file.to_str().unwrap()]].concat())
        };
        deploy("team", &[]).fails(1, &["team"]);
        assert_eq!(agent.api().get("/v1/jobs?namespace=*"), serde_json::json!([]), "a refusal of one namespace changes no other");
        world.floe(&["namespace", "apply", "team"]).ok();
        deploy("team", &["-upgrade", "data"]).fails(1, &["need a file with one namespace"]);
        deploy("team", &[]).ok();
        for (namespace, app) in [("default", "one"), ("team", "two")] {
            assert_eq!(agent.api().get(&format!("/v1/release/{app}?namespace={namespace}"))["Status"], "successful");
        }
    });
}

#[test]
fn a_stage_does_not_merge_the_volumes_of_two_namespaces() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = |id: &str| {
            let config = r#"{ image = "none"; mount = [ { type = "volume"; source = "files"; target = "/files"; } ]; }"#;
            format!(r#"job.{id} = {{ namespace = "{id}"; group.g.task.t = {{ driver = "docker"; config = {config}; }}; }};"#)
        };
        let file = |name: &str, jobs: String| world.file(name, format!("{{ {jobs} }}")).display().to_string();
        let (a, b, both) = (file("a.nix", job("a")), file("b.nix", job("b")), file("both.nix", job("a") + &job("b")));
        for files in [vec![both.as_str()], vec![&a, &b]] {
            world.floe(&[&["deploy", "-stage", "qa"], &files[..]].concat()).fails(1, &[r#""a" and "b" each have a volume "files""#]);
        }
        let serving = |id: &str| job(id).replace("files", id) + &format!(r#"job.{id}.group.g.task.t.service.name = "\${{TASK}}";"#);
        let services = file("services.nix", serving("a") + &serving("b"));
        world.floe(&["deploy", "-stage", "qa", &services]).fails(1, &[r#"each have a service "t""#]);
        assert_eq!(agent.api().get("/v1/jobs?namespace=*"), serde_json::json!([]));
    });
}
