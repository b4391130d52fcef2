//! The `qemu` driver: runs a virtual machine with the host's QEMU, in a container like that of `exec`.
//!
//! QEMU can therefore open only what the task sees, its own directories and volumes, so paths need no validation.

use super::{
    config_string, config_strings,
    executable::{self, Executable},
};
use floe_model::{StringMap, Value, validate::port_number};
use floe_runtime::{DeviceNode, TaskSpec};
use floe_tasks::env::TaskEnv;
use nix::{
    fcntl::{OFlag, open, openat},
    sys::stat::Mode,
};
use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    net::Shutdown,
    os::fd::AsRawFd,
    path::Path,
    time::Duration,
};

/// The driver's name in jobs.
pub(crate) const NAME: &str = "qemu";
/// The argument that prints the version.
pub(super) const VERSION_ARG: &str = "--version";
/// The name prefix of QEMU's emulators; the target architecture follows.
const PREFIX: &str = "qemu-system-";
/// The emulator used if the job names none.
const DEFAULT_EMULATOR: &str = "qemu-system-x86_64";
/// QEMU's memory allowance on top of the guest's memory, in bytes.
const MEMORY_OVERHEAD_BYTES: u64 = 256 << 20;
/// The part of that allowance for `tcg`'s translation cache, in MiB. The default of up to 1,024 would get QEMU killed.
const TCG_CACHE_MB: u64 = 128;
/// The QEMU monitor socket, in the task's /tmp.
const MONITOR_SOCKET: &str = "qemu-monitor.sock";
/// How long QEMU may take to accept a monitor command.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum monitor response size that is read.
const MAX_RESPONSE_BYTES: u64 = 64 << 10;

/// Locates one of the host's QEMU emulators. They all have the same version.
///
/// # Errors
/// Why tasks cannot use QEMU, and how to fix that.
pub(super) fn find() -> Result<Executable, String> {
    let emulator = Executable::find(DEFAULT_EMULATOR).or_else(|| Executable::find(Executable::list(PREFIX).first()?));
    let missing = || format!("there is no {DEFAULT_EMULATOR} on this node: install qemu, or put it into the agent's PATH");
    executable::require_visible(emulator.ok_or_else(missing)?, NAME)
}

/// Parses `QEMU emulator version 7.2.15 (Debian ...)`, and lists the installed emulators.
pub(super) fn attributes(output: &str) -> Option<StringMap> {
    let version = output.split(" version ").nth(1)?.split([' ', '\n', '(']).next().filter(|version| !version.is_empty())?;
    let emulators = Executable::list(PREFIX).join(",");
    Some([("version".to_owned(), version.to_owned()), ("emulators".to_owned(), emulators)].into())
}

/// Sets up the task to run the virtual machine that its `config` describes.
///
/// # Errors
/// If the node lacks the emulator, or a port is not one of the group's.
pub(crate) fn configure(spec: &mut TaskSpec, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    let emulator = config_string(config, "emulator", env).unwrap_or_else(|| DEFAULT_EMULATOR.to_owned());
    let executable = Executable::find(&emulator).ok_or_else(|| format!("there is no {emulator} on this node"))?;
    spec.command = executable::require_visible(executable, NAME)?.host.to_string_lossy().into_owned();
    spec.args = arguments(config, env, spec.resources.memory_bytes >> 20)?;
    if accelerator(config, env) == "kvm" {
        let kvm = || "/dev/kvm".into();
        let (node_type, numbers, mode, uid, gid) = (None, None, None, None, None);
        spec.devices.nodes.push(DeviceNode { path: kvm(), host_path: kvm(), node_type, numbers, mode, uid, gid, read: true, write: true });
    }
    // Raise the memory limit by QEMU's overhead. The guest gets all the memory that the job reserves, so QEMU would otherwise be killed
    // when the guest uses it.
    let limit = spec.resources.memory_bytes.saturating_add(MEMORY_OVERHEAD_BYTES);
    spec.resources.memory_max_bytes = Some(spec.resources.memory_max_bytes.unwrap_or(0).max(limit));
    Ok(())
}

fn accelerator(config: &BTreeMap<String, Value>, env: &TaskEnv) -> String {
    config_string(config, "accelerator", env).unwrap_or_else(|| "tcg".to_owned())
}

fn arguments(config: &BTreeMap<String, Value>, env: &TaskEnv, memory_mb: u64) -> Result<Vec<String>, String> {
    let image = config_string(config, "image_path", env).ok_or("config: image_path is missing")?;
    let accelerator = accelerator(config, env);
    let kind = config_string(config, "machine_type", env).unwrap_or_else(|| "pc".to_owned());
    let interface = config_string(config, "drive_interface", env).unwrap_or_else(|| "ide".to_owned());
    let name = env.vars().get("NOMAD_TASK_NAME").cloned().unwrap_or_default();
    let tcg_cache = if accelerator == "tcg" { format!(",tb-size={TCG_CACHE_MB}") } else { String::new() };
    let mut args: Vec<String> = vec![
        "-machine".to_owned(),
        format!("type={}", escape(&kind)),
        "-accel".to_owned(),
        format!("{}{tcg_cache}", escape(&accelerator)),
        "-name".to_owned(),
        escape(&name),
        "-m".to_owned(),
        format!("{memory_mb}M"),
        "-drive".to_owned(),
        format!("file={},if={}", escape(&image), escape(&interface)),
        "-nographic".to_owned(),
    ];
    if accelerator == "kvm" {
        args.extend(["-cpu", "host"].map(str::to_owned));
    }
    if has_graceful_shutdown(config) {
        args.extend(["-monitor".to_owned(), format!("unix:/tmp/{MONITOR_SOCKET},server=on,wait=off")]);
    }
    if config.get("guest_agent") == Some(&Value::Bool(true)) {
        args.extend(["-chardev", "socket,path=/tmp/qa.sock,server=on,wait=off,id=agent", "-device", "virtio-serial"].map(str::to_owned));
        args.extend(["-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"].map(str::to_owned));
    }
    let forwards = port_forwards(config, env)?;
    if !forwards.is_empty() {
        args.extend([
            "-netdev".to_owned(),
            format!("user,id=user.0{forwards}"),
            "-device".to_owned(),
            "virtio-net,netdev=user.0".to_owned(),
        ]);
    }
    args.extend(config_strings(config, "args", env));
    Ok(args)
}

