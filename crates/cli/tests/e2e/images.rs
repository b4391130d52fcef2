//! Tasks that run images from registries, OCI layouts and archives, including pull failures and cleanup.

#[path = "../../../images/tests/support/registry.rs"]
pub(crate) mod registry;

use crate::{
    agent::Agent,
    api::{event, events, id, text},
    command::isolate_env,
    http::Request,
    job::{Job, service},
    world::{World, eventually, world},
};
use registry::{Gate, Image, Layer, Registry, Response};
use serde_json::{Value, json};
use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
};

/// Port of the real registry. It can be fixed because each test has its own network namespace.
pub(crate) const REGISTRY_PORT: u16 = 5000;

/// Builds a command that is tagged as belonging to this test.
fn program(world: &World, name: &str) -> Command {
    let mut command = Command::new(name);
    isolate_env(&mut command, world.tag(), &world.tmp());
    command
}

/// Copies an image with skopeo.
pub(crate) fn copy(world: &World, arguments: &[&str]) {
    let copied = program(world, "skopeo").args(["--insecure-policy", "copy", "-q"]).args(arguments).output().expect("run skopeo");
    assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
    // Remove skopeo's blob cache from the test's private /var/lib.
    drop(fs::remove_dir_all(world.dir().join("lib/containers")));
}

/// Packs a directory into a gzipped layer.
pub(crate) fn layer(dir: &Path) -> Layer {
    let tar = Command::new("tar").args(["--owner=0", "--group=0", "--numeric-owner", "-cf", "-", "-C"]).arg(dir).arg(".").output().unwrap();
    assert!(tar.status.success());
    let mut layer = Layer::plain(tar.stdout);
    let file = dir.with_extension("tar");
    fs::write(&file, &layer.archive).unwrap();
    layer.packed = Command::new("gzip").args(["-n", "-c"]).arg(&file).output().unwrap().stdout;
    layer.kind = "application/vnd.oci.image.layer.v1.tar+gzip";
    layer
}

/// An image with a busybox base layer, and a top layer whose `/etc/hello` contains `name`.
pub(crate) fn image(world: &World, name: &str) -> Image {
    let dir = world.dir().join(format!("image-{name}"));
    let (base, top) = (dir.join("base"), dir.join("top"));
    fs::create_dir_all(base.join("bin")).unwrap();
    fs::create_dir_all(top.join("etc")).unwrap();
    fs::copy("/usr/bin/busybox", base.join("bin/busybox")).unwrap();
    for applet in ["sh", "cat", "sleep", "echo", "id", "touch"] {
        symlink("busybox", base.join("bin").join(applet)).unwrap();
    }
    fs::write(top.join("etc/hello"), format!("hello from {name}\n")).unwrap();
    fs::write(top.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nweb:x:101:102::/srv:/bin/sh\n").unwrap();
    let mut image = Image::new(vec![layer(&base), layer(&top)]);
    image.run = json!({ "Env": ["PATH=/bin", "FROM=image"], "Entrypoint": ["/bin/sh", "-c"], "Cmd": ["cat /etc/hello; exec sleep 10000"], "StopSignal": "SIGTERM" });
    image
}

/// The reference of a new [`image`] in the world's directory, for nodes that reach no registry.
pub(crate) fn local_image(world: &World) -> String {
    let dir = world.dir().join("layout");
    image(world, "app").write_layout(&dir, "v1");
    format!("oci:{}:v1", dir.display())
}

/// A service that runs an image under floe's init, so that a program without a signal handler stops at once.
pub(crate) fn job(id: &str, image: &str) -> Job {
    service(id, "").driver("docker").task(|t| t["Config"] = json!({ "image": image, "init": true }))
}

/// Submits a job, waits for an allocation to fail and returns it.
pub(crate) fn failed(agent: &Agent, job: &Job) -> Value {
    agent.api().submit(job);
    let found = agent.api().wait("an allocation fails", &job.path("/allocations"), |all| {
        all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
    });
    agent.api().alloc(&found)
}

pub(crate) fn driver_failure(agent: &Agent, job: &Job) -> String {
    text(&event(&failed(agent, job), "t", "Driver Failure")["DisplayMessage"]).to_owned()
}

/// The entries of the node's image store.
pub(crate) fn store_entries(agent: &Agent) -> Vec<PathBuf> {
    let images = agent.data().join("client/images");
    let files = |dir| fs::read_dir(images.join(dir)).unwrap().map(|entry| entry.unwrap().path());
    ["blobs", "layers", "images", "users"].into_iter().flat_map(files).collect()
}

/// Debian's docker-registry, running in the test's network namespace.
pub(crate) struct RealRegistry(Child);

impl RealRegistry {
    pub(crate) fn start(world: &World) -> Self {
        let storage = world.dir().join("registry");
        let config = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:{REGISTRY_PORT}\n",
            storage.display()
        );
        let config = world.file("registry.yml", config);
        let mut command = program(world, "docker-registry");
        let child = command.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("run docker-registry");
        eventually("the registry listens", || std::net::TcpStream::connect(("127.0.0.1", REGISTRY_PORT)).ok());
        Self(child)
    }

    /// Pushes an image from an OCI layout, with its layers in the given `compression` format.
    pub(crate) fn push(world: &World, dir: &Path, compression: &str, name: &str) {
        let (from, to) = (format!("oci:{}:v1", dir.display()), format!("docker://127.0.0.1:{REGISTRY_PORT}/{name}"));
        copy(world, &["--dest-tls-verify=false", "--dest-compress-format", compression, &from, &to]);
    }
}

