//! Runs rsync in a jail, and relays its protocol over the standard streams.
//!
//! Both ends of rsync write their protocol version before they read. That is when their libraries are loaded, and the jail can close. The
//! sender's arguments are fixed here, so they must match the receiver's.

use crate::{COMMAND, Role, STAGING_PREFIX, close, standard_streams};
use floe_runtime::{JAILED_VOLUME, Jail};
use nix::{
    fcntl::{FcntlArg, OFlag, fcntl, open},
    sys::stat::Mode,
};
use std::{
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::{AsRawFd, OwnedFd},
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
    process::{Child, Command, ExitCode, Stdio},
    thread,
    time::Duration,
};

/// Links, hard links, owners, devices, times, modes, ACLs, extended attributes, recursion, holes, no deltas, and compression, which keeps
/// holes off the network.
const FLAGS: &str = "-lHogDtpAXrSWz";
/// What rsync 3.2.3 tells its server about the features that it has.
const FEATURES: &str = "e.iLsfxCIvu";
/// With `--inplace`, an interrupted file keeps its name, and the next comparison completes it.
const OPTIONS: [&str; 3] = ["--compress-level=1", "--numeric-ids", "--inplace"];
/// The abstract socket between a receiver's remote shell and its helper. It is private to their network namespace.
const SOCKET: &str = "floe-copy";

fn rsync() -> Command {
    let mut command = Command::new("rsync");
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

fn start(jail: &Jail, command: Command) -> io::Result<Child> {
    jail.spawn(command).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("rsync is not on the agent's PATH; install rsync 3.2.3 or later on this node"),
        _ => io::Error::other(format!("start rsync: {error}")),
    })
}

pub(crate) fn send(jail: Jail, role: Role) -> io::Result<ExitCode> {
    let (own, theirs) = UnixStream::pair()?;
    let mut command = rsync();
    command.args(["--server", "--sender", "--no-msgs2stderr"]).args((role == Role::SendDryRun).then_some("-n"));
    command.arg(format!("{FLAGS}{FEATURES}")).args(OPTIONS).args([".", &format!("{JAILED_VOLUME}/")]);
    command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
    let child = start(&jail, command)?;
    supervise(jail, child, own)
}

pub(crate) fn receive(jail: Jail, role: Role) -> io::Result<ExitCode> {
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(SOCKET)?)?;
    // rsync inherits this descriptor. The executable's path may be gone after an upgrade.
    let exe = open("/proc/self/exe", OFlag::O_PATH, Mode::empty())?;
    let mut command = rsync();
    command.arg(format!("--rsh=/proc/self/fd/{} {COMMAND} {}", exe.as_raw_fd(), Role::Relay)).arg(FLAGS).args(OPTIONS);
    command.args(["--modify-window=-1", "--delete", "--filter=protect /lost+found", &format!("--exclude=/{STAGING_PREFIX}*")]);
    // The agent marks the target itself, if its file system allows. Any such rule replaces rsync's default, which is the second.
    command.args(["--filter=-x trusted.floe.data", "--filter=-x system.*"]);
    command.args::<&[&str], _>(match role {
        Role::Verify => &["--dry-run", "--out-format=@differs %i %n"],
        Role::ReceiveMissing => &["--ignore-existing", "--info=progress2", "--no-human-readable"],
        _ => &["--info=progress2", "--no-human-readable"],
    });
    command.args([format!("source:{JAILED_VOLUME}/"), format!("{JAILED_VOLUME}/")]).stdin(Stdio::null()).stdout(io::stderr());
    let mut child = start(&jail, command)?;
    listener.set_nonblocking(true)?;
    loop {
        match listener.accept() {
            Ok((stream, _)) => return supervise(jail, child, stream),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Err(_) if child.try_wait()?.is_some() => return Err(did_not_start()),
            Err(_) => thread::sleep(Duration::from_millis(2)),
        }
    }
}

fn did_not_start() -> io::Error {
    io::Error::other("rsync did not start; it must be version 3.2.3 or later")
}

/// Closes the jail as soon as rsync has started, and only then lets it talk to the peer.
fn supervise(jail: Jail, mut child: Child, mut stream: UnixStream) -> io::Result<ExitCode> {
    let mut version = [0; 4];
    stream.read_exact(&mut version).map_err(|_| did_not_start())?;
    close(jail)?;
    standard_streams()?.1.write_all(&version)?;
    let relayed = relay_standard_streams(stream);
    let code = child.wait()?.code().and_then(|code| u8::try_from(code).ok()).ok_or_else(|| io::Error::other("rsync was killed"))?;
    // When rsync fails, its own message says more than the broken stream.
    if code == 0 { relayed.map(|()| ExitCode::SUCCESS) } else { Ok(ExitCode::from(code)) }
}

/// The receiver's remote shell. It ignores the command that rsync gives it.
pub(crate) fn relay() -> io::Result<()> {
    // rsync makes these streams non-blocking.
    fcntl(io::stdin(), FcntlArg::F_SETFL(OFlag::empty()))?;
    fcntl(io::stdout(), FcntlArg::F_SETFL(OFlag::empty()))?;
    // An error only means that rsync has gone, and rsync reports why.
    drop(relay_standard_streams(UnixStream::connect_addr(&SocketAddr::from_abstract_name(SOCKET)?)?));
    Ok(())
}

/// Copies in both directions until `stream` ends, and then closes it.
fn relay_standard_streams(stream: UnixStream) -> io::Result<()> {
    let (input, output) = standard_streams()?;
    let upstream = stream.try_clone()?;
    thread::Builder::new().spawn(move || {
        // The other end reports an early end of its input.
        drop(pump(input, &upstream));
        drop(upstream.shutdown(Shutdown::Write));
    })?;
    let result = pump(&stream, output);
    drop(stream.shutdown(Shutdown::Both));
    result
}

/// Unlike [`io::copy`], this does not splice, which would lock a pipe while it waits for the other side.
fn pump(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            // A peer that closes with unread input resets the socket.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => to.write_all(buffer.get(..read?).unwrap_or_default())?,
        }
    }
}
