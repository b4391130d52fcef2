//! Measures container overhead: create, start, wait and delete of `/bin/true` through the shim, compared with crun and runc on the
//! configuration that the shim generates. Run as root:
//!
//! `cargo build --release -p floe-runtime --example ctr && target/release/examples/ctr bench 50`
//!
//! Like the agent binary, the example is its own shim executable.
#![allow(clippy::print_stdout)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use floe_runtime::{Attached, Driver, LogSpec, TaskDirs, TaskSpec, Zygote, destroy, reattach, spawn};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args.as_slice() {
        ["shim", dir] => return floe_runtime::shim::main(Path::new(dir)),
        ["bench"] => bench(50, ""),
        ["bench", runs] => runs.parse().context("the number of runs").and_then(|runs| bench(runs, "")),
        ["bench", runs, only] => runs.parse().context("the number of runs").and_then(|runs| bench(runs, only)),
        ["start", root, command, args @ ..] => start(Path::new(root), command, args),
        _ => Err(anyhow::anyhow!("usage: ctr bench [RUNS [ONLY]] | ctr start DIR COMMAND [ARG...]")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("ctr: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn bench(runs: usize, only: &str) -> Result<()> {
    hide_hybrid_cgroups()?;
    let root = tempfile::Builder::new().prefix("ctr").tempdir_in("/run")?;
    // With crun and runc, the container's root is unprivileged on the host and must be able to enter.
    fs::set_permissions(root.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    for dir in ["alloc/logs", "t/local", "t/secrets", "t/tmp", "bundle/rootfs"] {
        fs::create_dir_all(root.path().join(dir))?;
    }
    write_bundle(root.path())?;
    // One zygote for all tasks, as in the agent.
    let zygote = Zygote::new("/proc/self/exe", root.path());
    let runtimes = ["floe exec", "floe raw_exec", "crun run", "runc run"].into_iter().filter(|name| name.contains(only));
    let mut times: Vec<(&str, Vec<Duration>)> = runtimes.map(|name| (name, Vec::new())).collect();
    for run in 0..=runs {
        for (name, samples) in &mut times {
            // Pause so that each runtime starts on an idle host: a move between cgroups synchronizes all CPUs, unless it closely follows
            // another move.
            std::thread::sleep(PAUSE);
            let start = Instant::now();
            match *name {
                "floe exec" => run_floe(root.path(), Driver::Exec, &zygote)?,
                "floe raw_exec" => run_floe(root.path(), Driver::RawExec, &zygote)?,
                other => run_other(other.split(' ').next().unwrap_or(other), root.path(), run)?,
            }
            // The first round only warms the caches.
            if run > 0 {
                samples.push(start.elapsed());
            }
        }
    }
    print_table(&mut times);
    Ok(())
}

/// Acts as an agent: starts a task and then idles until it is stopped or killed. The task keeps running.
fn start(root: &Path, command: &str, args: &[&str]) -> Result<()> {
    for dir in ["alloc/logs", "t/local", "t/secrets", "t/tmp"] {
        fs::create_dir_all(root.join(dir))?;
    }
    let handle = spawn(&spec(root, Driver::Exec, command, args), &root.join("shim"), &Zygote::new("/proc/self/exe", root))?;
    println!("{}", serde_json::to_string(&handle)?);
    loop {
        std::thread::park();
    }
}

/// crun rejects a hybrid host whose v2 hierarchy has a controller, so this unmounts that hierarchy in a private mount namespace. All
/// runtimes run in that namespace.
fn hide_hybrid_cgroups() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace (run as root)")?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    let unified = "/sys/fs/cgroup/unified";
    if Path::new(unified).exists() {
        umount2(unified, MntFlags::MNT_DETACH).with_context(|| format!("unmount {unified}"))?;
    }
    Ok(())
}

fn spec(root: &Path, driver: Driver, command: &str, args: &[&str]) -> TaskSpec {
    let dirs =
        TaskDirs { alloc: root.join("alloc"), local: root.join("t/local"), secrets: root.join("t/secrets"), tmp: root.join("t/tmp") };
    let mut spec = TaskSpec::new("bench", driver, command, dirs, LogSpec::new(root.join("alloc/logs"), "t"));
    spec.args = args.iter().map(|arg| (*arg).to_owned()).collect();
    spec.cgroup_parent = "floebench.slice".to_owned();
    spec
}

fn run_floe(root: &Path, driver: Driver, zygote: &Zygote) -> Result<()> {
    let dir = root.join("shim");
    let handle = spawn(&spec(root, driver, "/bin/true", &[]), &dir, zygote)?;
    if let Attached::Running(process) = reattach(&handle)? {
        ensure!(process.wait(TIMEOUT)?, "the task did not end");
    }
    match reattach(&handle)? {
        Attached::Exited(status) if status.is_success() => Ok(destroy(&dir)?),
        other => bail!("unexpected end: {other:?}"),
    }
}

/// Writes an OCI bundle from the configuration that the shim generates, with a file system equivalent to the one that the shim builds.
fn write_bundle(root: &Path) -> Result<()> {
    let dir = root.join("shim");
    let handle = spawn(&spec(root, Driver::Exec, "/bin/sleep", &["1000"]), &dir, &Zygote::new("/proc/self/exe", root))?;
    // The file is in the shim's mount namespace.
    let config = format!("/proc/{}/root/run/floe/shim/bundle/config.json", handle.shim.pid);
    let mut config: Value = serde_json::from_slice(&fs::read(&config).with_context(|| format!("read {config}"))?)?;
    destroy(&dir)?;
    let rootfs = root.join("bundle/rootfs");
    let mut mounts = config.pointer("/mounts").and_then(Value::as_array).cloned().context("no mounts in the configuration")?;
    mounts.push(json!({"destination": "/sys", "type": "none", "source": "/sys", "options": ["rbind", "ro", "nosuid", "nodev", "noexec"]}));
    for path in ["/usr", "/bin", "/sbin", "/lib", "/lib64"] {
        if Path::new(path).exists() {
            let source = fs::canonicalize(path)?;
            mounts.push(json!({"destination": path, "type": "none", "source": source, "options": ["rbind", "ro", "nosuid", "nodev"]}));
        }
    }
    for dir in ["proc", "sys", "dev", "usr", "bin", "sbin", "lib", "lib64"] {
        fs::create_dir_all(rootfs.join(dir))?;
    }
    let set = |config: &mut Value, pointer: &str, value: Value| match config.pointer_mut(pointer) {
        Some(place) => {
            *place = value;
            Ok(())
        }
        None => bail!("no {pointer} in the configuration"),
    };
    set(&mut config, "/mounts", Value::Array(mounts))?;
    set(&mut config, "/root/path", json!(rootfs))?;
    set(&mut config, "/process/args", json!(["/bin/true"]))?;
    set(&mut config, "/linux/cgroupsPath", json!("/floebench.slice/other"))?;
    set(&mut config, "/linux/resources", json!({"memory": {"limit": 314_572_800}, "cpu": {"shares": 100}, "pids": {"limit": 4096}}))?;
    Ok(fs::write(root.join("bundle/config.json"), serde_json::to_vec(&config)?)?)
}

fn run_other(runtime: &str, root: &Path, run: usize) -> Result<()> {
    let state: PathBuf = root.join("state");
    let mut command = Command::new(runtime);
    if runtime == "crun" {
        command.arg("--cgroup-manager=cgroupfs");
    }
    let output = command
        .arg("--root")
        .arg(state)
        .args(["run", "--bundle"])
        .arg(root.join("bundle"))
        .arg(format!("bench-{run}"))
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("run {runtime} (install it to compare)"))?;
    ensure!(output.status.success(), "{runtime}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn print_table(times: &mut [(&str, Vec<Duration>)]) {
    let milliseconds = |duration: Duration| duration.as_secs_f64() * 1e3;
    let mut base = None;
    println!("{:<14} {:>5} {:>9} {:>9} {:>9} {:>12}", "", "runs", "p50 ms", "mean ms", "p95 ms", "p50 ratio");
    for (name, samples) in times {
        samples.sort();
        let percentile = |percent: usize| samples.get(samples.len() * percent / 100).copied().map_or(0.0, milliseconds);
        let mean = samples.iter().copied().map(milliseconds).sum::<f64>() / f64::from(u32::try_from(samples.len()).unwrap_or(1).max(1));
        let p50 = percentile(50);
        let ratio = p50 / *base.get_or_insert(p50);
        println!("{name:<14} {:>5} {p50:>9.2} {mean:>9.2} {:>9.2} {ratio:>12.2}", samples.len(), percentile(95));
    }
}
