//! Measures the time to pull and unpack a 500 MB image from a local registry, compared with podman. Run as root:
//!
//! `./dev bench pull_bench [ROUNDS] [FOLDER]`
//!
//! The image has 5 gzip layers of 5,000 files. Each round starts with an empty cache. Both timings include the registry's work.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::expect_used)]

#[path = "../tests/support/registry.rs"]
mod registry;

use flate2::{Compression, write::GzEncoder};
use floe_images::{Images, PullRequest, Settings};
use registry::{Image, Layer, Registry};
use std::{
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

const LAYERS: usize = 5;
const FILES: usize = 5_000;
const FILE_BYTES: usize = 20_000;

fn main() {
    let mut args = std::env::args().skip(1);
    let rounds: usize = args.next().map_or(5, |n| n.parse().expect("the number of rounds"));
    let base_dir = args.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let registry = Registry::start();
    let image = Image::new((0..LAYERS).map(layer).collect());
    let packed: usize = image.layers.iter().map(|layer| layer.packed.len()).sum();
    let unpacked: usize = image.layers.iter().map(|layer| layer.archive.len()).sum();
    println!("{} MB in {LAYERS} layers, {} MB packed; folder {}", unpacked / 1_000_000, packed / 1_000_000, base_dir.display());
    registry.push("bench", "1", &image);
    registry.put("/v2/", "{}");
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let serving = registry.clone();
    registry.rule(move |request, _| request.path.contains("/manifests/").then(|| serving.content(request).header("content-type", kind)));
    drop(image);
    let name = registry.name("bench:1");
    let (mut floe_times, mut podman_times) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let dir = tempfile::tempdir_in(&base_dir).unwrap();
        floe_times.push(timed(|| pull(dir.path(), &name)));
        drop(dir);
        let dir = tempfile::tempdir_in(&base_dir).unwrap();
        podman_times.push(timed(|| podman(dir.path(), &name)));
    }
    for (tool, times) in [("floe", &mut floe_times), ("podman", &mut podman_times)] {
        times.sort();
        let median = times.get(times.len() / 2).expect("a round");
        let rate = unpacked as f64 / 1e6 / median.as_secs_f64();
        println!("{tool:<8} median {:>7.2?}  longest {:>7.2?}  {rate:>4.0} MB/s", median, times.last().expect("a round"));
    }
}

fn timed(work: impl FnOnce()) -> Duration {
    // Flush the previous run's dirty pages so that they do not count against this one.
    rustix::fs::sync();
    let start = Instant::now();
    work();
    start.elapsed()
}

fn pull(base_dir: &Path, name: &str) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let images = Images::open(base_dir, Settings::default()).unwrap();
    let pull = PullRequest {
        source: name.parse().unwrap(),
        credentials: None,
        uploads: None,
        force: false,
        timeout: None,
        holder_id: "bench".to_owned(),
    };
    runtime.block_on(images.acquire(&pull, |_| {})).unwrap();
}

fn podman(base_dir: &Path, name: &str) {
    let run = base_dir.join("run");
    let output = Command::new("podman")
        .args(["--root", base_dir.to_str().unwrap(), "--runroot", run.to_str().unwrap(), "--storage-driver", "overlay"])
        .args(["pull", "--quiet", "--tls-verify=false", name])
        .output()
        .expect("run podman (Debian package podman)");
    assert!(output.status.success(), "podman: {}", String::from_utf8_lossy(&output.stderr));
    // Unmount the overlay directory, which podman leaves mounted.
    let mount = base_dir.join("overlay");
    drop(Command::new("umount").arg(mount).output());
}

/// Generates files with a repeating vocabulary, like code or text, which gzip compresses to about a third.
fn layer(number: usize) -> Layer {
    let mut builder = tar::Builder::new(Vec::new());
    let mut seed = number as u64 + 1;
    let mut next_random = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        seed >> 33
    };
    let words: Vec<[u8; 6]> = (0..4_096).map(|_| std::array::from_fn(|_| next_random().to_le_bytes()[0])).collect();
    for file in 0..FILES {
        let mut content = Vec::with_capacity(FILE_BYTES + 6);
        while content.len() < FILE_BYTES {
            content.extend(words.get(usize::try_from(next_random()).unwrap() % words.len()).unwrap());
        }
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(&mut header, format!("usr/{number}/{}/{file}", file % 100), content.as_slice()).unwrap();
    }
    let archive = builder.into_inner().unwrap();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&archive).unwrap();
    Layer { packed: encoder.finish().unwrap(), archive, kind: "application/vnd.oci.image.layer.v1.tar+gzip" }
}
