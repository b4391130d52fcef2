//! Follows docs/guide/nix-jobs.md with real Nix, sshd and Caddy.

mod django;
mod packages;

use super::workstation::{REPOSITORY, Workstation, nix_programs};
use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    command::{Running, run},
    sshd::Sshd,
    world::{HOST, World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path, sync::Arc};

/// The app's host name. Caddy's own CA issues its certificate.
const NAME: &str = "app.internal";

fn node<'w>(world: &'w World, name: &str, nix: &str) -> AgentBuilder<'w> {
    let store = world.dir().join(format!("{name}.nix")).display().to_string();
    let env = [("PATH", format!("{nix}:{}", std::env::var("PATH").unwrap())), ("NIX_REMOTE", store)];
    world.agent(name).env(&env).set(|c| c["client"]["advertise_ip"] = json!(HOST))
}

/// Starts a server that is also an ingress node, and its Caddy.
fn start_ingress(world: &World, node: AgentBuilder<'_>) -> (Arc<Agent>, Running) {
    let start = json!({ "admin": { "listen": "unix/admin.sock", "origins": ["floe"] } });
    let dir = world.file("caddy/start.json", start.to_string()).parent().unwrap().to_owned();
    let agent = node.set(|c| {
        c["client"]["ingress"] = json!({ "directory": dir, "acme_directory": "https://127.0.0.1:14000/dir" });
        c["keyring"] = json!({ "file": { "path": crate::keyring::kek(world, "a.kek") } });
    });
    let mut caddy = world.program("caddy", &["run", "--config", "start.json"]);
    caddy.current_dir(&dir).envs([("XDG_CONFIG_HOME", &dir), ("XDG_DATA_HOME", &dir)]);
    (agent.start(), Running::start(caddy))
}

/// A host's page, fetched from outside over verified HTTPS.
fn page(world: &World, name: &str) -> String {
    page_with(world, name, &[])
}

/// The page of a stage that has production's data, which shows nothing without its password.
fn stage_page(laptop: &Workstation<'_>, world: &World, stage: &str, name: &str) -> String {
    let password = laptop.sh(&format!("floe var get -stage {stage} -item PASSWORD stage/login")).ok();
    let name = format!("{stage}.{name}");
    assert_eq!(page(world, &name), "");
    page_with(world, &name, &["--user", &format!("stage:{}", password.trim())])
}

fn page_with(world: &World, name: &str, flags: &[&str]) -> String {
    let storage = eventually("Caddy has a storage directory", || fs::read_dir(world.dir().join("caddy/storage")).ok()?.next()?.ok());
    let ca = storage.path().join("pki/authorities/local/root.crt");
    let (resolve, url) = (format!("{name}:443:{HOST}"), format!("https://{name}/"));
    let arguments = ["--silent", "--max-time", "10", "--cacert", ca.to_str().unwrap(), "--resolve", &resolve, &url];
    world.outside(|| run(world.program("curl", &[flags, &arguments].concat()))).stdout
}

fn wait_page(world: &World, expected: &str) {
    eventually(&format!("the page shows {expected:?}"), || page(world, NAME).contains(expected).then_some(()));
}

fn running(agent: &Agent, job: &str) -> Vec<Value> {
    let all = agent.api().get(&format!("/v1/job/{job}/allocations"));
    all.as_array().unwrap().iter().filter(|a| a["DesiredStatus"] == "run" && a["ClientStatus"] == "running").cloned().collect()
}

#[track_caller]
fn assert_contains(output: &str, expected: &str) {
    assert!(output.contains(expected), "{expected:?} is not in:\n{output}");
}

