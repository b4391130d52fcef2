//! A private host for one test: a network namespace with an uplink to a second namespace that simulates the outside network. The machine's
//! own network is never touched, and dropping the `World` checks that nothing leaked.
#![allow(dead_code, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use floe_network::{AttachRequest, Attachment, Inventory, Network, NetworkConfig, OpenReport, PortMap, Protocol};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

/// The host's address on its uplink.
pub(crate) const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The address of the outside machine.
pub(crate) const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);
/// Timeout for a packet that should arrive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a packet that should not arrive.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

static NEXT_WORLD: AtomicU32 = AtomicU32::new(0);

/// Test fixture: an isolated host namespace and an "outside" namespace, connected by a veth pair.
pub(crate) struct World {
    pub(crate) config: NetworkConfig,
    directory: PathBuf,
    before: MachineState,
}

/// A snapshot of the real machine's network state, compared before and after a test.
#[derive(Debug, PartialEq, Eq)]
struct MachineState {
    links: BTreeSet<String>,
    tables: String,
    ip_forward: String,
}

impl MachineState {
    fn observe() -> Self {
        let links = std::fs::read_dir("/sys/class/net").unwrap();
        Self {
            links: links.map(|l| l.unwrap().file_name().into_string().unwrap()).collect(),
            tables: run("nft", &["list", "tables"]),
            ip_forward: std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap(),
        }
    }
}

impl World {
    pub(crate) fn new() -> Self {
        for (tool, package) in [("ip", "iproute2"), ("nft", "nftables"), ("nsenter", "util-linux")] {
            let found = Command::new(tool).arg("--version").output().is_ok();
            assert!(found, "these tests need `{tool}`: install {package}");
        }
        assert!(nix::unistd::geteuid().is_root(), "these tests need root");
        let before = MachineState::observe();
        let number = NEXT_WORLD.fetch_add(1, Ordering::Relaxed);
        let directory = PathBuf::from(format!("/run/floe-test-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let config =
            NetworkConfig { netns_dir: directory.join("netns"), host_netns: Some(directory.join("host")), ..NetworkConfig::default() };
        let world = Self { config, directory, before };
        world.create_topology();
        world
    }

    fn create_topology(&self) {
        create_netns(&self.host());
        create_netns(&self.outside());
        self.ip("link set lo up");
        self.ip("link add up0 type veth peer name ext0");
        let outside = File::open(self.outside()).unwrap();
        let fd = format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&outside));
        self.ip(&format!("link set ext0 netns {fd}"));
        self.ip(&format!("addr add {HOST}/24 dev up0"));
        self.ip("link set up0 up");
        for command in ["link set lo up", &format!("addr add {OUTSIDE}/24 dev ext0"), "link set ext0 up"] {
            run_in(&self.outside(), &format!("ip {command}"));
        }
    }

    pub(crate) fn host(&self) -> PathBuf {
        self.directory.join("host")
    }

    pub(crate) fn outside(&self) -> PathBuf {
        self.directory.join("outside")
    }

    /// Runs `ip` on the host.
    pub(crate) fn ip(&self, arguments: &str) -> String {
        run_in(&self.host(), &format!("ip {arguments}"))
    }

    /// Runs `nft` on the host.
    pub(crate) fn nft(&self, command: &str) -> String {
        run_in(&self.host(), &format!("nft '{command}'"))
    }

    /// Creates a leftover namespace, as a killed agent would.
    pub(crate) fn create_leftover_netns(&self, name: &str) -> PathBuf {
        std::fs::create_dir_all(&self.config.netns_dir).unwrap();
        let path = self.config.netns_dir.join(name);
        create_netns(&path);
        path
    }

    pub(crate) async fn open(&self, known: &[Attachment]) -> (Network, OpenReport) {
        Network::open(self.config.clone(), known).await.unwrap()
    }

    pub(crate) async fn inventory(&self) -> Inventory {
        Inventory::observe(&self.config).await.unwrap()
    }

    /// The mounts under this world's namespace directory.
    pub(crate) fn mounts(&self) -> Vec<String> {
        let netns_dir = self.config.netns_dir.to_str().unwrap().to_owned();
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
        mounts.lines().filter(|l| l.contains(&netns_dir)).map(str::to_owned).collect()
    }
}

impl Drop for World {
    /// Removes this world's namespaces and nothing else, even after a failed test. If the test passed, also checks that it leaked nothing.
    fn drop(&mut self) {
        let leaked_mounts = self.mounts();
        let leaked_files: Vec<PathBuf> =
            std::fs::read_dir(&self.config.netns_dir).map(|names| names.map(|n| n.unwrap().path()).collect()).unwrap_or_default();
        for path in leaked_files.iter().chain([&self.host(), &self.outside()]) {
            // The file may not be a mount.
            let _ = umount2(path, MntFlags::MNT_DETACH);
            let _ = std::fs::remove_file(path);
        }
        let _ = std::fs::remove_dir(&self.config.netns_dir);
        let _ = std::fs::remove_dir(&self.directory);
        if std::thread::panicking() {
            return;
        }
        assert!(leaked_mounts.is_empty() && leaked_files.is_empty(), "left: {leaked_mounts:?} {leaked_files:?}");
        assert!(!self.directory.exists(), "{} is left", self.directory.display());
        assert_eq!(MachineState::observe(), self.before, "the test changed the real machine's network");
    }
}

