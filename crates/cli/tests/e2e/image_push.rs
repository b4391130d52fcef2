//! `floe image push`, `list` and `remove`, and tasks that run pushed images.

use crate::{
    agent::Agent,
    api::{id, text},
    command::{Outcome, Running, run},
    host_programs::{STUB_DIR, Stubs},
    images::{
        copy, driver_failure, image, job, layer,
        registry::{Image, Layer},
    },
    job::Job,
    world::{World, eventually, world},
};
use floe_images::Digest;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

const OTHER_ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "amd64" } else { "arm64" };

fn path(world: &World, name: &str) -> String {
    world.dir().join(name).display().to_string()
}

/// Writes an image as an OCI layout with the tag `v1`, and returns the directory.
fn layout(world: &World, name: &str, image: &Image) -> String {
    image.write_layout(&world.dir().join(name), "v1");
    path(world, name)
}

/// Has skopeo write an image as a `docker save` archive of `registry.example/web:v1`.
fn archive(world: &World, name: &str, image: &Image) -> String {
    let file = path(world, &format!("{name}.tar"));
    copy(world, &[&format!("oci:{}:v1", layout(world, name, image)), &format!("docker-archive:{file}:registry.example/web:v1")]);
    file
}

/// `base` with another top layer, in which `/etc/hello` contains `name`.
fn changed(world: &World, base: &Image, name: &str) -> Image {
    let dir = world.dir().join(format!("top-{name}"));
    fs::create_dir_all(dir.join("etc")).unwrap();
    fs::write(dir.join("etc/hello"), format!("hello from {name}\n")).unwrap();
    Image { layers: vec![base.layers[0].clone(), layer(&dir)], ..base.clone() }
}

fn push(world: &World, arguments: &[&str]) -> Outcome {
    world.floe(&[&["image", "push", "-json"], arguments].concat())
}

/// Runs a shell command in the world's directory, with the binary under test as `$FLOE`.
fn shell(world: &World, script: &str) -> Command {
    let mut command = world.program("sh", &["-ec", script]);
    command.current_dir(world.dir()).env("FLOE", crate::command::cli());
    command
}

fn script(world: &World, name: &str, body: &str) -> String {
    fs::set_permissions(world.file(name, format!("#!/bin/sh\n{body}\n")), fs::Permissions::from_mode(0o755)).unwrap();
    path(world, name)
}

fn job_file(world: &World, job: &Job) -> String {
    world.file(&format!("{}.json", job.id()), json!({ "Job": job.json() }).to_string()).display().to_string()
}

/// The output of the running allocation of a job's version.
fn output_of_version(agent: &Agent, job: &Job, version: u64) -> String {
    let running = |all: &Value| all.as_array()?.iter().find(|a| a["JobVersion"] == version && a["ClientStatus"] == "running").map(id);
    let alloc = agent.api().wait("the version runs", &job.path("/allocations"), running);
    agent.api().wait_output(&alloc, "t", "\n")
}

fn cached_layers(agent: &Agent) -> usize {
    fs::read_dir(agent.data().join("client/images/layers")).unwrap().count()
}

