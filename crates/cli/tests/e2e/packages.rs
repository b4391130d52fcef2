//! Tasks that run from Nix packages, including fetch failures and cleanup. A real Nix fetches the packages from a binary cache into a
//! per-test store.

use crate::{
    agent::Agent,
    api::{event, id, text},
    command::isolate_env,
    http::Request,
    job::{Job, service},
    restart::port,
    traffic::wait_page,
    world::{HOST, World, create_public_dir, eventually, world},
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

/// Mount point of the test's Nix store. It cannot be in the test's directory, because tasks have a private /tmp.
const NIX: &str = "/srv";
/// Two packages: `greet`, with a shell and a few tools, and its dependency, a text file.
const PACKAGES: &str = r#"
  system: let
    build = name: script: derivation {
      inherit name;
      inherit system;
      builder = "/bin/sh";
      args = [ "-c" script ];
      PATH = "/usr/bin:/bin";
    };
    words = build "words" "echo hello from nix > $out # TEST";
  in
  build "greet-1.0" ''
    mkdir -p $out/bin $out/etc/ssl/certs
    cp /usr/bin/busybox $out/bin
    for tool in sh cat ls sleep touch env httpd; do ln -s busybox $out/bin/$tool; done
    printf '#!/usr/bin/env sh\ncat ${words}\nexec "$@"\n' > $out/bin/greet
    chmod +x $out/bin/greet
    echo authorities > $out/etc/ssl/certs/ca-bundle.crt
  ''
"#;

/// Each test has its own store paths, because Nix's garbage collector keeps those that any process of the machine uses.
fn expression(world: &World) -> String {
    PACKAGES.replace("TEST", &world.dir().display().to_string())
}

/// Debian's Nix, and a binary cache that holds the only copy of the test packages.
pub(crate) struct Nix<'w> {
    pub(crate) world: &'w World,
    install_dir: PathBuf,
    /// Store path of the `greet` package.
    pub(crate) greet: String,
    key: String,
}

/// Runs a test with Nix and the binary cache. Downloads Nix first, because the test's network namespace cannot reach Debian's mirrors.
pub(crate) fn with_nix(test: impl FnOnce(&Nix<'_>) + Send) {
    let output = Command::new("../../nix/get-nix").output().expect("run nix/get-nix");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let dir = Path::new(String::from_utf8(output.stdout).unwrap().trim()).parent().unwrap().to_owned();
    world(|world| test(&Nix::new(world, &dir)));
}

impl<'w> Nix<'w> {
    fn new(world: &'w World, dir: &Path) -> Self {
        // Bind-mount Nix, because only root can access its original location.
        let (install_dir, store) = (world.dir().join("programs"), world.dir().join("nix"));
        create_public_dir(&install_dir);
        create_public_dir(&store);
        for (source, target) in [(dir, install_dir.as_path()), (store.as_path(), Path::new(NIX))] {
            mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        }
        let mut nix = Self { world, install_dir, greet: String::new(), key: String::new() };
        let secret = world.file("key", nix.run("nix", &["key", "generate-secret", "--key-name", "test"]));
        nix.key = nix.run("sh", &["-c", &format!("nix key convert-secret-to-public < {}", secret.display())]);
        let derivation = nix.run("nix-instantiate", &["-E", &format!("({}) builtins.currentSystem", expression(world))]);
        nix.greet = nix.run("nix-store", &["--realise", &derivation]);
        let cache = format!("file://{}/cache?compression=none&secret-key={}", world.dir().display(), secret.display());
        nix.run("nix", &["copy", "--to", &cache, &nix.greet]);
        // The test's nodes start with an empty store.
        for dir in ["store", "state"] {
            fs::remove_dir_all(Path::new(NIX).join(dir)).unwrap();
        }
        nix
    }

    fn env(&self, extra_config: &str) -> Vec<(&'static str, String)> {
        let settings = format!("build-hook =\nsubstituters = file://{}/cache\n{extra_config}\n", self.world.dir().display());
        let path = format!("{}/bin:{}", self.install_dir.display(), std::env::var("PATH").unwrap());
        let at = |name: &str| format!("{NIX}/{name}");
        vec![
            ("PATH", path),
            ("NIX_STORE_DIR", at("store")),
            ("NIX_STATE_DIR", at("state")),
            ("NIX_LOG_DIR", at("log")),
            ("NIX_CONF_DIR", at("none")),
            ("NIX_DAEMON_SOCKET_PATH", at("socket")),
            ("NIX_CONFIG", settings),
        ]
    }

    /// Environment for a node that trusts the cache's signing key.
    pub(crate) fn trusting_env(&self) -> Vec<(&'static str, String)> {
        self.env(&format!("trusted-public-keys = {}", self.key))
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("env");
        isolate_env(&mut command, self.world.tag(), &self.world.tmp());
        command.envs(self.trusting_env()).arg(program).args(arguments);
        command
    }

    /// Builds a package whose only program, `start`, runs a script with the shell of `greet`. No cache has it.
    pub(crate) fn build_wrapper(&self, script: &str) -> String {
        self.run("nix-store", &["--realise", &self.greet]);
        let expression = format!(
            r##"derivation {{
              name = "wrapper"; system = builtins.currentSystem; builder = "/bin/sh"; PATH = "/usr/bin:/bin";
              text = "#!${{builtins.storePath "{0}"}}/bin/sh\nPATH={0}/bin\n{script}";
              args = [ "-c" ''mkdir -p $out/bin; echo "$text" >$out/bin/start; chmod +x $out/bin/start'' ];
            }}"##,
            self.greet
        );
        self.run("nix-store", &["--realise", &self.run("nix-instantiate", &["-E", &expression])])
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let output = self.command(program, arguments).output().unwrap();
        assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Runs the Nix garbage collector and returns whether the package was removed, which means that it had no GC root.
    pub(crate) fn is_collected(&self) -> bool {
        self.run("nix-store", &["--gc"]);
        !Path::new(&self.greet).exists()
    }
}