#[test]
fn guide_takes_an_app_from_source_to_https() {
    let nix = nix_programs();
    let guide = fs::read_to_string(format!("{REPOSITORY}/docs/guide/nix-jobs.md")).unwrap();
    world(|world| {
        let (server, _caddy) = start_ingress(world, node(world, "n1", &nix));
        let laptop = Workstation::new(world, &nix);
        let mut commands = guide.lines().filter(|line| line.starts_with("    floe ") || line.starts_with("    git "));
        let mut step = |line: &str| {
            assert_eq!(commands.next().map(str::trim), Some(line), "the guide's next command");
            laptop.sh(line).ok()
        };
        let uploads = || server.api().get("/v1/uploads").as_array().unwrap().len();
        let alloc_ids = || running(&server, "app").iter().map(id).collect::<Vec<_>>();

        step("floe context add prod ssh://root@n1.example.com");
        laptop.edit("job.nix", "app.example.com", NAME);
        laptop.edit("job.nix", "update.auto_revert = true;", r#"update = { auto_revert = true; min_healthy_time = "1s"; };"#);
        step("git init");
        step("git add .");
        assert_contains(&step("floe deploy"), "sent 3 of 3 store paths");
        wait_page(world, "Hello from floe");
        assert_eq!(laptop.sh("echo 'echo $NOMAD_TASK_NAME' | floe console app").ok(), "server\n");
        assert!(laptop.file("flake.lock").exists());
        let command = server.api().get("/v1/job/app")["TaskGroups"][0]["Tasks"][0]["Config"]["command"].clone();
        assert!(text(&command).starts_with("/nix/store/") && !Path::new(text(&command)).exists(), "{command}");

        laptop.edit("site/index.html", "Hello", "Goodbye");
        assert_contains(&step("floe deploy -dry-run"), "create/destroy update");
        assert_eq!((uploads(), server.api().get("/v1/job/app")["Version"].clone()), (1, json!(0)));
        assert_contains(&step("floe deploy"), "sent 2 of 3 store paths");
        wait_page(world, "Goodbye from floe");

        // Neither an unchanged job nor a failed deployment touches the running version.
        let before = alloc_ids();
        assert_contains(&laptop.sh("floe deploy").ok(), "sent 0 of 3 store paths");
        let foreign = if cfg!(target_arch = "aarch64") { "x86_64-linux" } else { "aarch64-linux" };
        laptop.sh(&format!("floe deploy -system {foreign}")).fails(1, &[&format!("a builder for {foreign}"), "-build-host"]);
        let emulated = format!("NIX_CONFIG=\"$NIX_CONFIG\nextra-platforms = {foreign}\" floe deploy -system {foreign}");
        laptop.sh(&emulated).fails(1, &["arm64", "amd64"]);
        assert_eq!((alloc_ids(), server.api().get("/v1/job/app")["Version"].clone()), (before, json!(1)));
        wait_page(world, "Goodbye from floe");

        server.api().put("/v1/system/gc", &json!({}));
        step("floe rollback -yes");
        wait_page(world, "Hello from floe");
        assert_eq!(commands.next(), None, "the guide has a command that this test does not run");

        drop(laptop);
        let first = text(&running(&server, "app")[0]["NodeID"]).to_owned();
        node(world, "n2", &nix).client_of(&server).start();
        world.floe(&["node", "drain", "-address", &format!("http://{}", server.http()), "-enable", &first]).ok();
        eventually("the app runs only on n2", || matches!(&running(&server, "app")[..], [only] if only["NodeName"] == "n2").then_some(()));
        wait_page(world, "Hello from floe");
    });
}

/// A flake in a subdirectory of its repository, whose output depends on the Git revision.
const NESTED_FLAKE: &str = r#"{
  inputs.nixpkgs.url = "@NIXPKGS@";
  outputs = { self, ... }: { revision = self.shortRev or self.dirtyShortRev; };
}"#;
const JOBS: &str = r#"{ pkgs, self, word ? "none" }:
let
  job = task: { type = "batch"; group.g.task.t = task; };
  container = image: job { driver = "docker"; config = { inherit image; command = "/bin/sh"; args = [ "-c" "echo in an image" ]; }; };
in {
  job.archive = container "docker-archive:${pkgs.image}";
  job.stream = container "${pkgs.streamImage}";
  job.script = job {
    driver = "nix";
    config = { command = "${pkgs.busybox}/bin/sh"; args = [ "/local/run" ]; };
    env = { REVISION = self.revision; WORD = word; HOME_AT_BUILD = builtins.getEnv "HOME"; };
    template = {
      destination = "local/run";
      data = "read -r text <${./data.txt}; echo \"$text|$REVISION|$WORD|\${HOME_AT_BUILD:-pure}\"";
    };
  };
}"#;

