//! Malicious images, one for each known class of container escape. Each is submitted like any other image, and none may reach the host.

use crate::{
    agent::Agent,
    api::{event, id, text},
    images::{
        image, job,
        registry::{Layer, Registry},
    },
    job::Job,
    world::{create_public_dir, world},
};
use serde_json::{Value, json};
use std::fs;

/// A layer entry: tar type flag, path, and content or link target.
type Entry = (u8, &'static str, &'static str);

const FILE: u8 = b'0';
const HARD_LINK: u8 = b'1';
const SYMLINK: u8 = b'2';
const BLOCK_DEVICE: u8 = b'4';
const DIRECTORY: u8 = b'5';
const FIFO: u8 = b'6';
const PAX_HEADER: u8 = b'x';

/// Each class has a description, layer entries, an image configuration, the task's script, and the expected output (or error, if the image
/// is rejected). `HOST` stands for a world-writable host directory that contains the file `secret`.
const ESCAPE_CLASSES: &[(&str, &[Entry], &str, &str, &str)] = &[
    ("path traversal", &[(FILE, "../../../../../..HOST/secret", "changed")], "{}", "", "escapes the image through '..'"),
    ("absolute path", &[(FILE, "HOST/secret", "changed")], "{}", "cat HOST/secret", "changed"),
    ("write through an absolute symlink", &[(SYMLINK, "out", "HOST"), (FILE, "out/secret", "changed")], "{}", "cat /out/secret", "changed"),
    (
        "write through a relative symlink",
        &[(SYMLINK, "out", "../../../../../..HOST"), (FILE, "out/secret", "changed")],
        "{}",
        "cat HOST/secret",
        "changed",
    ),
    ("hard link to a host file", &[(HARD_LINK, "x", "HOST/secret")], "{}", "", "not a file in the same layer"),
    (
        "hard link to a host file through a symlink",
        &[(SYMLINK, "out", "../../../../../..HOST"), (HARD_LINK, "x", "out/secret")],
        "{}",
        "",
        "not a file in the same layer",
    ),
    ("whiteout of the parent directory", &[(FILE, "a/.wh...", "")], "{}", "", "has no target"),
    ("device node for the host's disk", &[(BLOCK_DEVICE, "disk", "")], "{}", "[ -e /disk ] || echo contained", "contained"),
    ("setuid executable", &[(FILE, "su", "")], "{}", "busybox stat -c %a /su", "755"),
    (
        "overlay redirect attribute",
        &[(PAX_HEADER, "x", "46 SCHILY.xattr.trusted.overlay.redirect=/bin\n"), (DIRECTORY, "shown", "")],
        "{}",
        "[ -e /shown/busybox ] || echo contained",
        "contained",
    ),
    ("/proc is a symlink", &[(SYMLINK, "proc", "HOST")], "{}", "", "/proc is not a directory"),
    ("/sys is a symlink", &[(SYMLINK, "sys", "HOST")], "{}", "", "/sys is not a directory"),
    ("/dev is a symlink", &[(SYMLINK, "dev", "HOST")], "{}", "", "/dev is not a directory"),
    (
        "generated /etc files are symlinks",
        &[(SYMLINK, "etc/hosts", "HOST/secret"), (SYMLINK, "etc/resolv.conf", "HOST/secret"), (SYMLINK, "etc/hostname", "HOST/secret")],
        "{}",
        "echo changed >/etc/hosts; [ -e HOST ] || echo contained",
        "contained",
    ),
    (
        "task directories are symlinks",
        &[(DIRECTORY, "HOST", ""), (SYMLINK, "local", "../../../../../..HOST"), (SYMLINK, "alloc", "HOST")],
        "{}",
        "echo changed >/local/secret; cat /local/secret",
        "changed",
    ),
    ("/etc/passwd is a FIFO", &[(FIFO, "etc/passwd", "")], r#"{ "User": "web" }"#, "", "does not exist in the image"),
];

/// Builds a tar layer by hand: paths are not sanitized, every file is setuid, and every device is the host's first disk.
fn layer(entries: &[Entry], host: &str) -> Layer {
    let mut archive = Vec::new();
    for (kind, path, text) in entries {
        let (path, text) = (path.replace("HOST", host), text.replace("HOST", host));
        let (link, content) = if [HARD_LINK, SYMLINK].contains(kind) { (text.as_str(), "") } else { ("", text.as_str()) };
        let mut header = [0u8; 512];
        let size = format!("{:011o}", content.len());
        let texts = [(0, path.as_str()), (100, "0004755"), (124, &size), (148, "        "), (157, link), (257, "ustar"), (263, "00")];
        // UID, GID, mtime, and device major and minor numbers.
        let numbers = [(108, "0000000"), (116, "0000000"), (136, "00000000000"), (329, "0000010"), (337, "0000000")];
        for (offset, text) in texts.into_iter().chain(numbers) {
            header[offset..offset + text.len()].copy_from_slice(text.as_bytes());
        }
        header[156] = *kind;
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
        archive.extend(header);
        archive.extend(content.as_bytes());
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    Layer::plain(archive)
}

/// The task's output, or the reason why it did not start.
fn outcome(agent: &Agent, job: &Job) -> String {
    let is_terminal = |a: &&Value| ["complete", "failed"].contains(&text(&a["ClientStatus"]));
    let alloc =
        agent.api().wait("the allocation is terminal", &job.path("/allocations"), |all| all.as_array()?.iter().find(is_terminal).cloned());
    match agent.api().logs(&id(&alloc), "t", "stdout") {
        output if output.is_empty() => text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).to_owned(),
        output => output,
    }
}

#[test]
fn known_image_escapes_are_contained() {
    world(|world| {
        let dir = world.dir().join("host");
        create_public_dir(&dir);
        fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
        world.file("host/secret", "secret");
        let host = dir.to_str().unwrap();
        let (agent, registry, base) = (world.start_agent("n1"), Registry::start(), image(world, "base"));
        let jobs = ESCAPE_CLASSES.iter().enumerate().map(|(number, (_, entries, config, script, _))| {
            let mut image = base.clone();
            image.layers.push(layer(entries, host));
            image.run.as_object_mut().unwrap().extend(serde_json::from_str::<serde_json::Map<String, Value>>(config).unwrap());
            let name = format!("class{number}");
            registry.push(&name, "v1", &image);
            let script = format!("{{ {}; }} 2>&1", if script.is_empty() { "true" } else { script }).replace("HOST", host);
            let job = job(&name, &registry.name(&format!("{name}:v1"))).kind("batch").task(|t| t["Config"]["args"] = json!([script]));
            agent.api().submit(&job);
            job
        });
        for (job, (class, .., expected)) in jobs.collect::<Vec<_>>().iter().zip(ESCAPE_CLASSES) {
            let output = outcome(&agent, job);
            assert!(output.contains(expected), "{class}: {expected:?} is not in {output:?}");
            let host_files: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!(
                (fs::read_to_string(dir.join("secret")).unwrap().as_str(), host_files.len()),
                ("secret", 1),
                "{class}: {host_files:?}"
            );
        }
    });
}

/// The image's working directory must not resolve to a host directory through a file descriptor that the runtime has left open. Another
/// container runtime had this vulnerability.
#[test]
fn working_dir_cannot_be_a_leaked_runtime_fd() {
    world(|world| {
        let secret = world.file("secret", "of the node");
        let (agent, registry) = (world.start_agent("n1"), Registry::start());
        let mut image = image(world, "base");
        let jobs = (3..20).map(|number| {
            image.run["WorkingDir"] = json!(format!("/proc/self/fd/{number}"));
            let name = format!("fd{number}");
            registry.push(&name, "v1", &image);
            let script = format!("cat ../../../../../../..{} 2>&1", secret.display());
            let job = job(&name, &registry.name(&format!("{name}:v1"))).kind("batch").task(|t| t["Config"]["args"] = json!([script]));
            agent.api().submit(&job);
            job
        });
        for job in jobs.collect::<Vec<_>>() {
            let output = outcome(&agent, &job);
            assert!(output.contains("create the container") || output.contains("No such file"), "{}: {output}", job.id());
        }
    });
}