#[test]
fn pushed_image_is_deployed_updated_reverted_and_removed() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (first, job) = (image(world, "first"), job("site", "images.floe/web:v1"));
        let file = job_file(world, &job);
        assert_eq!(world.floe(&["image", "list"]).ok(), "No images found\n");
        world.floe(&["job", "run", &file]).fails(1, &["web:v1", "floe image push"]);

        let printed = world.floe(&["image", "push", &archive(world, "first", &first)]).ok();
        assert!(printed.contains("= images.floe/web:v1\n"), "{printed}");
        world.floe(&["job", "run", &file]).ok();
        assert_eq!(output_of_version(&agent, &job, 0), "hello from first\n");
        let old = text(&world.floe(&["image", "list", "-json"]).json()[0]["Digest"]).to_owned();
        assert!(printed.contains(&old), "{printed}");

        let second = changed(world, &first, "second");
        let pushed = push(world, &[&archive(world, "second", &second)]).json();
        let sent = pushed["SentBytes"].as_u64().unwrap();
        assert!(sent > 0 && sent < second.layers[1].archive.len() as u64 + 2048, "{pushed}");
        world.floe(&["job", "run", &file]).ok();
        assert_eq!(output_of_version(&agent, &job, 1), "hello from second\n");
        let pinned = &agent.api().get(&job.path(""))["TaskGroups"][0]["Tasks"][0]["Config"]["image"];
        assert_eq!(text(pinned), format!("images.floe/web:v1@{}", text(&pushed["Digest"])));
        assert_eq!(cached_layers(&agent), 3, "the base layer is shared");

        world.floe(&["job", "revert", "site", "0"]).ok();
        assert_eq!(output_of_version(&agent, &job, 2), "hello from first\n");
        let listed = world.floe(&["image", "list"]).ok();
        let rows: Vec<Vec<&str>> = listed.lines().skip(1).map(|row| row.split_whitespace().collect()).collect();
        assert_eq!(rows[0][..2], ["images.floe/web", "v1"], "{listed}");
        assert_eq!((&rows[1][..3], rows[1].last()), (&["images.floe/web", "<none>", &old[7..19]][..], Some(&"site")), "{listed}");

        world.floe(&["image", "remove", "web:v1"]).fails(1, &["remove web:v1", "site"]);
        world.floe(&["image", "remove", &old[7..19]]).fails(1, &["site"]);
        world.floe(&["image", "remove", "web:v2"]).fails(1, &["no image \"web:v2\" found"]);
        world.floe(&["job", "stop", "-purge", "site"]).ok();
        let is_unused = |image: &Value| image["Jobs"].as_array().is_none_or(Vec::is_empty);
        eventually("no job uses an image", || {
            world.floe(&["image", "list", "-json"]).json().as_array()?.iter().all(is_unused).then_some(())
        });
        push(world, &[&path(world, "second.tar"), "images.floe/team/app"]).json();
        assert!(world.floe(&["image", "remove", "team/app"]).ok().starts_with("Removed tag team/app:latest"));
        assert_eq!(world.floe(&["image", "remove", "images.floe/web:v1", &old]).ok().matches("Removed image").count(), 2);
        assert_eq!(world.floe(&["image", "list", "-all"]).ok(), "No images found\n");
    });
}

#[test]
fn every_format_of_an_image_has_the_same_digest() {
    world(|world| {
        let _agent = world.start_agent("n1");
        let native = image(world, "formats");
        let dir = layout(world, "layout", &native);
        let digest = push(world, &[&dir, "web:v1"]).json()["Digest"].clone();
        copy(world, &[&format!("oci:{dir}:v1"), &format!("docker-archive:{}:web:v1", path(world, "docker.tar"))]);
        copy(world, &[&format!("oci:{dir}:v1"), &format!("oci-archive:{}:localhost/web:v1", path(world, "oci.tar"))]);
        script(world, "stream", &format!("echo Creating layer 1 >&2; cat {}", path(world, "docker.tar")));
        // Docker 25 and later save an OCI layout that also has a manifest.json.
        let blob = |content: &[u8]| format!("blobs/sha256/{}", Digest::of(content).hex());
        let layers: Vec<String> = native.layers.iter().map(|layer| blob(&layer.packed)).collect();
        let listed = json!([{ "Config": blob(&native.config()), "RepoTags": ["web:v1"], "Layers": layers }]);
        fs::write(Path::new(&layout(world, "both", &native)).join("manifest.json"), listed.to_string()).unwrap();
        for command in [
            "$FLOE image push -json docker.tar",
            "$FLOE image push -json oci.tar",
            "gzip -1k docker.tar; $FLOE image push -json docker.tar.gz",
            "zstd -q oci.tar; $FLOE image push -json oci.tar.zst",
            "cat docker.tar.gz | $FLOE image push -json -",
            "cat oci.tar | $FLOE image push -json /dev/stdin",
            "$FLOE image push -json ./stream",
            "tar -cf both.tar -C both .; $FLOE image push -json both.tar",
            "$FLOE image push -json oci:layout:v1 web:v1",
        ] {
            let pushed = run(shell(world, command)).json();
            assert_eq!(
                (&pushed["Digest"], &pushed["SentBytes"], text(&pushed["Image"])),
                (&digest, &json!(0), "images.floe/web:v1"),
                "{command}"
            );
        }

        // A multi-platform index, as BuildKit writes it: with an attestation, and here with a platform that was not pulled.
        let foreign = Image { architecture: OTHER_ARCHITECTURE, ..native.clone() };
        layout(world, "layout", &foreign);
        let entry = |content: &[u8], os: &str, architecture: &str| json!({ "digest": Digest::of(content), "size": content.len(), "platform": { "os": os, "architecture": architecture } });
        let entries = [
            entry(&foreign.manifest(), "linux", OTHER_ARCHITECTURE),
            entry(b"absent", "linux", "riscv64"),
            entry(&native.manifest(), "linux", native.architecture),
            entry(&native.config(), "unknown", "unknown"),
        ];
        let index = json!({ "schemaVersion": 2, "manifests": entries }).to_string();
        fs::write(Path::new(&dir).join(blob(index.as_bytes())), &index).unwrap();
        let root = json!({ "schemaVersion": 2, "manifests": [{ "digest": Digest::of(index.as_bytes()), "size": index.len() }] });
        fs::write(Path::new(&dir).join("index.json"), root.to_string()).unwrap();
        assert_eq!(push(world, &[&dir, "web:v1"]).json()["Digest"], digest);
        push(world, &[&dir, "web:v1", "-platform", "linux/riscv64"]).fails(1, &["linux/amd64, linux/arm64, not for linux/riscv64"]);
    });
}

