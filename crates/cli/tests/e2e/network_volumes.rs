//! NFS and CIFS options of Docker volumes, as far as they can be tested without a server. `tests/lanes/shares.py` mounts real shares.

use crate::{
    api::{Api, id, text},
    command::run,
    containers::docker,
    images::registry::Registry,
    job::Job,
    volume_backups::fixtures::assert_contains,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path};

/// Nothing listens on this port of the test's own network.
const OPTIONS: &str = "addr=localhost,port=1,username=u,password=${PASSWORD},uid=5";

fn with_share(job: Job, fs_type: &str, device: &str, options: &str) -> Job {
    let driver = json!([{ "name": "local", "options": [{ "type": fs_type, "device": device, "o": options }] }]);
    job.task(|t| {
        t["Env"] = json!({ "PASSWORD": "hunter,2" });
        t["Config"]["mount"] =
            json!([{ "type": "volume", "source": "films", "target": "/films", "volume_options": [{ "driver_config": driver }] }]);
    })
}

fn wait_for_text(api: &Api, path: &str, expected: &str) -> Value {
    api.wait(expected, path, |found| found.to_string().contains(expected).then(|| found.clone()))
}

fn bind(world: &World, from: &Path, to: &Path) {
    run(world.program("mount", &["--bind", from.to_str().unwrap(), to.to_str().unwrap()])).ok();
}

#[test]
fn compose_shares_are_converted_with_the_password_in_a_variable() {
    world(|world| {
        let convert = |options: &str| {
            let volumes = format!("{{ films: {{ driver_opts: {{ type: cifs, device: //nas/films, o: '{options}' }} }} }}");
            world
                .file("compose.yaml", format!("name: p\nservices: {{ a: {{ image: a, volumes: ['films:/films'] }} }}\nvolumes: {volumes}"));
            let mut command = world.command(&["job", "convert", "-force"]);
            command.current_dir(world.dir());
            run(command)
        };
        assert_contains(&convert("credentials=/etc/nas").ok(), &["volumes.films.driver_opts", "\"credentials\" is not allowed"]);
        assert_contains(&convert("username=u,password=hunter,,2,vers=3.0").ok(), &["client.images.allow_network_volumes"]);
        let file = world.dir().join("p.nomad.hcl");
        assert!(!fs::read_to_string(&file).unwrap().contains("hunter"));
        let job = world.floe(&["job", "run", "-output", file.to_str().unwrap()]).json();
        let mount = &job["Job"]["TaskGroups"][0]["Tasks"][0]["Config"]["mount"][0];
        let options = &mount["volume_options"][0]["driver_config"][0]["options"][0];
        assert_eq!(text(&options["o"]), "username=u,password=${secret.compose.p_films_password},vers=3.0", "{mount}");
        assert_eq!((text(&options["type"]), text(&options["device"])), ("cifs", "//nas/films"));
    });
}

mod slow {
    use super::*;

    #[test]
    fn shares_need_permission_and_are_unmounted_without_losing_files() {
        world(|world| {
            let (registry, agent) = (Registry::start(), world.start_agent("n1"));
            let api = agent.api();
            let base =
                docker(world, &registry, "films", json!({}), "cat /films/file; exec sleep 10000").kind("service").restarts(1000, 500);
            for (fs_type, device, options, expected) in [
                ("none", "/etc", "bind", "type must be"),
                ("nfs", "/dev/null", "addr=localhost", "device must have the form"),
                ("nfs", ":/films", "addr=localhost,suid", "\"suid\" is not allowed"),
                ("cifs", "//localhost/films", "password=a,hunter", "after the password"),
            ] {
                let file = world.file("job.json", json!({ "Job": with_share(base.clone(), fs_type, device, options).json() }).to_string());
                let error = world.floe(&["job", "run", "-json", "-detach", file.to_str().unwrap()]).fails(1, &[expected]);
                assert!(!error.contains("hunter"), "{error}");
            }

            let job = with_share(base, "cifs", "//nas/films", OPTIONS);
            api.submit(&job);
            wait_for_text(&api, &job.path("/evaluations"), "client.images.allow_network_volumes");
            agent.terminate();
            agent.reconfigure(|c| {
                c["client"]["images"]["allow_network_volumes"] = json!(true);
                c["client"]["host_namespaces"] = json!(true);
            });
            agent.start();
            let failed =
                wait_for_text(&api, &job.path("/allocations"), "mount cifs share //nas/films (addr=127.0.0.1,port=1,username=u,uid=5): ");
            let has_cifs = fs::read_to_string("/proc/filesystems").unwrap().contains("cifs");
            assert_contains(&failed.to_string(), &[if has_cifs { "check the server" } else { "the node's kernel does not support cifs" }]);
            assert!(!failed.to_string().contains("hunter"), "{failed}");

            // The agent uses a mount that it finds at the share's mount point, as it does after its own restart.
            let (server_dir, shares) = (world.dir().join("nas"), agent.data().join("alloc/.shares"));
            fs::create_dir(&server_dir).unwrap();
            fs::write(server_dir.join("file"), "a film\n").unwrap();
            let point = fs::read_dir(&shares).unwrap().next().unwrap().unwrap().path();
            bind(world, &server_dir, &point);
            let alloc = id(&failed[0]);
            api.wait_status(&alloc, "running");
            api.wait_output(&alloc, "t", "a film");
            assert_eq!(api.get("/v1/volumes/claims"), json!([]), "a share is not the node's data");
            assert!(!agent.data().join("named_volumes/default/films").exists());

            agent.kill();
            let orphan = shares.join("gone.digest");
            fs::create_dir(&orphan).unwrap();
            bind(world, &server_dir, &orphan);
            agent.start();
            assert!(!orphan.exists() && point.join("file").exists());
            api.stop(&job);
            eventually("the share is unmounted", || (!point.exists()).then_some(()));
            api.put("/v1/system/gc", &json!({}));
            assert_eq!(fs::read_to_string(server_dir.join("file")).unwrap(), "a film\n");
            assert!(!agent.log().contains("hunter"));
        });
    }
}