#[test]
fn flake_jobs_get_images_variables_and_the_revision() {
    let nix = nix_programs();
    world(|world| {
        let server = node(world, "n1", &nix).start();
        let laptop = Workstation::new(world, &nix);
        laptop.sh("floe context add prod ssh://root@n1.example.com; git init; mkdir ops").ok();
        let nixpkgs = format!("path:{}/laptop/nixpkgs", world.dir().display());
        for (name, text) in
            [("flake.nix", NESTED_FLAKE.replace("@NIXPKGS@", &nixpkgs).as_str()), ("jobs.nix", JOBS), ("data.txt", "data\n")]
        {
            fs::write(laptop.file("ops").join(name), text).unwrap();
        }
        let in_ops = |line: &str| laptop.sh(&format!("cd ops; {line}"));
        let wait_output = |job: &str, expected: &str| {
            let path = format!("/v1/job/{job}/allocations");
            let version = server.api().get(&format!("/v1/job/{job}"))["Version"].clone();
            let is_done = |a: &&Value| a["JobVersion"] == version && a["ClientStatus"] == "complete";
            let alloc = server.api().wait("the job completes", &path, |all| all.as_array()?.iter().find(is_done).map(id));
            server.api().wait_output(&alloc, "t", expected);
        };

        in_ops("git add flake.nix; floe deploy").fails(1, &["run: git add", "jobs.nix"]);
        in_ops("git add jobs.nix; floe deploy").fails(1, &["Git does not track: data.txt"]);
        let revision = in_ops("git add ..; git -c user.name=test -c user.email=test@example.com commit -qm test; git rev-parse HEAD").ok();
        let revision = &revision[..7];
        in_ops("floe deploy -var wrod=x").fails(1, &["wrod"]);
        in_ops("floe job validate jobs.nix").ok();
        assert_eq!(in_ops("floe job plan -job script jobs.nix").code, Some(1));
        assert_eq!(server.api().get("/v1/uploads"), json!([]));

        let output = in_ops(r#"floe deploy -detach -var 'word=a"\$b'"#).ok();
        assert_contains(&output, "sent 2 of 2 store paths");
        assert_contains(&output, "sent 0 of");
        wait_output("script", &format!("data|{revision}|a\"\\$b|pure"));
        for job in ["archive", "stream"] {
            wait_output(job, "in an image");
            let image = server.api().get(&format!("/v1/job/{job}"))["TaskGroups"][0]["Tasks"][0]["Config"]["image"].clone();
            assert!(text(&image).starts_with("images.floe/tools:v1@sha256:"), "{image}");
        }

        assert_contains(&in_ops("echo new >data.txt; floe job run -detach -job script jobs.nix").ok(), "sent 1 of 2 store paths");
        wait_output("script", &format!("new|{revision}-dirty|none|pure"));
    });
}

/// A `nix` that reports no store path for a flake, as one with lazy trees. The query stands for `inputs.self.submodules`, which Debian's Nix
/// lacks.
const LAZY_NIX: &str = r#"#!/bin/sh
PATH=${PATH#*:}
case "$*" in
*"flake metadata"*) nix flake metadata --json '.?submodules=1' | sed 's|"path":"/nix/store/[^"]*",||' ;;
*"flake prefetch"*) printf %s "$EDIT" >>job.nix; exec nix "$@" ;;
*) exec nix "$@" ;;
esac
"#;

#[test]
fn lazy_nix_deploys_the_submodules_of_an_edited_tree() {
    let nix = nix_programs();
    world(|world| {
        let server = node(world, "n1", &nix).start();
        let laptop = Workstation::new(world, &nix);
        world.file("laptop/bin/nix", LAZY_NIX);
        let commit = "git add .; git -c user.name=test -c user.email=test@example.com commit -qm test";
        laptop.sh("floe context add prod ssh://root@n1.example.com; chmod +x ~/bin/nix").ok();
        laptop.sh(&format!("git init ~/theme; cd ~/theme; touch style; {commit}")).ok();
        laptop.sh(&format!("git init; git -c protocol.file.allow=always submodule add ~/theme; {commit}")).ok();
        let job = r#"{ self }: { job.one = {
          type = "batch";
          meta.has_style = builtins.toJSON (builtins.pathExists "${self}/theme/style");
          group.g.task.t = { driver = "raw_exec"; config.command = "/bin/true"; };
        }; }"#;
        fs::write(laptop.file("job.nix"), job).unwrap();
        laptop.sh("PATH=~/bin:$PATH floe deploy -detach").ok();
        assert_eq!(server.api().get("/v1/job/one")["Meta"]["has_style"], "true");
        laptop.sh("PATH=~/bin:$PATH EDIT=' ' floe deploy").fails(1, &["Nix locked the flake's source as"]);
    });
}