impl Drop for RealRegistry {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn image_from_a_real_registry_runs() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "registry").write_layout(&dir, "v1");
        let registry = RealRegistry::start(world);
        RealRegistry::push(world, &dir, "gzip", "team/hello:v1");
        let agent = world.start_agent("n1");
        let job = job("hello", &format!("127.0.0.1:{REGISTRY_PORT}/team/hello:v1"));
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from registry\n");
        let full = agent.api().alloc(&alloc);
        let has_message = |expected: &str| {
            full["TaskStates"]["t"]["Events"].as_array().unwrap().iter().any(|e| text(&e["DriverMessage"]).contains(expected))
        };
        assert!(has_message("Downloading image 127.0.0.1:5000/team/hello:v1") && has_message("Image pulled: "), "{full:#}");
        // A cached image is not pulled again.
        drop(registry);
        agent.api().stop(&job);
        let again =
            job.task(|t| t["Env"] = json!({ "FROM": "job" })).task(|t| t["Config"]["args"] = json!(["echo $FROM; exec sleep 10000"]));
        let alloc = agent.api().run_one(&again);
        assert_eq!(agent.api().wait_output(&alloc, "t", "job"), "job\n");
        assert_eq!(events(&agent.api().alloc(&alloc), "t"), ["Received", "Task Setup", "Started"]);
    });
}

#[test]
fn zstd_layers_are_supported() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "zstd").write_layout(&dir, "v1");
        let _registry = RealRegistry::start(world);
        RealRegistry::push(world, &dir, "zstd", "hello:v1");
        let manifest = Request::get("/v2/hello/manifests/v1").header("Accept", "application/vnd.oci.image.manifest.v1+json");
        let manifest = manifest.send((Ipv4Addr::LOCALHOST, REGISTRY_PORT).into()).unwrap().text();
        assert_eq!(manifest.matches("application/vnd.oci.image.layer.v1.tar+zstd").count(), 2, "{manifest}");
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&job("zstd", &format!("127.0.0.1:{REGISTRY_PORT}/hello:v1")));
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from zstd\n");
    });
}

#[test]
fn umoci_layout_runs() {
    world(|world| {
        drop(image(world, "umoci"));
        let script = "umoci init --layout layout && umoci new --image layout:v1 && umoci insert --image layout:v1 image-umoci/base / \
                      && umoci insert --image layout:v1 image-umoci/top/etc /etc \
                      && umoci config --image layout:v1 --config.entrypoint /bin/sh --config.cmd -c --config.cmd '/bin/cat /etc/hello; exec /bin/sleep 10000'";
        let output = program(world, "sh").args(["-ec", script]).current_dir(world.dir()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start();
        let alloc = agent.api().run_one(&job("umoci", &format!("oci:{}:v1", world.dir().join("layout").display())));
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from umoci\n");
    });
}

#[test]
fn layouts_and_archives_need_no_registry() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "folder").write_layout(&dir, "v1");
        let file = world.dir().join("saved.tar");
        let (from, to) = (format!("oci:{}:v1", dir.display()), format!("docker-archive:{}:hello:v1", file.display()));
        copy(world, &[&from, &to]);
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start();
        let sources = [("oci", format!("oci:{}:v1", dir.display())), ("podman", format!("docker-archive:{}", file.display()))];
        for (driver, source) in sources {
            let job = job(driver, &source).driver(driver);
            let alloc = agent.api().run_one(&job);
            assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from folder\n", "{source}");
        }
        assert!(driver_failure(&agent, &job("elsewhere", "oci:/etc:v1")).contains("client.images.sources"));
        let untagged = driver_failure(&agent, &job("untagged", &format!("oci:{}:v2", dir.display())));
        assert!(untagged.contains("name one of its tags: v1"), "{untagged}");
    });
}

