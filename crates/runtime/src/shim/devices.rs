//! Sets up a container's devices: device nodes, device controller rules and hooks.
//!
//! A container in its own user namespace cannot create device nodes, and the nodes in the host's `/dev` belong to IDs that it does not map.
//! So the shim creates them as host root on a small private tmpfs, which disappears with the shim, and libcontainer bind-mounts them into
//! the container's `/dev`.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::mount::MsFlags;
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::{Gid, Pid, Uid, chown};
use oci_spec::OciSpecError;
use oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceCgroupBuilder, LinuxDeviceType, Mount, MountBuilder};

use super::hook_root;
use super::init::reset_signals;
use super::rootfs::BUNDLE;
use crate::devices::{DeviceNode, Hook, NodeType};
use crate::error::{Context, SystemError};
use crate::mount::mount_new;
use crate::process;
use crate::spec::TaskSpec;

/// Where the device nodes are created, in the shim's mount namespace only.
const NODES: &str = "/run/floe/shim/devices";
/// Total timeout for all of a task's hooks. The agent allows one minute for the entire start.
const HOOKS_TIMEOUT: Duration = Duration::from_secs(40);
/// How much of a failed hook's standard error is reported.
const MAX_STDERR_BYTES: usize = 2_048;

/// A device node created for the container.
pub(super) struct CreatedNode<'a> {
    pub(super) node: &'a DeviceNode,
    source: PathBuf,
    node_type: NodeType,
    numbers: (u32, u32),
}

/// Creates the task's device nodes.
pub(super) fn create_nodes(spec: &TaskSpec) -> Result<Vec<CreatedNode<'_>>, SystemError> {
    let wanted: Vec<&DeviceNode> = spec.devices.nodes.iter().filter(|n| !n.is_standard()).collect();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    DirBuilder::new().mode(0o755).create(NODES).context(|| format!("create {NODES}"))?;
    // Apart from /dev, this is the container's only file system that allows devices.
    mount_new("tmpfs", Path::new(NODES), MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, "mode=0755,size=64k")?;
    wanted.into_iter().enumerate().map(|(i, node)| create_node(node, Path::new(NODES).join(i.to_string()), spec.host_root_id())).collect()
}

pub(super) fn create_node(node: &DeviceNode, source: PathBuf, id_offset: u32) -> Result<CreatedNode<'_>, SystemError> {
    let (node_type, numbers) = look_up(node)?;
    let operation = || format!("make the device file {}", node.path.display());
    let flag = if node_type == NodeType::Block { SFlag::S_IFBLK } else { SFlag::S_IFCHR };
    let device = makedev(u64::from(numbers.0), u64::from(numbers.1));
    mknod(&source, flag, Mode::empty(), device).context(operation)?;
    let shifted = |id: Option<u32>| id.map(|id| id + id_offset);
    chown(&source, shifted(node.uid).map(Uid::from_raw), shifted(node.gid).map(Gid::from_raw)).context(operation)?;
    // Set separately, because mknod applies the umask.
    fs::set_permissions(&source, std::os::unix::fs::PermissionsExt::from_mode(node.permissions())).context(operation)?;
    Ok(CreatedNode { node, source, node_type, numbers })
}

/// The node's type and numbers, taken from the host's node where the spec omits them.
fn look_up(node: &DeviceNode) -> Result<(NodeType, (u32, u32)), SystemError> {
    if let (Some(node_type), Some(numbers)) = (node.node_type, node.numbers) {
        return Ok((node_type, numbers));
    }
    let operation = || format!("stat the device {} (is its driver loaded?)", node.host_path.display());
    let metadata = fs::metadata(&node.host_path).context(operation)?;
    let kind = metadata.file_type();
    let found = match (kind.is_block_device(), kind.is_char_device()) {
        (true, _) => NodeType::Block,
        (_, true) => NodeType::Character,
        _ => return Err(SystemError::new(operation(), io::Error::other("it is not a device"))),
    };
    if node.node_type.is_some_and(|wanted| wanted != found) {
        return Err(SystemError::new(operation(), io::Error::other("its device type does not match its specification")));
    }
    let numbers = node.numbers.unwrap_or_else(|| (libc::major(metadata.rdev()), libc::minor(metadata.rdev())));
    Ok((found, numbers))
}

