//! Hostile images, one for each known class of container escape. Each runs like any other image, and none may reach the host.

use crate::{
    agent::Agent,
    api::{event, id, text},
    images::{
        image, job,
        registry::{Layer, Registry},
    },
    job::Job,
    world::{open_folder, world},
};
use serde_json::{Value, json};
use std::fs;

/// A layer entry: tar type flag, path, and content or link target.
type Entry = (u8, &'static str, &'static str);

const FILE: u8 = b'0';
const SAME_FILE: u8 = b'1';
const LINK: u8 = b'2';
const BLOCK_DEVICE: u8 = b'4';
const FOLDER: u8 = b'5';
const PIPE: u8 = b'6';
const ATTRIBUTES: u8 = b'x';

/// Each class has a description, layer entries, an image configuration, the task's script, and the expected output (or error, if the image
/// is rejected). `HOST` stands for a world-writable host directory that contains the file `secret`.
const CLASSES: &[(&str, &[Entry], &str, &str, &str)] = &[
    ("a path goes up", &[(FILE, "../../../../../..HOST/secret", "changed")], "{}", "", "escapes the image through '..'"),
    ("a path begins at the node's root", &[(FILE, "HOST/secret", "changed")], "{}", "cat HOST/secret", "changed"),
    ("a file goes through a link", &[(LINK, "out", "HOST"), (FILE, "out/secret", "changed")], "{}", "cat /out/secret", "changed"),
    (
        "a file goes through a link that goes up",
        &[(LINK, "out", "../../../../../..HOST"), (FILE, "out/secret", "changed")],
        "{}",
        "cat HOST/secret",
        "changed",
    ),
    ("a file of the node gets another name", &[(SAME_FILE, "x", "HOST/secret")], "{}", "", "not a file in the same layer"),
    (
        "a file of the node gets another name through a link",
        &[(LINK, "out", "../../../../../..HOST"), (SAME_FILE, "x", "out/secret")],
        "{}",
        "",
        "not a file in the same layer",
    ),
    ("a layer takes away the folder above", &[(FILE, "a/.wh...", "")], "{}", "", "has no target"),
    ("the node's disk is a file", &[(BLOCK_DEVICE, "disk", "")], "{}", "[ -e /disk ] || echo contained", "contained"),
    ("a program runs as its owner", &[(FILE, "su", "")], "{}", "busybox stat -c %a /su", "755"),
    (
        "an attribute shows another folder of the layers",
        &[(ATTRIBUTES, "x", "46 SCHILY.xattr.trusted.overlay.redirect=/bin\n"), (FOLDER, "shown", "")],
        "{}",
        "[ -e /shown/busybox ] || echo contained",
        "contained",
    ),
    ("/proc is elsewhere", &[(LINK, "proc", "HOST")], "{}", "", "/proc is not a directory"),
    ("/sys is elsewhere", &[(LINK, "sys", "HOST")], "{}", "", "/sys is not a directory"),
    ("/dev is elsewhere", &[(LINK, "dev", "HOST")], "{}", "", "/dev is not a directory"),
    (
        "files that are written for the task are elsewhere",
        &[(LINK, "etc/hosts", "HOST/secret"), (LINK, "etc/resolv.conf", "HOST/secret"), (LINK, "etc/hostname", "HOST/secret")],
        "{}",
        "echo changed >/etc/hosts; [ -e HOST ] || echo contained",
        "contained",
    ),
    (
        "the task's folders are elsewhere",
        &[(FOLDER, "HOST", ""), (LINK, "local", "../../../../../..HOST"), (LINK, "alloc", "HOST")],
        "{}",
        "echo changed >/local/secret; cat /local/secret",
        "changed",
    ),
    ("the list of users never ends", &[(PIPE, "etc/passwd", "")], r#"{ "User": "web" }"#, "", "does not exist in the image"),
];

/// Builds a tar layer by hand: paths are not sanitized, every file is setuid, and every device is the host's first disk.
fn layer(entries: &[Entry], host: &str) -> Layer {
    let mut archive = Vec::new();
    for (kind, path, text) in entries {
        let (path, text) = (path.replace("HOST", host), text.replace("HOST", host));
        let (link, content) = if [SAME_FILE, LINK].contains(kind) { (text.as_str(), "") } else { ("", text.as_str()) };
        let mut header = [0u8; 512];
        let size = format!("{:011o}", content.len());
        let texts = [(0, path.as_str()), (100, "0004755"), (124, &size), (148, "        "), (157, link), (257, "ustar"), (263, "00")];
        // UID, GID, mtime, and device major and minor numbers.
        let numbers = [(108, "0000000"), (116, "0000000"), (136, "00000000000"), (329, "0000010"), (337, "0000000")];
        for (at, text) in texts.into_iter().chain(numbers) {
            header[at..at + text.len()].copy_from_slice(text.as_bytes());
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
    let ended = |a: &&Value| ["complete", "failed"].contains(&text(&a["ClientStatus"]));
    let alloc = agent.api().wait("it ended", &job.path("/allocations"), |all| all.as_array()?.iter().find(ended).cloned());
    match agent.api().logs(&id(&alloc), "t", "stdout") {
        said if said.is_empty() => text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).to_owned(),
        said => said,
    }
}

#[test]
fn no_known_way_leads_out_of_an_image() {
    world(|world| {
        let folder = world.dir().join("host");
        open_folder(&folder);
        fs::set_permissions(&folder, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
        world.file("host/secret", "secret");
        let host = folder.to_str().unwrap();
        let (agent, registry, base) = (world.start_agent("n1"), Registry::start(), image(world, "base"));
        let jobs = CLASSES.iter().enumerate().map(|(number, (_, entries, config, script, _))| {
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
        for (job, (class, .., becomes)) in jobs.collect::<Vec<_>>().iter().zip(CLASSES) {
            let said = outcome(&agent, job);
            assert!(said.contains(becomes), "{class}: {becomes:?} is not in {said:?}");
            let left: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!((fs::read_to_string(folder.join("secret")).unwrap().as_str(), left.len()), ("secret", 1), "{class}: {left:?}");
        }
    });
}

/// Another runtime was vulnerable because it had a host directory open while it entered the image's working directory.
#[test]
fn no_working_folder_is_one_that_the_runtime_has_open() {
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
            let said = outcome(&agent, &job);
            assert!(said.contains("create the container") || said.contains("No such file"), "{}: {said}", job.id());
        }
    });
}