#[test]
fn bad_sources_name_the_cause_and_leave_nothing() {
    world(|world| {
        let _agent = world.start_agent("n1");
        let good = image(world, "good");
        let (file, dir) = (archive(world, "good", &good), path(world, "good"));
        let fix = format!("--platform linux/{}", good.architecture);
        let foreign = archive(world, "foreign", &Image { architecture: OTHER_ARCHITECTURE, ..good.clone() });
        push(world, &[&foreign]).fails(1, &[&format!("it is built for linux/{OTHER_ARCHITECTURE}, but the cluster's nodes run"), &fix]);
        push(world, &[&dir]).fails(1, &["has no image name"]);
        push(world, &[&file, "Web"]).fails(1, &["lower-case"]);
        push(world, &[&script(world, "broken", "echo no such store path >&2; exit 3")]).fails(1, &["script failed", "no such store path"]);
        copy(world, &[&format!("oci:{}:v1", layout(world, "next", &changed(world, &good, "next"))), &format!("oci:{dir}:v2")]);
        push(world, &[&dir, "web"]).fails(1, &["several images: v1 (linux/", "v2 (linux/", "oci:PATH:NAME"]);
        copy(world, &[&format!("oci:{dir}:v1"), &format!("dir:{}", path(world, "plain"))]);
        for (command, expected) in [
            ("$FLOE image push ./plain web", "it has the dir format"),
            ("head -c 100000 good.tar >cut.tar; $FLOE image push cut.tar", "cut.tar: it is truncated or damaged"),
            ("gzip -1c good.tar | head -c 100000 | $FLOE image push -", "standard input: it is truncated or damaged"),
            ("$FLOE image push - </dev/null", "it is empty"),
            ("echo FROM scratch | $FLOE image push -", "it is not a tar archive"),
            ("echo x | xz | $FLOE image push -", "xz -dc FILE"),
            ("$FLOE image push image-good/top.tar", "neither manifest.json nor index.json"),
            ("$FLOE image push absent.tar", "absent.tar: No such file"),
            ("$FLOE image push oci:good:v3 web", "it has no image \"v3\""),
            ("find next -size +100k -exec truncate -s 9 {} +; $FLOE image push next web", "it has 9 bytes instead of"),
            ("PATH=/nowhere $FLOE image push broken", "to push the file, write ./broken\n  docker: not installed\n  podman: not installed"),
        ] {
            run(shell(world, command)).fails(1, &[expected]);
        }

        let (started, before) = (world.dir().join("started"), fs::read_dir(world.tmp()).unwrap().count());
        let endless = script(world, "endless", &format!("cat {file}; touch {}; while echo; do sleep 0.1; done", started.display()));
        let pushing = Running::start(world.command(&["image", "push", &endless]));
        eventually("the archive is being copied", || started.exists().then_some(()));
        pushing.signal(Signal::SIGKILL);
        assert!(!pushing.wait().success());
        assert_eq!(fs::read_dir(world.tmp()).unwrap().count(), before);
        assert_eq!(world.floe(&["image", "list"]).ok(), "No images found\n");
    });
}