/// Escapes a value for QEMU's comma-separated option lists.
fn escape(text: &str) -> String {
    text.replace(',', ",,")
}

/// The `hostfwd` options that map the group's ports to guest ports.
fn port_forwards(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<String, String> {
    let blocks = config.get("port_map").map_or_else(Vec::new, |v| v.as_array().cloned().unwrap_or_else(|| vec![v.clone()]));
    let mut options = String::new();
    for (label, port) in blocks.iter().filter_map(Value::as_object).flatten() {
        let guest = port_number(port).ok_or_else(|| format!("config: port_map: {label} must be a port number"))?;
        let host_port = env.port(label).ok_or_else(|| format!("config: port_map: the group's network has no port {label:?}"))?;
        for protocol in ["udp", "tcp"] {
            options.push_str(&format!(",hostfwd={protocol}::{host_port}-:{guest}"));
        }
    }
    Ok(options)
}

/// Whether the guest is asked to shut down before QEMU is signalled.
pub(crate) fn has_graceful_shutdown(config: &BTreeMap<String, Value>) -> bool {
    config.get("graceful_shutdown") == Some(&Value::Bool(true))
}

/// Presses the guest's power button. `tmp` is the task's tmp directory on the host. Blocks for up to about [`MONITOR_TIMEOUT`].
///
/// # Errors
/// If QEMU does not accept the command, for example because it has exited.
pub(crate) fn power_down(tmp: &Path) -> io::Result<()> {
    let dir = open(tmp, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?;
    // Do not follow symlinks: the task controls this directory, and a symlink could point to any socket on the host.
    let socket = openat(&dir, MONITOR_SOCKET, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?;
    let path = format!("/proc/self/fd/{}", socket.as_raw_fd());
    let mut monitor = floe_runtime::connect(Path::new(&path), MONITOR_TIMEOUT)?;
    monitor.write_all(b"system_powerdown\n")?;
    // Wait for QEMU to respond and close the connection, because it discards unread commands when the client disconnects.
    monitor.shutdown(Shutdown::Write)?;
    monitor.set_read_timeout(Some(MONITOR_TIMEOUT))?;
    io::copy(&mut monitor.take(MAX_RESPONSE_BYTES), &mut io::sink()).map(drop)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn args_for(config: Value) -> Result<Vec<String>, String> {
        arguments(&serde_json::from_value(config).unwrap(), &TaskEnv::default(), 512)
    }

    #[test]
    fn defaults_apply_unless_the_job_overrides_them() {
        let plain = args_for(json!({ "image_path": "local/a.img" })).unwrap().join(" ");
        assert_eq!(plain, "-machine type=pc -accel tcg,tb-size=128 -name  -m 512M -drive file=local/a.img,if=ide -nographic");
        let config = json!({ "image_path": "/data/a,b", "accelerator": "kvm", "machine_type": "q35", "drive_interface": "virtio",
                             "graceful_shutdown": true, "args": ["-smp", "2"] });
        let other = args_for(config).unwrap().join(" ");
        assert_eq!(
            other,
            "-machine type=q35 -accel kvm -name  -m 512M -drive file=/data/a,,b,if=virtio -nographic -cpu host \
             -monitor unix:/tmp/qemu-monitor.sock,server=on,wait=off -smp 2"
        );
    }

    #[test]
    fn port_map_requires_a_group_port() {
        let error = args_for(json!({ "image_path": "x", "port_map": [{ "ssh": 22 }] })).unwrap_err();
        assert_eq!(error, "config: port_map: the group's network has no port \"ssh\"");
    }

    #[test]
    fn version_is_parsed() {
        let found = attributes("QEMU emulator version 7.2.15 (Debian 1:7.2+dfsg)\nCopyright (c) 2003-2022\n").unwrap();
        assert_eq!(found.get("version").unwrap(), "7.2.15");
        assert_eq!(attributes("no"), None);
    }

    #[test]
    fn power_down_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let listener = std::os::unix::net::UnixListener::bind(root.join("other")).unwrap();
        std::os::unix::fs::symlink(root.join("other"), root.join(MONITOR_SOCKET)).unwrap();
        assert!(power_down(&root).is_err());
        std::fs::remove_file(root.join(MONITOR_SOCKET)).unwrap();
        assert!(power_down(&root).is_err(), "there is no monitor socket");
        std::fs::rename(root.join("other"), root.join(MONITOR_SOCKET)).unwrap();
        // Behaves like QEMU: sends a greeting, and accepts the command only if the client is still connected.
        let qemu = std::thread::spawn(move || {
            let (mut monitor, _) = listener.accept().unwrap();
            let mut command = String::new();
            monitor.read_to_string(&mut command).unwrap();
            monitor.write_all(b"QEMU monitor\r\n").map(|()| command)
        });
        power_down(&root).unwrap();
        assert_eq!(qemu.join().unwrap().unwrap(), "system_powerdown\n");
    }
}