/// Asserts that the kernel state matches the network's attachments.
pub(crate) async fn assert_clean(network: &Network) {
    let audit = network.audit().await.unwrap();
    assert!(audit.is_clean(), "{audit:?}");
}

/// Closes the network and asserts that nothing is left on the host.
pub(crate) async fn close(world: &World, network: &Network) {
    network.close().await.unwrap();
    let inventory = world.inventory().await;
    assert!(inventory.is_empty(), "{inventory:?}");
}

pub(crate) fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a shell command in a namespace.
pub(crate) fn run_in(netns: &Path, command: &str) -> String {
    run("nsenter", &[&format!("--net={}", netns.display()), "sh", "-c", command])
}

fn create_netns(path: &Path) {
    File::create_new(path).unwrap();
    let path = path.to_owned();
    std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let own = Some("/proc/thread-self/ns/net");
        mount(own, &path, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    })
    .join()
    .unwrap();
}

/// Runs `job` in a namespace, on a separate thread.
pub(crate) fn in_netns<T: Send + 'static>(netns: &Path, job: impl FnOnce() -> T + Send + 'static) -> T {
    let file = File::open(netns).unwrap();
    std::thread::spawn(move || {
        setns(file, CloneFlags::CLONE_NEWNET).unwrap();
        job()
    })
    .join()
    .unwrap()
}

pub(crate) fn port(host_ip: Option<Ipv4Addr>, host_port: u16, container_port: u16, protocol: Protocol) -> PortMap {
    PortMap { host_ip: host_ip.map(Into::into), host_port, container_port, protocol }
}

pub(crate) fn tcp(host_port: u16) -> PortMap {
    port(None, host_port, 80, Protocol::Tcp)
}

pub(crate) fn udp(host_port: u16) -> PortMap {
    port(None, host_port, 80, Protocol::Udp)
}

pub(crate) fn request(id: &str, ports: &[PortMap]) -> AttachRequest {
    AttachRequest { id: id.into(), ports: ports.to_vec() }
}

pub(crate) fn address(attachment: &Attachment) -> Ipv4Addr {
    attachment.link.as_ref().unwrap().address
}

/// Serves TCP and UDP in a namespace until the test ends. Each line gets a response with the server's name and the client address that the
/// server sees.
pub(crate) fn serve(netns: &Path, name: &str, server_port: u16) {
    let name = name.to_owned();
    in_netns(netns, move || {
        let (listener, socket) = (TcpListener::bind(("0.0.0.0", server_port)).unwrap(), UdpSocket::bind(("0.0.0.0", server_port)).unwrap());
        let tcp_name = name.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let name = tcp_name.clone();
                std::thread::spawn(move || respond_to_lines(stream, &name));
            }
        });
        std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
                drop(socket.send_to(format!("{name} sees {}", peer.ip()).as_bytes(), peer));
            }
        });
    });
}

fn respond_to_lines(mut stream: TcpStream, name: &str) {
    let Ok(peer) = stream.peer_addr() else { return };
    let mut byte = [0];
    while stream.read(&mut byte).is_ok_and(|n| n == 1) {
        if byte == *b"\n" && stream.write_all(format!("{name} sees {}\n", peer.ip()).as_bytes()).is_err() {
            return;
        }
    }
}

/// Sends one line and returns the response line.
pub(crate) fn tcp_request(stream: &mut TcpStream) -> std::io::Result<String> {
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(b"\n")?;
    let (mut line, mut byte) = (Vec::new(), [0]);
    while byte != *b"\n" {
        stream.read_exact(&mut byte)?;
        line.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&line).trim().to_owned())
}

/// The response to a TCP request from this namespace, or the error.
pub(crate) fn tcp_from(netns: &Path, to: (Ipv4Addr, u16)) -> Result<String, String> {
    connect(netns, to, RESPONSE_TIMEOUT).and_then(|mut s| tcp_request(&mut s).map_err(|e| e.to_string()))
}

/// Opens a TCP connection from this namespace.
pub(crate) fn connect(netns: &Path, to: (Ipv4Addr, u16), timeout: Duration) -> Result<TcpStream, String> {
    let to = SocketAddr::from(to);
    in_netns(netns, move || TcpStream::connect_timeout(&to, timeout)).map_err(|e| e.to_string())
}

/// The response to a UDP request from this namespace.
pub(crate) fn udp_from(netns: &Path, to: (Ipv4Addr, u16)) -> Result<String, String> {
    in_netns(netns, move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        udp_request(&socket, to, RESPONSE_TIMEOUT)
    })
}

/// Sends one datagram and returns the response.
pub(crate) fn udp_request(socket: &UdpSocket, to: (Ipv4Addr, u16), timeout: Duration) -> Result<String, String> {
    socket.set_read_timeout(Some(timeout)).unwrap();
    let mut buffer = [0; 64];
    socket.send_to(b"?", SocketAddr::from(to)).map_err(|e| e.to_string())?;
    let (length, _) = socket.recv_from(&mut buffer).map_err(|e| e.to_string())?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Asserts that `to` responds to neither TCP nor UDP.
pub(crate) fn assert_unreachable(netns: &Path, to: (Ipv4Addr, u16)) {
    assert!(connect(netns, to, NO_RESPONSE_TIMEOUT).is_err(), "{to:?} is reachable over TCP");
    let response = in_netns(netns, move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        udp_request(&socket, to, NO_RESPONSE_TIMEOUT)
    });
    assert!(response.is_err(), "{to:?} is reachable over UDP: {response:?}");
}
