//! The launcher: a mode of the floe binary that prepares its own process and then becomes restic.
//!
//! restic opens files by path, so a running task could redirect it by replacing a directory with a link. The launcher therefore shows it
//! the volume through a private `nosymfollow` mount, on which the kernel follows no link.

use crate::VOLUME_ENTRY;
use nix::{
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::{prctl, signal::Signal, stat::Mode},
    unistd::{getppid, setsid},
};
use serde::{Deserialize, Serialize};
use std::{
    convert::Infallible,
    ffi::OsString,
    fs, io,
    os::{fd::AsRawFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// The first argument that selects the launcher.
pub const LAUNCH_COMMAND: &str = "launch-restic";
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(256);

/// The launcher's instructions, its first argument.
#[derive(Serialize, Deserialize)]
pub(crate) struct Launch {
    /// The agent's process ID.
    pub(crate) parent: u32,
    pub(crate) view: Option<View>,
}

/// A directory or file that restic finds as [`VOLUME_ENTRY`] in its working directory.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct View {
    /// Its path, without symbolic links.
    pub(crate) source: PathBuf,
    pub(crate) is_writable: bool,
    /// An existing directory, which a private tmpfs covers.
    pub(crate) root: PathBuf,
    /// The working directory, relative to `root`. restic picks the latest snapshot of the same host and path as the parent.
    pub(crate) directory: PathBuf,
}

/// Runs the launcher with the arguments after [`LAUNCH_COMMAND`]. Call it before any thread exists. Returns only on failure.
pub fn launch(args: &[OsString]) -> ExitCode {
    let Err(error) = exec(args);
    eprintln!("floe could not start restic: {error}");
    ExitCode::FAILURE
}

fn exec(args: &[OsString]) -> io::Result<Infallible> {
    let [instructions, program, args @ ..] = args else { return Err(io::ErrorKind::InvalidInput.into()) };
    let Launch { parent, view } = serde_json::from_slice(instructions.as_encoded_bytes())?;
    // On SIGINT, restic removes its lock before it exits.
    prctl::set_pdeathsig(Signal::SIGINT)?;
    if u32::try_from(getppid().as_raw()) != Ok(parent) {
        return Err(io::Error::other("the agent has exited"));
    }
    // Without a session of its own, restic would take over the agent's terminal for ssh.
    setsid()?;
    // restic should not inherit the agent's protection from the OOM killer. A sandbox may forbid the change.
    let _ = fs::write("/proc/self/oom_score_adj", "0");
    // restic inherits a reader of its own output, so that SIGPIPE does not end it before it has unlocked. Otherwise its lock goes stale.
    let takes_lock = !args.iter().any(|arg| arg == "--no-lock");
    let open_reader = |path: &str| nix::fcntl::open(path, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).ok();
    let _readers = takes_lock.then(|| ["/proc/self/fd/1", "/proc/self/fd/2"].map(open_reader));
    if let Some(view) = view {
        view.enter().map_err(|error| io::Error::other(format!("mount {}: {error}", view.source.display())))?;
    }
    Err(Command::new(program).args(args).exec())
}

impl View {
    fn enter(&self) -> io::Result<()> {
        const NONE: Option<&str> = None;
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
        let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
        let source = openat2(AT_FDCWD, &self.source, how)?;
        let source_path = PathBuf::from(format!("/proc/self/fd/{}", source.as_raw_fd()));
        mount(Some("floe"), &self.root, Some("tmpfs"), MsFlags::empty(), Some("mode=0700"))?;
        let directory = self.root.join(&self.directory);
        fs::create_dir_all(&directory)?;
        std::env::set_current_dir(directory)?;
        let entry = Path::new(VOLUME_ENTRY);
        if source_path.is_dir() { fs::create_dir(entry) } else { fs::write(entry, "") }?;
        mount(Some(&source_path), entry, NONE, MsFlags::MS_BIND, NONE)?;
        let access = if self.is_writable { MsFlags::empty() } else { MsFlags::MS_RDONLY };
        Ok(mount(NONE, entry, NONE, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_NODEV | MS_NOSYMFOLLOW | access, NONE)?)
    }
}