#[test]
fn net_admin_works_in_the_host_user_namespace() {
    world(|world| {
        let registry = Registry::start();
        registry.push("vpn", "v1", &image(world, "vpn"));
        let agent = world.agent("n1").set(|c| c["client"]["host_namespaces"] = json!(true)).start();
        let try_net_admin = |id: &str, extra_config: Value| {
            let script = "busybox ip link set lo down && echo may || echo may not; exec sleep 10000";
            let job = job(id, &registry.name("vpn:v1")).network("bridge").task(|t| {
                t["Config"]["args"] = json!([script]);
                t["Config"].as_object_mut().unwrap().extend(extra_config.as_object().unwrap().clone());
            });
            let alloc = agent.api().run_one(&job);
            agent.api().wait_output(&alloc, "t", "\n")
        };
        assert_eq!(try_net_admin("plain", json!({ "userns_mode": "host" })), "may not\n");
        assert_eq!(try_net_admin("vpn", json!({ "userns_mode": "host", "cap_add": ["NET_ADMIN"] })), "may\n");
    });
}

#[test]
fn auth_soft_fail_falls_back_to_anonymous_pull() {
    world(|world| {
        let registry = Registry::start();
        registry.push("public", "v1", &image(world, "public"));
        // Like the large registries: wrong credentials get no token, but anonymous requests do.
        let realm = format!("Bearer realm=\"http://{}/token\"", registry.address);
        registry.rule(move |request, _| match (request.path.starts_with("/token"), request.authorization.is_some()) {
            (true, true) => Some(Response::status(403)),
            (true, false) => Some(Response { status: 200, body: b"{\"token\": \"pass\"}".to_vec(), ..Response::default() }),
            (false, false) => Some(Response::status(401).header("WWW-Authenticate", &realm)),
            (false, true) => None,
        });
        let agent = world.start_agent("n1");
        let job_with_auth = |id: &str| {
            job(id, &registry.name("public:v1")).task(|t| t["Config"]["auth"] = json!([{ "username": "me", "password": "old" }]))
        };
        assert!(driver_failure(&agent, &job_with_auth("hard")).contains("refuses image"));
        let alloc = agent.api().run_one(&job_with_auth("soft").task(|t| t["Config"]["auth_soft_fail"] = json!(true)));
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from public\n");
    });
}

#[test]
fn update_keeps_old_alloc_until_the_image_is_pulled() {
    world(|world| {
        let registry = Registry::start();
        registry.push("web", "v1", &image(world, "v1"));
        let agent = world.start_agent("n1");
        let job = |tag: &str| {
            job("web", &registry.name(&format!("web:{tag}"))).network("host").dynamic_port("http", 80).with_service("page", &[])
        };
        let old = agent.api().run_one(&job("v1"));
        let pid = agent.task_pid(&old, "t");
        let old_is_serving = || {
            let listed = agent.api().get("/v1/service/page");
            listed.as_array().unwrap().iter().any(|s| s["AllocID"] == old.as_str()) && agent.try_task_pid(&old, "t") == Some(pid)
        };
        let has_message = |new: &Value, expected: &str| {
            let events = new["TaskStates"]["t"]["Events"].as_array();
            events.is_some_and(|all| all.iter().any(|e| text(&e["DisplayMessage"]).contains(expected)))
        };
        let wait_message = |job: &Job, expected: &str| {
            agent.api().wait(expected, &job.path("/allocations"), |all| all.as_array()?.iter().find(|a| has_message(a, expected)).map(id))
        };

        // First a mistyped tag.
        agent.api().submit(&job("v22"));
        let mistyped = wait_message(&job("v22"), "does not exist in");
        assert!(old_is_serving());

        // Then the correct tag, whose pull is held up.
        let image = image(world, "v2");
        registry.push("web", "v2", &image);
        let (gate, top) = (Arc::new(Gate::default()), floe_images::Digest::of(&image.layers[1].packed).to_string());
        let (rule_gate, serving) = (gate.clone(), registry.clone());
        registry.rule(move |request, _| {
            request.path.ends_with(&top).then(|| Response { gate: Some(rule_gate.clone()), ..serving.content(request) })
        });
        agent.api().submit(&job("v2"));
        gate.wait_for_waiter();
        agent.api().wait_status(&mistyped, "complete");
        assert!(old_is_serving());
        gate.open();
        let new = wait_message(&job("v2"), "are on the node");
        agent.api().wait_status(&old, "complete");
        assert_eq!(agent.api().wait_output(&new, "t", "hello"), "hello from v2\n");
        assert!(!old_is_serving());
    });
}