#[test]
fn pushed_images_and_their_cached_layers_stay_in_their_namespace() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start();
        let private = image(world, "private");
        let dir = layout(world, "private", &private);
        let pinned = format!("images.floe/web:v1@{}", text(&push(world, &[&dir, "web:v1"]).json()["Digest"]));
        let owner = job("owner", &pinned).driver("podman");
        agent.api().submit(&owner);
        assert_eq!(output_of_version(&agent, &owner, 0), "hello from private\n");

        world.floe(&["namespace", "apply", "other"]).ok();
        let run_in_other = |job: Job| {
            let file = job_file(world, &job.set(|j| j["Namespace"] = json!("other")));
            world.floe(&["job", "run", "-namespace", "other", &file])
        };
        assert_eq!(world.floe(&["image", "list", "-namespace", "other"]).ok(), "No images found\n");
        run_in_other(job("tag", "images.floe/web:v1")).fails(1, &["web:v1"]);
        run_in_other(job("digest", &pinned)).fails(1, &["web:v1"]);
        // Admission cannot check a reference that the node interpolates.
        let hidden = |id: &str, image: &str| job(id, "${NOMAD_META_image}").set(|j| j["Meta"] = json!({ "image": image }));
        agent.api().submit(&hidden("hidden", &pinned).set(|j| j["Namespace"] = json!("other")));
        let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
        let refused = agent.api().wait("the allocation fails", "/v1/job/hidden/allocations?namespace=other", failed).to_string();
        assert!(refused.contains("is not part of an upload that this job uses"), "{refused}");
        let unpinned = driver_failure(&agent, &hidden("unpinned", "images.floe/web:v1"));
        assert!(unpinned.contains("the reference has no digest"), "{unpinned}");

        // This image has the diff IDs of the cached layers, but not their content.
        let layers = private.layers.iter().map(|layer| Layer { archive: layer.archive.clone(), ..Layer::plain(vec![0; 1024]) }).collect();
        let hollow = layout(world, "hollow", &Image { layers, ..private.clone() });
        push(world, &[&hollow, "web:v1", "-namespace", "other"]).fails(1, &["layer ", "digest"]);
        let failure = driver_failure(&agent, &job("hollow", &format!("oci:{hollow}:v1")));
        assert!(failure.contains("was expected"), "{failure}");

        push(world, &[&dir, "web:v1", "-namespace", "other"]).json();
        run_in_other(job("own", "images.floe/web:v1").driver("oci")).ok();
        assert_eq!(cached_layers(&agent), 4, "each namespace has its own copy");
    });
}

#[test]
fn pushed_wasm_module_runs() {
    world(|world| {
        let stub = "#!/bin/sh\n[ \"$1\" = --version ] && { echo 'wasmtime 48.0.8'; exit; }\nfor path; do true; done\n\
                    cat \"$path\"\nexec sleep 10000\n";
        let _stubs = Stubs::new(world, &[("wasmtime", stub)]);
        let agent = world.agent("n1").env(&[("PATH", format!("{STUB_DIR}:{}", std::env::var("PATH").unwrap()))]).start();
        let module = Image::new(vec![Layer { kind: "application/wasm", ..Layer::plain(b"(module)\n".to_vec()) }]);
        assert_eq!(push(world, &[&layout(world, "layout", &module), "module"]).json()["Architecture"], "wasm");
        let job = job("module", "").driver("wasm").task(|t| t["Config"] = json!({ "image": "images.floe/module" }));
        agent.api().submit(&job);
        assert_eq!(output_of_version(&agent, &job, 0), "(module)\n");
    });
}

/// Runs a [`shell`] command with a Podman of the world's own. Afterwards, the test must delete `lib/containers`.
pub(crate) fn with_podman(world: &World, script: &str) -> Outcome {
    let dir = path(world, "podman");
    let storage = world.file("storage.conf", format!("[storage]\ndriver = 'vfs'\ngraphroot = '{dir}/root'\nrunroot = '{dir}/run'\n"));
    let engine = format!("[engine]\ntmp_dir = '{dir}/tmp'\nevents_logger = 'none'\nlock_type = 'file'\ncgroup_manager = 'cgroupfs'\n");
    let settings = world.file("containers.conf", format!("{engine}[network]\nnetwork_config_dir = '{dir}/net'\n"));
    let mut command = shell(world, script);
    command.env("CONTAINERS_STORAGE_CONF", &storage).env("CONTAINERS_CONF", &settings).env_remove("CONTAINER_HOST");
    // A Docker on this machine must not be asked.
    command.env("DOCKER_HOST", format!("unix://{dir}/absent.sock")).env_remove("DOCKER_CONTEXT");
    run(command)
}

#[test]
fn image_built_by_podman_is_pushed_by_name() {
    world(|world| {
        let agent = world.start_agent("n1");
        let with_podman = |script: &str| with_podman(world, script);
        // The build context has the image's name, and must not be taken for the source.
        fs::create_dir(world.dir().join("web")).unwrap();
        fs::copy("/usr/bin/busybox", world.dir().join("web/sh")).unwrap();
        world.file("web/Containerfile", "FROM scratch\nCOPY sh /bin/sh\nCMD [\"/bin/sh\", \"-c\", \"echo built; exec sleep 10000\"]\n");
        with_podman("podman build -q -t web web").ok();
        let printed = with_podman("$FLOE image push web").ok();
        assert!(printed.contains("= web in podman\n") && printed.contains("= images.floe/web:latest\n"), "{printed}");
        with_podman("$FLOE image push -engine podman web:v9").fails(1, &["no local image \"web:v9\" found", "podman: "]);
        fs::remove_dir_all(world.dir().join("lib/containers")).unwrap();
        let job = job("site", "images.floe/web");
        agent.api().submit(&job);
        assert_eq!(output_of_version(&agent, &job, 0), "built\n");
    });
}