impl CreatedNode<'_> {
    /// The bind mount that puts the node into the container's `/dev`.
    pub(super) fn mount(&self) -> Result<Mount, OciSpecError> {
        let options = ["bind", "nosuid", "noexec"].map(str::to_owned).to_vec();
        MountBuilder::default().destination(&self.node.path).typ("bind").source(&self.source).options(options).build()
    }

    /// The device controller rule that allows the node.
    pub(super) fn rule(&self) -> Result<LinuxDeviceCgroup, OciSpecError> {
        let access: String =
            [(self.node.read, 'r'), (self.node.write, 'w')].into_iter().filter(|(allowed, _)| *allowed).map(|(_, c)| c).collect();
        LinuxDeviceCgroupBuilder::default()
            .allow(true)
            .typ(if self.node_type == NodeType::Block { LinuxDeviceType::B } else { LinuxDeviceType::C })
            .major(i64::from(self.numbers.0))
            .minor(i64::from(self.numbers.1))
            .access(access)
            .build()
    }
}

/// Runs the device hooks in order. At this point the container's file system and the bundle's configuration exist, but the container has no
/// process yet.
pub(super) fn run_hooks(spec: &TaskSpec, nodes: &[CreatedNode<'_>]) -> Result<(), SystemError> {
    if spec.devices.hooks.is_empty() {
        return Ok(());
    }
    hook_root::prepare(spec, nodes)?;
    let deadline = Instant::now() + HOOKS_TIMEOUT;
    spec.devices.hooks.iter().try_for_each(|hook| run_hook(hook, &spec.id, deadline))?;
    hook_root::finish(spec)
}

fn run_hook(hook: &Hook, id: &str, deadline: Instant) -> Result<(), SystemError> {
    let operation = || format!("run the device's hook {}", hook.path.display());
    let requested = hook.timeout_s.map(Duration::from_secs).unwrap_or(HOOKS_TIMEOUT);
    let timeout = requested.min(deadline.saturating_duration_since(Instant::now()));
    // A file instead of a pipe: it needs no reader while the hook runs, and a lingering child of the hook cannot block the shim.
    let mut stderr = stderr_file().context(operation)?;
    let mut child = start(hook, &stderr).context(operation)?;
    let sent = send_state(&mut child, id);
    let status = wait(&mut child, timeout).and_then(|status| sent.map(|()| status)).context(operation)?;
    match status {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(SystemError::new(operation(), io::Error::other(format!("{status}{}", tail(&mut stderr))))),
        None => Err(SystemError::new(
            operation(),
            io::Error::other(format!("it took longer than {} s{}", timeout.as_secs(), tail(&mut stderr))),
        )),
    }
}

fn stderr_file() -> io::Result<File> {
    let fd: OwnedFd = nix::sys::memfd::memfd_create(c"hook", nix::sys::memfd::MFdFlags::MFD_CLOEXEC)?;
    Ok(fd.into())
}

fn start(hook: &Hook, stderr: &File) -> io::Result<Child> {
    let mut command = Command::new(&hook.path);
    if let Some((name, args)) = hook.args.split_first() {
        command.arg0(name).args(args);
    }
    command.env_clear().envs(hook.env.iter().filter_map(|v| v.split_once('=')));
    command.current_dir(BUNDLE).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(stderr.try_clone()?).process_group(0);
    // SAFETY: only resets the child's signal state, using calls that are safe between fork and exec.
    unsafe {
        command.pre_exec(|| {
            reset_signals();
            Ok(())
        });
    }
    command.spawn()
}

/// Writes the OCI container state to the hook's standard input.
fn send_state(child: &mut Child, id: &str) -> io::Result<()> {
    let state = serde_json::json!({
        "ociVersion": "1.0.2", "id": id, "status": "creating", "pid": std::process::id(), "bundle": BUNDLE, "annotations": {},
    });
    let Some(mut stdin) = child.stdin.take() else { return Ok(()) };
    match stdin.write_all(state.to_string().as_bytes()) {
        // The hook ignores its input or has exited; its exit status decides.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Returns the hook's exit status, or `None` if it timed out and was killed.
fn wait(child: &mut Child, timeout: Duration) -> io::Result<Option<std::process::ExitStatus>> {
    let pid = i32::try_from(child.id()).map_err(io::Error::other)?;
    let exited = match process::pidfd_open(pid)? {
        Some(pidfd) => process::wait_for_exit(pidfd.as_fd(), timeout).map_err(io::Error::other)?,
        None => true,
    };
    if !exited {
        // The hook leads its own process group, so this also kills its children.
        killpg(Pid::from_raw(pid), Signal::SIGKILL)?;
        child.wait()?;
        return Ok(None);
    }
    child.wait().map(Some)
}

/// The end of the hook's standard error, prefixed with a colon; empty if there is none.
fn tail(stderr: &mut File) -> String {
    let mut text = Vec::new();
    let read = stderr.rewind().and_then(|()| stderr.read_to_end(&mut text));
    let start = text.len().saturating_sub(MAX_STDERR_BYTES);
    let text = String::from_utf8_lossy(text.get(start..).unwrap_or_default()).trim().to_owned();
    if read.is_err() || text.is_empty() { String::new() } else { format!(": {text}") }
}