#[test]
fn templated_image_name_can_be_updated() {
    world(|world| {
        let registry = Registry::start();
        for version in ["v1", "v2"] {
            registry.push("web", version, &image(world, version));
        }
        let agent = world.start_agent("n1");
        // The image name is unknown until the template is rendered, so it cannot be prefetched.
        for version in ["v1", "v2"] {
            let template = json!([{ "EmbeddedTmpl": format!("TAG={version}\n"), "DestPath": "secrets/env", "Envvars": true }]);
            let job = job("web", &registry.name("web:${TAG}")).task(|t| t["Templates"] = template);
            let alloc = agent.api().run_one(&job);
            assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), format!("hello from {version}\n"));
        }
    });
}

#[test]
fn pull_resumes_after_an_agent_crash() {
    world(|world| {
        let registry = Registry::start();
        let image = image(world, "slow");
        registry.push("slow", "v1", &image);
        let (gate, base) = (Arc::new(Gate::default()), floe_images::Digest::of(&image.layers[0].packed).to_string());
        let (rule_gate, serving, path) = (gate.clone(), registry.clone(), base.clone());
        registry.rule(move |request, _| {
            let hold = request.path.ends_with(&path) && request.from == 0;
            hold.then(|| Response { gate: Some(rule_gate.clone()), ..serving.content(request) })
        });
        let agent = world.start_agent("n1");
        let job = job("slow", &registry.name("slow:v1"));
        agent.api().submit(&job);
        gate.wait_for_waiter();
        let part = agent.data().join("client/images/blobs").join(format!("{}.part", base.trim_start_matches("sha256:")));
        eventually("part of the blob is downloaded", || fs::metadata(&part).ok().filter(|m| m.len() > 0));
        agent.kill();
        gate.open();
        agent.start();
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "hello"), "hello from slow\n");
        let requests = registry.requests(&base);
        assert!(requests.last().unwrap().from > 0, "the download was resumed: {requests:?}");
        // The task survives an agent restart, and its layers are kept.
        let pid = agent.task_pid(&alloc, "t");
        agent.kill();
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
        agent.api().stop(&job);
    });
}

#[test]
fn container_applies_the_job_config() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "fields").write_layout(&dir, "v1");
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [dir], "host_paths": true })).start();
        let script = "id -u; id -G | grep -o 44; cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null; \
                      echo $HOME $PWD $FROM; cat /etc/hostname; cat /proc/sys/net/core/somaxconn; ulimit -n; cat /in/greeting; \
                      touch /x 2>/dev/null || echo closed; touch /scratch/x /local/x; cat /mounted/greeting; touch /mounted/x 2>/dev/null || echo closed; touch /memory/x && \
                      [ -c /dev/idle ] && cat /etc/hosts; exec sleep 10000";
        let job = job("fields", &format!("oci:{}", dir.display()))
            .network("bridge")
            .dynamic_port("http", 80)
            .template("good day", "local/shown/greeting")
            .task(|t| {
                t["User"] = json!("web");
                t["Env"] = json!({ "FROM": "job" });
                t["Config"]["args"] = json!([script]);
                for (key, value) in [
                    ("work_dir", json!("/made")),
                    ("hostname", json!("box")),
                    ("sysctl", json!({ "net.core.somaxconn": "1234" })),
                    ("ulimit", json!({ "nofile": "200:300" })),
                    ("volumes", json!(["local/shown:/in:ro"])),
                    ("tmpfs", json!(["/scratch:size=1m"])),
                    ("readonly_rootfs", json!(true)),
                    ("network_mode", json!("bridge")),
                    ("pids_limit", json!(50)),
                    ("cpu_hard_limit", json!(true)),
                    ("memory_hard_limit", json!(512)),
                    ("group_add", json!(["44"])),
                    ("devices", json!([{ "host_path": "/dev/null", "container_path": "/dev/idle" }])),
                    (
                        "mount",
                        json!([
                            { "type": "bind", "source": "local/shown", "target": "/mounted", "readonly": true },
                            { "type": "tmpfs", "target": "/memory", "tmpfs_options": { "size": 4096 } },
                        ]),
                    ),
                    ("extra_hosts", json!(["db.local:10.9.8.7"])),
                    ("ports", json!(["http"])),
                    ("cap_drop", json!(["all"])),
                ] {
                    t["Config"][key] = value;
                }
            });
        let alloc = agent.api().run_one(&job);
        let output = agent.api().wait_output(&alloc, "t", "10.9.8.7 db.local");
        assert!(output.starts_with("101\n44\n536870912\n/srv /made job\nbox\n1234\n200\ngood dayclosed\ngood dayclosed\n"), "{output}");
        agent.api().stop(&job);
    });
}

