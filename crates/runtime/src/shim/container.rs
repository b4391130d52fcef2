//! The `exec` and `image` drivers: translates a task into an OCI configuration and runs it with libcontainer.

use std::collections::HashMap;
use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, fchown};
use std::path::{Path, PathBuf};

use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::sys::resource::Resource;
use oci_spec::OciSpecError;
use oci_spec::runtime::{
    Capabilities, Linux, LinuxBuilder, LinuxCapabilities, LinuxCapabilitiesBuilder, LinuxDeviceCgroupBuilder, LinuxNamespace,
    LinuxNamespaceBuilder, LinuxNamespaceType, LinuxResourcesBuilder, Mount, MountBuilder, PosixRlimitBuilder, PosixRlimitType, Process,
    ProcessBuilder, RootBuilder, Spec, SpecBuilder, UserBuilder,
};

use super::broker::{Broker, BrokerPlan};
use super::devices::{self, CreatedNode};
use super::enter::privileges::Privileges;
use super::init::{InitExecutor, Plan};
use super::link::{ExecOutcome, Link};
use super::rootfs::{self, BUNDLE, Rootfs, STATE};
use super::{RunningTask, StartError, privileged};
use crate::cgroup::Cgroup;
use crate::command;
use crate::error::Context;
use crate::ids::{IdMap, MAX_ID};
use crate::mount::fd_path;
use crate::namespaces::HostNamespaces;
use crate::process::ProcessId;
use crate::seccomp::Filter;
use crate::spec::{DEFAULT_SHM_BYTES, SHM_DIR, TaskSpec};
use crate::user::Identity;

/// Kernel interfaces that expose or modify the host.
const MASKED_PATHS: &[&str] = &[
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/fs/bpf",
    "/sys/fs/selinux",
    "/sys/kernel/debug",
    "/sys/kernel/security",
    "/sys/kernel/tracing",
];
/// Kernel interfaces that a task may only read.
const READ_ONLY_PATHS: &[&str] = &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Directories that are mounted only when the container is created.
pub(super) const MOUNTED_INSIDE: &[&str] = &["/dev", "/proc"];