#[test]
fn flake_caches_are_used_if_nix_trusts_them() {
    let nix = nix_programs();
    world(|world| {
        let _server = node(world, "n1", &nix).start();
        let laptop = Workstation::new(world, &nix);
        let (cache, log) = (format!("file://{}/cache?trusted=1", world.dir().display()), world.file("builds", ""));
        laptop.edit("flake.nix", "outputs =", &format!(r#"nixConfig.extra-substituters = [ "{cache}" ]; outputs ="#));
        let job = r#"{ pkgs }: let build = name: pkgs.build "${name}-cached" { } "echo ${name} >>@LOG@; printf x >$out"; in {
          job.one.group.g.task.t = { driver = "nix"; config.command = "${build "built"}"; env.X = builtins.readFile (build "imported"); };
        }"#;
        fs::write(laptop.file("job.nix"), job.replace("@LOG@", log.to_str().unwrap())).unwrap();
        laptop
            .sh(&format!(
                "floe context add prod ssh://root@n1.example.com; floe deploy -dry-run; nix copy --to '{cache}' /nix/store/*-cached"
            ))
            .ok();
        let builds = |settings: &str| {
            fs::write(&log, "").unwrap();
            // Without a route to the internet, Nix substitutes only if the setting is explicit.
            let config = format!("NIX_CONFIG=\"$NIX_CONFIG\nsubstitute = true\n{settings}\"");
            let outcome = laptop.sh(&format!("nix-store --delete /nix/store/*-cached; {config} floe deploy -dry-run"));
            assert_eq!(outcome.code, Some(0), "{outcome:?}");
            (fs::read_to_string(&log).unwrap(), outcome.stderr.contains("ignoring untrusted flake configuration"))
        };
        assert_eq!(builds("accept-flake-config = true"), (String::new(), false));
        assert_eq!(builds(""), ("imported\nbuilt\n".to_owned(), true));

        let builder = laptop.start_builder("");
        let remote = laptop.sh(&format!("NIX_SSHOPTS='-p {}' floe deploy -dry-run -build-host root@{HOST}", builder.port()));
        assert_contains(&remote.stderr, "a build host ignores the binary caches");
        remote.ok();
    });
}

#[test]
fn nix_may_take_longer_than_an_idle_connection_lasts() {
    let nix = nix_programs();
    world(|world| {
        let _server = node(world, "n1", &nix).start();
        let laptop = Workstation::new(world, &nix);
        world.file("laptop/bin/nix-store", format!("#!/bin/sh\n[ $1 != --query ] || sleep 12\nexec {nix}/nix-store \"$@\"\n"));
        laptop.sh("floe context add prod ssh://root@n1.example.com; chmod +x ~/bin/nix-store").ok();
        assert_contains(&laptop.sh("PATH=~/bin:$PATH floe deploy -dry-run").ok(), "create");
    });
}

const REMOTE_JOBS: &str = r#"{ pkgs, extra ? "" }:
let
  job = driver: config: { type = "batch"; group.g.task.t = { inherit driver config; }; };
  container = image: job "docker" { inherit image; command = "/bin/sh"; };
  script = pkgs.writeShellScriptBin "show" ''read -r text <"$1"; echo "got $text"'';
in {
  job.archive = container "${pkgs.image}";
  job.stream = container "${pkgs.streamImage}";
  job.directory = container "${pkgs.build "unpacked" { } "mkdir $out; tar -C $out -xf ${pkgs.image}"}";
  job.program = job "nix" { command = "${pkgs.busybox}/bin/sh"; args = [ "-c" ":" extra ]; };
  job.script = job "nix" { command = "${script}/bin/show"; args = [ "${./data.txt}" ]; };
}"#;

#[test]
fn build_host_builds_and_supplies_the_uploads() {
    let nix = nix_programs();
    world(|world| {
        let server = node(world, "n1", &nix).start();
        let laptop = Workstation::new(world, &nix);
        let foreign = if cfg!(target_arch = "aarch64") { "x86_64-linux" } else { "aarch64-linux" };
        let builder = laptop.start_builder(foreign);
        let _bare = Sshd::start_with(world, "bare", "ForceCommand PATH=/nonexistent /bin/sh -c \"$SSH_ORIGINAL_COMMAND\"");
        laptop.sh("floe context add prod ssh://root@n1.example.com; echo data >data.txt").ok();
        let options = format!("NIX_SSHOPTS='-p {}'", builder.port());
        let deploy = |arguments: &str| laptop.sh(&format!("{options} floe deploy -detach -build-host root@{HOST} {arguments}"));
        let plan_command = |command: &str| {
            let job = format!(r#"{{ pkgs }}: {{ job.one.group.g.task.t = {{ driver = "nix"; config.command = "{command}"; }}; }}"#);
            fs::write(laptop.file("job.nix"), job).unwrap();
            deploy("-dry-run job.nix")
        };

        assert_contains(&plan_command("${./data.txt}").ok(), "1 create");
        assert_eq!(builder.logins(), 0, "a source needs no build");
        plan_command(r#"${pkgs.build "bad" { } "echo no luck; false"}"#).fails(1, &["no luck", &format!("on root@{HOST}")]);
        plan_command("/nix/store/x6ibccl4li5bqnzzgc0b0197rlrrfsp5-hello").fails(1, &["-hello is neither on this machine nor on"]);

        fs::write(laptop.file("jobs.nix"), REMOTE_JOBS).unwrap();
        laptop.sh("floe deploy -build-host bare").fails(1, &["the build host bare has no Nix"]);
        laptop.sh("NIX_SSHOPTS='-p 1' floe deploy -build-host builder").fails(1, &["cannot use the build host builder"]);
        // The host builds what the workstation cannot, and the programs there show that these nodes cannot run it.
        for job in ["program", "script"] {
            deploy(&format!("-system {foreign} -job {job}")).fails(1, &["arm64", "amd64"]);
        }
        assert_contains(&deploy("-dry-run").ok(), "1 create");
        assert_eq!((server.api().get("/v1/uploads"), server.api().get("/v1/jobs")), (json!([]), json!([])));

        assert_contains(&deploy("-job script").ok(), "sent 3 of 3 store paths");
        let is_done = |a: &&Value| a["ClientStatus"] == "complete";
        let alloc =
            server.api().wait("the job completes", "/v1/job/script/allocations", |all| all.as_array()?.iter().find(is_done).map(id));
        server.api().wait_output(&alloc, "t", "got data");
        let logins = builder.logins();
        assert_contains(&deploy("").ok(), "sent 0 of 3 store paths");
        assert_eq!(builder.logins() - logins, 3, "one login copies, one builds, and one reads");
        for job in ["archive", "stream", "directory"] {
            let job = server.api().get(&format!("/v1/job/{job}"));
            assert_contains(text(&job["TaskGroups"][0]["Tasks"][0]["Config"]["image"]), "images.floe/tools:v1@sha256:");
        }
        // A task can mix the host's paths with one that only the workstation has.
        assert_contains(&deploy("-job program -var extra=$(nix-store --add site)").ok(), "sent 1 of 2 store paths");
        eventually("the connections are closed", || builder.connections().is_empty().then_some(()));

        // No result entered the workstation's store, and building there gives the same job.
        let has_result = || laptop.sh("ls /nix/store").ok().contains("-busybox\n");
        assert!(!has_result());
        let task = || server.api().get("/v1/job/script")["TaskGroups"][0]["Tasks"][0].clone();
        let before = task();
        laptop.sh("floe deploy -detach -job script").ok();
        assert_eq!((has_result(), task()), (true, before));
    });
}