impl Drop for Nix<'_> {
    fn drop(&mut self) {
        for target in [self.install_dir.as_path(), Path::new(NIX)] {
            let _ = umount2(target, MntFlags::MNT_DETACH);
        }
    }
}

fn job(id: &str, packages: &[&str], command: &str, args: &[&str]) -> Job {
    service(id, "").driver("nix").task(|t| t["Config"] = json!({ "packages": packages, "command": command, "args": args }))
}

fn driver_failure(agent: &Agent, job: &Job) -> String {
    agent.api().submit(job);
    let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
    let alloc = agent.api().wait("the allocation fails", &job.path("/allocations"), failed);
    text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).to_owned()
}

/// The Nix daemon, which performs privileged store operations for unprivileged users.
struct Daemon(Child);

impl Daemon {
    fn start(nix: &Nix<'_>) -> Self {
        let daemon = Self(nix.command("nix", &["daemon"]).stderr(Stdio::null()).spawn().unwrap());
        eventually("the daemon listens", || Path::new(NIX).join("socket").exists().then_some(()));
        daemon
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn package_is_fetched_from_a_cache_and_kept_while_its_task_runs() {
    with_nix(|nix| {
        let world = nix.world;
        let agent = world.agent("n1").env(&nix.trusting_env()).start();
        let script = "ls /srv/store; cat /etc/ssl/certs/ca-certificates.crt; touch /srv/store/x /bin/x; \
                      ls -d /usr/lib /etc/shadow /srv/state; echo ready; exec sleep 10000";
        let job = job("greet", &[&nix.greet], "greet", &["sh", "-c", script]);
        let alloc = agent.api().run_one(&job);
        let output = agent.api().wait_output(&alloc, "t", "ready");
        let lines: Vec<&str> = output.lines().collect();
        assert!(lines.len() == 5 && lines[0] == "hello from nix" && lines[3..] == ["authorities", "ready"], "{output}");
        assert!(lines[1..3].iter().any(|l| nix.greet.ends_with(l)) && lines[1..3].iter().any(|l| l.ends_with("-words")), "{output}");
        let events = agent.api().alloc(&alloc)["TaskStates"]["t"]["Events"].to_string();
        assert!(events.contains("Fetching packages"), "{events}");

        // The GC root also holds while no agent is running.
        agent.kill();
        assert!(!nix.is_collected());
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert!(!nix.is_collected());
        agent.api().stop(&job);
        eventually("the packages are collected", || nix.is_collected().then_some(()));

        // A store path in the command is fetched without being listed in `packages`.
        let named = self::job("named", &[], &format!("{}/bin/sh", nix.greet), &["-c", "echo $0; exec sleep 10000"]);
        let alloc = agent.api().run_one(&named);
        agent.api().wait_output(&alloc, "t", &nix.greet);
        // An update to a package that no cache has leaves the running allocation in place.
        let missing = self::job("named", &[&nix.greet.replace("greet", "other")], "greet", &[]);
        agent.api().submit(&missing);
        agent.api().wait("the missing package is reported", &missing.path("/allocations"), |all| {
            all.to_string().contains("is neither on this node nor in any of its binary caches").then_some(())
        });
        assert!(agent.api().alloc(&alloc)["ClientStatus"] == "running" && agent.try_task_pid(&alloc, "t").is_some());
        let address = format!("http://{}", agent.http());
        let example = format!("{}/../../examples/packages.nix", env!("CARGO_MANIFEST_DIR"));
        world.floe(&["job", "run", "-detach", "-address", &address, "-var", &format!("package={}", nix.greet), &example]).ok();
        let web = agent.api().wait("the job is placed", "/v1/job/packages/allocations", |all| all.get(0).map(id));
        assert!(wait_page(HOST, port(&agent.api().alloc(&web), "http")).contains("No image."));
    });
}

#[test]
fn console_finds_the_programs_that_a_wrapper_refers_to() {
    with_nix(|nix| {
        let agent = nix.world.agent("n1").env(&nix.trusting_env()).start();
        agent.api().run_one(&job("site", &[], &format!("{}/bin/start", nix.build_wrapper("exec sleep 10000")), &[]));
        assert!(nix.world.floe(&["console", "site", "--", "greet"]).ok().contains("hello from nix"));
    });
}

#[test]
fn fetch_failures_are_reported() {
    with_nix(|nix| {
        let world = nix.world;
        let agent = world.agent("n1").env(&nix.env("")).start();
        let failure_of = |id: &str, package: &str| driver_failure(&agent, &job(id, &[package], "greet", &[]));
        let unsigned = failure_of("unsigned", &nix.greet);
        assert!(unsigned.contains(&format!("{} is not signed by a key that this node trusts", nix.greet)), "{unsigned}");
        let missing = failure_of("missing", &nix.greet.replace("greet", "other"));
        assert!(missing.contains("-other-1.0 is neither on this node nor in any of its binary caches"), "{missing}");
        let inside = failure_of("inside", &format!("{}/bin", nix.greet));
        assert!(inside.contains("is not a store path on this node: use a top-level path such as /srv/store/"), "{inside}");
        let nothing = driver_failure(&agent, &job("nothing", &[], "greet", &[]));
        assert!(nothing.contains("no package is specified"), "{nothing}");
        // Without Nix, the node does not offer the driver and reports why.
        let other = world.start_agent("n2");
        let eval = other.api().evaluate(&job("nowhere", &[&nix.greet], "greet", &[]));
        assert!(eval["FailedTGAllocs"].to_string().contains("missing drivers"), "{eval:#}");
        let node = id(&other.api().get("/v1/nodes")[0]);
        let driver = other.api().get(&format!("/v1/node/{node}"))["Drivers"]["nix"].clone();
        assert!(driver["Detected"] == false && text(&driver["HealthDescription"]).contains("there is no nix on this node"), "{driver}");
    });
}

#[test]
fn flake_is_evaluated_unprivileged_and_once_per_allocation() {
    with_nix(|nix| {
        let world = nix.world;
        let _daemon = Daemon::start(nix);
        let system = format!("{}-linux", std::env::consts::ARCH);
        let flake = |greeting: &str| {
            let package = format!("({}) \"{system}\"", expression(nix.world).replace("hello from nix", greeting));
            world.file("flake/flake.nix", format!("{{ outputs = _: {{ packages.{system}.greet = {package}; }}; }}"))
        };
        let source = format!("path:{}#greet", flake("hello from a flake").parent().unwrap().display());
        let remote = [nix.trusting_env(), vec![("NIX_REMOTE", "daemon".to_owned())]].concat();
        let agent = world.agent("n1").env(&remote).start();
        let job = job("flake", &[&source], "greet", &["sleep", "10000"]).restarts(3, 0);
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "hello from a flake\n");
        // A restarted task keeps its resolved package, even if the flake has changed.
        flake("another flake");
        agent.api().put(&format!("/v1/client/allocation/{alloc}/restart"), &json!({}));
        agent.api().wait_output(&alloc, "t", "hello from a flake\nhello from a flake\n");
        agent.api().stop(&job);

        let private = world.dir().join("closed");
        fs::DirBuilder::new().mode(0o700).create(&private).unwrap();
        fs::copy(world.dir().join("flake/flake.nix"), private.join("flake.nix")).unwrap();
        let private = driver_failure(&agent, &self::job("closed", &[&format!("path:{}#greet", private.display())], "greet", &[]));
        assert!(private.contains("Permission denied"), "{private}");
        assert_eq!(fs::read_dir(world.tmp()).unwrap().flatten().filter(|e| e.file_name().to_string_lossy().contains("nix")).count(), 0);
    });
}

#[test]
fn allocations_of_a_job_share_one_download_of_its_flake() {
    with_nix(|nix| {
        let (world, server) = (nix.world, crate::images::registry::Registry::start());
        let _daemon = Daemon::start(nix);
        let system = format!("{}-linux", std::env::consts::ARCH);
        let publish = |greeting: &str| {
            let package = format!("({}) \"{system}\"", expression(nix.world).replace("hello from nix", greeting));
            world.file("flake/flake.nix", format!("{{ outputs = _: {{ packages.{system}.greet = {package}; }}; }}"));
            server.put("/flake.tar.gz", Command::new("tar").args(["czf", "-", "flake"]).current_dir(world.dir()).output().unwrap().stdout);
        };
        publish("first");
        let agent = world.agent("n1").env(&[nix.trusting_env(), vec![("NIX_REMOTE", "daemon".to_owned())]].concat()).start();
        let job = job("flake", &[&format!("http://{}/flake.tar.gz#greet", server.address)], "greet", &["sleep", "10000"]);
        let first = agent.api().run_one(&job);
        server.clear_log();
        agent.api().put(&format!("/v1/allocation/{first}/stop"), &json!({}));
        let replaced = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && id(a) != first).map(id);
        agent.api().wait_output(&agent.api().wait("the allocation is replaced", &job.path("/allocations"), replaced), "t", "first");
        assert_eq!(server.requests("/flake").len(), 0);
        // A newly submitted job fetches the current version of the flake.
        publish("second");
        agent.api().stop(&job);
        let next = agent.api().run_one(&job.task(|t| t["Env"] = json!({ "VERSION": "2" })));
        assert_eq!(agent.api().wait_output(&next, "t", "\n"), "second\n");
    });
}