/// Creates the container and starts the program in it.
pub(super) fn start(
    spec: &TaskSpec,
    dir: &Path,
    cgroup: &Cgroup,
    output: &mut super::output::Output,
    [stdout, stderr]: [OwnedFd; 2],
) -> Result<RunningTask, StartError> {
    cgroup.set_limits(&spec.resources)?;
    let shared_mounts = super::shared_mounts::clone_sources(spec)?;
    let Rootfs { root, identity, user_namespace, overlays } = rootfs::build(spec, cgroup)?;
    let mut spec = with_image_env(spec, &identity);
    privileged::expand_dirs(&mut spec.devices.nodes)?;
    if spec.is_privileged() {
        privileged::add_devices(&mut spec.devices.nodes)?;
    }
    let spec = &spec;
    prepare_ulimits(spec)?;
    let program = if spec.options.idle { PathBuf::new() } else { command::prepare(spec, |path| rootfs::probe(&root, path))? };
    // Check in advance, because libcontainer gives no details about failures inside the container.
    if let Some(dir) = spec.work_dir.as_ref().filter(|dir| !MOUNTED_INSIDE.iter().any(|mount| dir.starts_with(mount))) {
        command::check_work_dir(dir, |path| rootfs::probe(&root, path))?;
    }
    drop(root);

    let link = Link::new()?;
    let nodes = devices::create_nodes(spec)?;
    oci_config(spec, &identity, cgroup, &nodes, &user_namespace)?.save(Path::new(BUNDLE).join("config.json"))?;
    devices::run_hooks(spec, &nodes)?;
    overlays.make_read_only()?;
    let mut builder = ContainerBuilder::new(spec.id.clone(), SyscallType::Linux);
    if spec.options.open_stdin {
        builder = builder.with_stdin(hand_over(output.open_stdin()?, spec, &identity)?);
    }
    let plan = plan(spec, &program, &link)?;
    let listener_fd = plan.broker.as_ref().map(|broker| broker.listener_fd);
    // Init is a fork of the shim, and inherits this. Otherwise a task with the host's root could open floe's binary and init's descriptors
    // through /proc/1. libcontainer does it only for a container that joins a namespace.
    nix::sys::prctl::set_dumpable(false).context(|| "protect init from the task")?;
    // Init opens the terminal itself, so libcontainer has none to return.
    let (mut container, _) = builder
        .with_root_path(STATE)?
        .with_stdout(hand_over(stdout, spec, &identity)?)
        .with_stderr(hand_over(stderr, spec, &identity)?)
        .with_executor(InitExecutor::new(plan))
        .as_init(BUNDLE)
        .with_systemd(false)
        .with_detach(true)
        .build()?;
    container.start()?;
    let init = container.pid().ok_or(StartError::NoInit)?.as_raw();

    let link = link.connected();
    if spec.options.terminal {
        output.read_terminal(link.terminal()?);
    }
    let pid = link.program_pid()?;
    cgroup.move_into_unified()?;
    super::shared_mounts::attach(shared_mounts, pid)?;
    let task = ProcessId::of(pid)?;
    let broker =
        listener_fd.map_or(Ok(None), |listener_fd| Broker::take(pid, listener_fd)).context(|| "receive the task's seccomp listener")?;
    if let (None, Some(port)) = (&broker, spec.options.moved_ports.keys().next()) {
        return Err(StartError::CannotMovePort(*port));
    }
    if spec.options.exec_as_started {
        Privileges::save(pid, dir).context(|| "record the task's privileges")?;
    }
    match link.start_program()? {
        ExecOutcome::Running => Ok(RunningTask { task, child: init, link: Some(link), broker, exit_pipe: None }),
        ExecOutcome::Failed(errno) => Err(StartError::Exec(command::explain_exec_failure(&spec.command, &program, errno))),
    }
}

/// Gives a pipe to the task's user, because entrypoints change the owner or mode of `/dev/stdout`. The host's `/dev/null` stays as it is.
fn hand_over(stream: OwnedFd, spec: &TaskSpec, identity: &Identity) -> Result<OwnedFd, StartError> {
    let stream = std::fs::File::from(stream);
    if stream.metadata().context(|| "inspect a standard stream")?.file_type().is_fifo() {
        let [uid, gid] = [identity.uid, identity.gid].map(|id| Some(IdMap(spec.host_root_id()).to_host(id)));
        fchown(&stream, uid, gid).context(|| "give a standard stream to the task's user")?;
    }
    Ok(stream.into())
}

/// Adds `HOSTNAME` and `HOME`, which programs in images expect, to an image task's environment. This happens here because the home
/// directory comes from the image.
fn with_image_env(spec: &TaskSpec, identity: &Identity) -> TaskSpec {
    let mut spec = spec.clone();
    if spec.image.is_some() {
        let hostname = spec.container_hostname();
        spec.env.entry("HOSTNAME".to_owned()).or_insert(hostname);
        spec.env.entry("HOME".to_owned()).or_insert_with(|| identity.home.clone());
    }
    spec
}

/// Raises the shim's hard limits where needed, and rejects ulimits that cannot be set, because libcontainer would report only a generic
/// failure.
fn prepare_ulimits(spec: &TaskSpec) -> Result<(), StartError> {
    for limit in &spec.ulimits {
        let resource = ulimit(&limit.name).ok_or_else(|| StartError::UnknownUlimit(limit.name.clone()))?;
        let number = rlimit_number(resource);
        let (_, max) = number.map(nix::sys::resource::getrlimit).transpose().context(|| "read the node's limits")?.unwrap_or((0, u64::MAX));
        // Only these limits may be raised, because the task's cgroup already caps the resources they cover. The container inherits them and
        // could not raise them itself.
        let may_raise = |number: &Resource| matches!(number, Resource::RLIMIT_NOFILE | Resource::RLIMIT_MEMLOCK | Resource::RLIMIT_NPROC);
        let raise = |number| nix::sys::resource::setrlimit(number, limit.hard, limit.hard).is_ok();
        if limit.hard > max && !number.filter(may_raise).is_some_and(raise) {
            return Err(StartError::UlimitAboveNode { name: limit.name.clone(), hard: limit.hard, max });
        }
    }
    Ok(())
}