#[test]
fn privileged_container_runs_only_where_allowed() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "root").write_layout(&dir, "v1");
        let file = world.dir().join("lines.json");
        let agent = world.agent("n1").set(|c| {
            c["client"]["images"] = json!({ "sources": [dir] });
            c["client"]["log_forward"] = json!({ "all": { "type": "file", "path": file } });
        });
        let agent = agent.start();
        let job = job("root", &format!("oci:{}", dir.display())).task(|t| {
            t["Config"]["args"] = json!(["busybox grep -E 'CapEff|Seccomp:' /proc/self/status; cat /proc/self/uid_map; exec sleep 10000"]);
            t["Config"]["privileged"] = json!(true);
            t["Config"]["labels"] = json!({ "com.example/alloc": "a ${NOMAD_ALLOC_INDEX}" });
        });
        let eval = agent.api().evaluate(&job);
        assert!(eval["FailedTGAllocs"].to_string().contains("missing privileged containers"), "{eval:#}");
        agent.terminate();
        agent.reconfigure(|c| c["client"]["images"]["privileged"] = json!(true));
        agent.start();
        let alloc = agent.api().wait("the job is placed", &job.path("/allocations"), |all| all.get(0).map(crate::api::id));
        let output = agent.api().wait_output(&alloc, "t", "4294967295");
        assert!(output.contains("Seccomp:\t0") && !output.contains("CapEff:\t0000000000000000"), "{output}");
        let line = eventually("a log line is forwarded", || {
            fs::read_to_string(&file).ok()?.lines().next().map(|line| serde_json::from_str::<Value>(line).unwrap())
        });
        assert_eq!(line["labels"], json!({ "com.example/alloc": "a 0" }));
        agent.api().stop(&job);
    });
}

#[test]
fn concurrent_exits_do_not_race_on_the_image_record() {
    world(|world| {
        let (agent, registry) = (world.start_agent("n1"), Registry::start());
        registry.push("app", "v1", &image(world, "app"));
        let job = job("many", &registry.name("app:v1")).copies(8);
        agent.api().run(&job);
        agent.api().stop(&job);
        eventually("the image has no leases", || {
            fs::read_dir(agent.data().join("client/images/users")).unwrap().next().is_none().then_some(())
        });
        assert!(!agent.log().contains("failed to record an image's last use"));
    });
}

mod slow {
    use super::*;

    #[test]
    fn tasks_share_one_pull_and_writable_layers_are_removed() {
        world(|world| {
            let registry = Registry::start();
            let image = image(world, "shared");
            registry.push("shared", "v1", &image);
            let (gate, base) = (Arc::new(Gate::default()), floe_images::Digest::of(&image.layers[0].packed).to_string());
            let (rule_gate, serving) = (gate.clone(), registry.clone());
            registry.rule(move |request, _| {
                let hold = request.path.ends_with(&base);
                hold.then(|| Response { gate: Some(rule_gate.clone()), ..serving.content(request) })
            });
            let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "gc_delay": "0s" })).start();
            let job = job("two", &registry.name("shared:v1"))
                .copies(2)
                .task(|t| t["Config"]["args"] = json!(["touch /written; cat /etc/hello; exec sleep 10000"]));
            agent.api().submit(&job);
            gate.wait_for_waiter();
            agent.api().wait("both allocations wait for the image", &job.path("/allocations"), |all| {
                let all = all.as_array()?;
                let is_pulling = |a: &&Value| events(a, "t").contains(&"Driver".to_owned());
                (all.iter().filter(is_pulling).count() == 2).then_some(())
            });
            gate.open();
            for alloc in agent.api().run(&job) {
                assert_eq!(agent.api().wait_output(&id(&alloc), "t", "hello"), "hello from shared\n");
                assert!(agent.data().join("alloc").join(id(&alloc)).join("t/image/upper/written").exists());
            }
            assert_eq!(registry.requests("/blobs/").len(), 3, "each blob is requested once");
            let allocs: Vec<String> = agent.api().allocs(&job).iter().map(id).collect();
            agent.api().stop(&job);
            for alloc in &allocs {
                let scratch = agent.data().join("alloc").join(alloc).join("t/image");
                eventually("the writable layer is removed", || (!scratch.exists()).then_some(()));
            }
            eventually("the image is gone", || store_entries(&agent).is_empty().then_some(()));
        });
    }
}