#[test]
fn an_exec_task_keeps_the_system_generation_it_started_with() {
    with_nix(|nix| {
        nix.run("nix-store", &["--realise", &nix.greet]);
        // The test has a private /run, so this does not affect the machine.
        std::os::unix::fs::symlink(&nix.greet, "/run/current-system").unwrap();
        let agent = nix.world.agent("n1").env(&nix.trusting_env()).start();
        let job = service("plain", "exec sleep 10000");
        agent.api().run_one(&job);
        fs::remove_file("/run/current-system").unwrap();
        assert!(!nix.is_collected());
        agent.api().stop(&job);
        eventually("the generation is collected", || nix.is_collected().then_some(()));
    });
}

#[test]
fn package_is_fetched_from_another_node() {
    with_nix(|nix| {
        let world = nix.world;
        // Simulate another machine: a different store mounted at the same path.
        let store = world.dir().join("other");
        create_public_dir(&store);
        let script = format!(
            "#!/bin/sh\nexec unshare -m sh -c 'mount --bind {} {NIX} && exec {} \"$@\"' floe \"$@\"\n",
            store.display(),
            crate::command::FLOE
        );
        let program = world.file("other-floe", script);
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let first = world.agent("n1").env(&nix.trusting_env()).start();
        let no_cache_env = nix.env(&format!("substituters =\ntrusted-public-keys = {}", nix.key));
        let second = world.agent("n2").client_of(&first).env(&no_cache_env).wrapper(program).start();
        let on_second = |id: &str, package: &str| {
            let constraints = json!([{ "LTarget": "${node.unique.name}", "RTarget": "n2", "Operand": "=" }]);
            job(id, &[package], "greet", &["sleep", "10000"]).set(|j| j["Constraints"] = constraints.clone())
        };
        nix.run("nix-store", &["--realise", &nix.greet]);
        let alloc = first.api().run_one(&on_second("signed", &nix.greet));
        first.api().wait_output(&alloc, "t", "hello from nix");

        // Locally built paths are unsigned.
        let expression = format!("({}) builtins.currentSystem", expression(nix.world).replace("hello from nix", "built here"));
        let built = nix.run("nix-store", &["--realise", &nix.run("nix-instantiate", &["-E", &expression])]);
        let refused = driver_failure(&first, &on_second("built", &built));
        assert!(refused.contains("is not signed by a key that this node trusts"), "{refused}");
        second.terminate();
        second.reconfigure(|c| c["client"]["nix"] = json!({ "trust_nodes": true }));
        second.start();
        let alloc = first.api().run_one(&on_second("trusted", &built));
        first.api().wait_output(&alloc, "t", "built here");
        let cache = Request::new("GET", "/v1/client/nix/0123456789abcdfghijklmnpqrsvwxyz.narinfo").send(second.http()).unwrap();
        assert_eq!(cache.status(), 404, "{}", cache.text());
    });
}