fn ulimit(name: &str) -> Option<PosixRlimitType> {
    serde_json::from_value(serde_json::Value::String(format!("RLIMIT_{}", name.to_ascii_uppercase()))).ok()
}

fn rlimit_number(kind: PosixRlimitType) -> Option<Resource> {
    Some(match kind {
        PosixRlimitType::RlimitNofile => Resource::RLIMIT_NOFILE,
        PosixRlimitType::RlimitNproc => Resource::RLIMIT_NPROC,
        PosixRlimitType::RlimitMemlock => Resource::RLIMIT_MEMLOCK,
        PosixRlimitType::RlimitCore => Resource::RLIMIT_CORE,
        PosixRlimitType::RlimitStack => Resource::RLIMIT_STACK,
        PosixRlimitType::RlimitFsize => Resource::RLIMIT_FSIZE,
        PosixRlimitType::RlimitRtprio => Resource::RLIMIT_RTPRIO,
        PosixRlimitType::RlimitNice => Resource::RLIMIT_NICE,
        PosixRlimitType::RlimitSigpending => Resource::RLIMIT_SIGPENDING,
        PosixRlimitType::RlimitMsgqueue => Resource::RLIMIT_MSGQUEUE,
        _ => return None,
    })
}

fn plan(spec: &TaskSpec, program: &Path, link: &Link) -> Result<Plan, StartError> {
    let (link, failure) = link.init_ends();
    Ok(Plan {
        path: CString::new(program.as_os_str().as_bytes()).map_err(|_| StartError::Nul)?,
        argv: super::argv(spec)?,
        envp: super::envp(spec)?,
        link,
        failure,
        broker: BrokerPlan::of(spec, (link, failure)),
        drops_sys_admin: borrows_sys_admin(spec),
        filter: Filter::of(spec),
        terminal: spec.options.terminal,
        idle: spec.options.idle,
        is_init: spec.image.as_ref().is_some_and(|image| image.is_init),
    })
}

fn oci_config(
    spec: &TaskSpec,
    identity: &Identity,
    cgroup: &Cgroup,
    nodes: &[CreatedNode<'_>],
    user_namespace: &OwnedFd,
) -> Result<Spec, StartError> {
    let read_only = spec.image.as_ref().map_or(spec.options.writable_root.is_none(), |image| image.read_only);
    let root = RootBuilder::default().path(rootfs::path()).readonly(read_only).build()?;
    let mut oci_config = SpecBuilder::default()
        .version("1.0.2")
        .root(root)
        .mounts(mounts(spec, nodes)?)
        .process(process(spec, identity)?)
        .linux(linux(spec, cgroup, nodes, user_namespace)?)
        .build()?;
    oci_config.set_hostname((!spec.host_namespaces.uts).then(|| spec.container_hostname()));
    Ok(oci_config)
}

fn process(spec: &TaskSpec, identity: &Identity) -> Result<Process, StartError> {
    let all = identity.groups.iter().chain(&spec.devices.groups);
    let groups: Vec<u32> = all.copied().filter(|group| *group <= MAX_ID).collect();
    let user = UserBuilder::default().uid(identity.uid).gid(identity.gid).additional_gids(groups).build()?;
    let limits = spec.ulimits.iter().filter_map(|limit| Some((ulimit(&limit.name)?, limit)));
    let limits = limits.map(|(kind, limit)| PosixRlimitBuilder::default().typ(kind).soft(limit.soft).hard(limit.hard).build());
    Ok(ProcessBuilder::default()
        .rlimits(limits.collect::<Result<Vec<_>, _>>()?)
        .terminal(false)
        .user(user)
        .args(vec![spec.command.clone()])
        .env(Vec::<String>::new())
        .cwd(spec.work_dir.clone().unwrap_or_else(|| PathBuf::from("/")))
        .capabilities(capabilities(spec, identity)?)
        .no_new_privileges(spec.no_new_privs)
        .build()?)
}

/// Whether init gets `CAP_SYS_ADMIN` in the container's user namespace until it has loaded the filters, which needs that or `no_new_privs`.
fn borrows_sys_admin(spec: &TaskSpec) -> bool {
    !spec.no_new_privs && spec.has_user_namespace()
}

fn capabilities(spec: &TaskSpec, identity: &Identity) -> Result<LinuxCapabilities, StartError> {
    let names = if spec.is_privileged() { &privileged::capabilities()? } else { &spec.capabilities };
    let set: Capabilities = names.iter().map(|name| parse_capability(name)).collect::<Result<_, _>>()?;
    if spec.image.is_some() {
        // Root gets the capabilities and other users get none, as programs in images expect.
        let mut granted = if identity.uid == 0 { set.clone() } else { Capabilities::default() };
        granted.extend(borrows_sys_admin(spec).then_some(oci_spec::runtime::Capability::SysAdmin));
        return Ok(LinuxCapabilitiesBuilder::default()
            .bounding(set)
            .effective(granted.clone())
            .permitted(granted)
            .inheritable(Capabilities::default())
            .ambient(Capabilities::default())
            .build()?);
    }
    // Set the ambient capabilities too, because a non-root task would lose the other sets on exec.
    Ok(LinuxCapabilitiesBuilder::default()
        .bounding(set.clone())
        .effective(set.clone())
        .inheritable(set.clone())
        .permitted(set.clone())
        .ambient(set)
        .build()?)
}

fn parse_capability(name: &str) -> Result<oci_spec::runtime::Capability, StartError> {
    let upper = name.to_ascii_uppercase();
    let full = if upper.starts_with("CAP_") { upper } else { format!("CAP_{upper}") };
    serde_json::from_value(serde_json::Value::String(full)).map_err(|_| StartError::UnknownCapability(name.to_owned()))
}

fn linux(spec: &TaskSpec, cgroup: &Cgroup, nodes: &[CreatedNode<'_>], user_namespace: &OwnedFd) -> Result<Linux, StartError> {
    // Deny all devices except the task's own, unless it is privileged. The user namespace and nodev mounts already prevent creating or
    // opening others; on cgroup v1 the device controller enforces that as well.
    let mut rules = vec![LinuxDeviceCgroupBuilder::default().allow(spec.is_privileged()).access("rwm").build()?];
    for device in nodes.iter().filter(|device| device.node.read || device.node.write) {
        rules.push(device.rule()?);
    }
    let mut builder = LinuxBuilder::default();
    if let Some(image) = &spec.image {
        let sysctls = image.sysctls.iter().filter(|(name, _)| !name.starts_with("net."));
        builder = builder.sysctl(sysctls.map(|(name, value)| (name.clone(), value.clone())).collect::<HashMap<_, _>>());
    }
    // Always set both lists, even if empty, because the library applies its own defaults otherwise.
    let restricted = |paths: &[&str]| {
        paths.iter().filter(|_| !spec.is_privileged() && !spec.options.unmasked).map(|path| (*path).to_owned()).collect::<Vec<String>>()
    };
    builder = builder.masked_paths(restricted(MASKED_PATHS)).readonly_paths(restricted(READ_ONLY_PATHS));
    Ok(builder
        .namespaces(namespaces(spec, user_namespace)?)
        .cgroups_path(Path::new("/").join(cgroup.path()))
        .resources(LinuxResourcesBuilder::default().devices(rules).build()?)
        .build()?)
}

/// The container's own namespaces: all except the network namespace, which the shim has already joined, and those shared with the host.
fn namespaces(spec: &TaskSpec, user_namespace: &OwnedFd) -> Result<Vec<LinuxNamespace>, OciSpecError> {
    use LinuxNamespaceType::{Cgroup, Ipc, Mount, Pid, User, Uts};
    let HostNamespaces { user: _, pid, ipc, uts } = spec.host_namespaces;
    let kinds =
        [(Mount, true), (Pid, !pid), (Ipc, !ipc), (Uts, !uts), (Cgroup, !spec.options.host_cgroups), (User, spec.has_user_namespace())];
    kinds
        .into_iter()
        .filter(|(_, is_private)| *is_private)
        .map(|(kind, _)| kind)
        .map(|kind| match kind {
            // Join the user namespace that the shim created: to create one with a multi-line ID map, libcontainer would need the newuidmap
            // program.
            User => LinuxNamespaceBuilder::default().typ(kind).path(fd_path(user_namespace)).build(),
            _ => LinuxNamespaceBuilder::default().typ(kind).build(),
        })
        .collect()
}

/// The file systems that must be mounted from inside the container's namespaces, and the devices in them. Everything else is already
/// mounted.
fn mounts(spec: &TaskSpec, nodes: &[CreatedNode<'_>]) -> Result<Vec<Mount>, OciSpecError> {
    let shm = format!("size={}", spec.image.as_ref().map_or(DEFAULT_SHM_BYTES, |image| image.shm_bytes));
    let default_options = ["nosuid", "nodev", "noexec"];
    let host_bind = ("bind", &["rbind", "nosuid", "nodev", "noexec"][..]);
    let HostNamespaces { pid, ipc, .. } = spec.host_namespaces;
    // A task in its own user namespace cannot mount the file system of a namespace that it shares with the host, so it gets a recursive
    // bind of the host's mount instead. A task with host root must not get that bind mount, because it could write there (binfmt_misc).
    let is_remapped = spec.has_user_namespace();
    let fixed: &[(&str, (&str, &[&str]))] = &[
        ("/proc", if pid && is_remapped { host_bind } else { ("proc", &default_options) }),
        ("/dev", ("tmpfs", &["nosuid", "noexec", "strictatime", "mode=755", "size=64k"])),
        ("/dev/pts", ("devpts", &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"])),
        (SHM_DIR, if ipc { host_bind } else { ("tmpfs", &["nosuid", "nodev", "noexec", "mode=1777", &shm]) }),
        ("/dev/mqueue", if ipc && is_remapped { host_bind } else { ("mqueue", &default_options) }),
    ];
    let available = fixed.iter().filter(|(destination, (kind, _))| *kind != "bind" || Path::new(destination).exists());
    // If there are device hooks, /dev and its devices were already mounted before the hooks ran.
    let needs_dev = spec.devices.hooks.is_empty();
    let available = available.filter(|(destination, _)| needs_dev || *destination != "/dev");
    let fixed = available.map(|(destination, (kind, options))| {
        if *destination == SHM_DIR && spec.mounts_shm() {
            return MountBuilder::default()
                .destination(SHM_DIR)
                .typ("bind")
                .source(rootfs::JOB_SHM)
                .options(vec!["rbind".to_owned()])
                .build();
        }
        let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
        let source = if *kind == "bind" { destination } else { kind };
        MountBuilder::default().destination(*destination).typ(*kind).source(*source).options(options).build()
    });
    let tmpfs_mounts = spec.image.iter().flat_map(|image| &image.tmpfs).map(|tmpfs| {
        let mut options = vec!["nosuid".to_owned(), "nodev".to_owned(), "noexec".to_owned(), format!("mode={:o}", tmpfs.mode)];
        options.extend(spec.options.tmpfs.get(&tmpfs.destination).into_iter().flatten().cloned());
        options.extend(tmpfs.bytes.map(|bytes| format!("size={bytes}")));
        MountBuilder::default().destination(&tmpfs.destination).typ("tmpfs").source("tmpfs").options(options).build()
    });
    fixed.chain(tmpfs_mounts).chain(nodes.iter().filter(|_| needs_dev).map(CreatedNode::mount)).collect()
}
