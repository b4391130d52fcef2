//! Reads queries over UDP and TCP, and sends the responses. Only the node itself and its bridge are served.

use super::{
    Context,
    sockets::Sockets,
    upstream::{Upstreams, read_message, write_message},
};
use floe_catalog::{
    Catalog,
    dns::{self, Action, Alias, MAX_QUERY_BYTES, Request, Responder},
};
use floe_model::{Namespace, ids::DEFAULT_NAMESPACE};
use floe_network::{Subnet, local_listener::is_own_address};
use floe_os::Work;
use futures::FutureExt;
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};
use parking_lot::Mutex;
use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{IpAddr, UdpSocket},
    os::fd::AsFd,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Maximum number of UDP queries waiting for an upstream. Further ones fail immediately; service names are not affected.
const MAX_FORWARDS: usize = 256;
/// Maximum length of an alias chain between services. This breaks loops.
const MAX_ALIASES: usize = 8;
/// Maximum number of concurrent TCP connections. Further ones are closed.
const MAX_CONNECTIONS: usize = 64;
/// How long a TCP client may take to send a query or to read a response.
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long queries in progress may delay a stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a socket error, such as running out of descriptors.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);
/// How long a source stays recognized as the node's own address. Each check opens a socket.
const OWN_ADDRESS_TTL: Duration = Duration::from_secs(1);

pub(super) struct Server {
    catalog: watch::Receiver<Catalog>,
    context: watch::Receiver<Context>,
    default_namespace: Namespace,
    node: Responder,
    upstreams: Upstreams,
    /// The last source that was the node itself, and when that was checked.
    own_address: Mutex<Option<(IpAddr, Instant)>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    abort: CancellationToken,
}

impl Server {
    pub(super) fn start(sockets: &Sockets, catalog: watch::Receiver<Catalog>, context: watch::Receiver<Context>) -> Arc<Self> {
        let upstreams = Upstreams::new(context.borrow().settings.clone(), sockets.addresses());
        let (default_namespace, tasks, stop) = (DEFAULT_NAMESPACE.into(), TaskTracker::new(), CancellationToken::new());
        let (node, own_address, abort) = (responder(&context.borrow(), sockets), Mutex::default(), CancellationToken::new());
        let server = Arc::new(Self { catalog, context, default_namespace, node, upstreams, own_address, tasks, stop, abort });
        for (udp, tcp) in &sockets.0 {
            if let Err(error) = server.serve(udp, tcp) {
                tracing::error!(%error, "failed to serve a DNS socket");
            }
        }
        server
    }

    fn serve(self: &Arc<Self>, udp: &UdpSocket, tcp: &std::net::TcpListener) -> io::Result<()> {
        let (server, udp, (stopped, running)) = (self.clone(), Arc::new(udp.try_clone()?), io::pipe()?);
        self.spawn(self.clone().serve_tcp(TcpListener::from_std(tcp.try_clone()?)?));
        // Dropping this task stops the thread, so that it cannot hold up the end of the runtime.
        let held = (self.stop.clone().drop_guard(), running);
        self.spawn(self.stop.clone().cancelled_owned().map(|()| drop(held)));
        self.tasks.spawn_blocking(move || Work::Essential("DNS over UDP").supervise_call(|| server.serve_udp(&udp, &stopped)));
        Ok(())
    }

    /// Stops reading and briefly drains the queries in progress. Afterwards the server holds no socket.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        // Bound the wait: a client retries a query that is dropped.
        let _ = timeout(DRAIN_TIMEOUT, self.tasks.wait()).await;
        self.abort.cancel();
        self.tasks.wait().await;
    }

    fn accepts(&self, source: IpAddr) -> bool {
        let is_bridged = self.context.borrow().subnet.is_some_and(|subnet| matches!(source, IpAddr::V4(ip) if subnet.contains(ip)));
        is_bridged || source.is_loopback() || self.is_own(source)
    }

    fn is_own(&self, source: IpAddr) -> bool {
        let mut last = self.own_address.lock();
        if last.is_some_and(|(address, checked)| address == source && checked.elapsed() < OWN_ADDRESS_TTL) {
            return true;
        }
        let is_own = is_own_address(source);
        if is_own {
            *last = Some((source, Instant::now()));
        }
        is_own
    }

    fn decide(&self, packet: &[u8], source: IpAddr, is_tcp: bool) -> Action {
        let context = self.context.borrow();
        let namespace = context.namespaces.get(&source).unwrap_or(&self.default_namespace);
        let seed = usize::try_from(RandomState::new().hash_one(()) >> 32).unwrap_or(0);
        let has_consul = context.settings.consul.is_some();
        // The host's own queries come from the bridge's address.
        let is_bridged =
            context.subnet.is_some_and(|subnet| matches!(source, IpAddr::V4(ip) if subnet.contains(ip) && ip != subnet.gateway()));
        let request = Request { packet, namespace, is_tcp, is_bridged, has_consul, seed, node: &self.node };
        let local = match source {
            IpAddr::V4(source) if context.leases.contains(source) => {
                let now = floe_os::unix_time().as_secs();
                dns::handle_local(request, |name| context.leases.resolve_in_cluster(&self.catalog.borrow(), source, name, now))
            }
            _ => None,
        };
        local.unwrap_or_else(|| dns::handle(&self.catalog.borrow(), request))
    }

    /// Executes an action. The target of an alias is resolved like a query from the same sender.
    async fn complete(&self, mut action: Action, packet: &[u8], source: IpAddr, is_tcp: bool) -> Option<Vec<u8>> {
        let mut aliases: Vec<Alias> = Vec::new();
        let mut response = loop {
            let query = aliases.last().map_or(packet, |alias| &alias.query);
            match action {
                Action::Follow(alias) if aliases.len() < MAX_ALIASES => {
                    action = self.decide(&alias.query, source, is_tcp);
                    aliases.push(alias);
                }
                Action::Follow(_) => break None,
                Action::Drop => return None,
                Action::Respond(response) => break Some(response),
                Action::Forward => break self.upstreams.forward(query, false, is_tcp).await,
                Action::ForwardToConsul => break self.upstreams.forward(query, true, is_tcp).await,
            }
        };
        for alias in aliases.iter().rev() {
            response = alias.complete(response.as_deref());
        }
        response.or_else(|| dns::server_failure(packet))
    }

    /// Spawns a task that [`Self::stop`] waits for, and aborts if necessary.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(Work::Reported("DNS queries").supervise(self.abort.clone().run_until_cancelled_owned(task)));
    }

    /// Blocks its thread. On the runtime, each packet would also wake an idle worker, which costs as much as responding.
    fn serve_udp(self: Arc<Self>, socket: &Arc<UdpSocket>, stopped: &io::PipeReader) {
        // The extra byte detects an oversized packet.
        let (mut buffer, forwards) = ([0; MAX_QUERY_BYTES + 1], Arc::new(Semaphore::new(MAX_FORWARDS)));
        let mut events = [socket.as_fd(), stopped.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        while !self.stop.is_cancelled() {
            let (length, source) = match socket.recv_from(&mut buffer) {
                Ok(received) => received,
                Err(error) => {
                    let is_idle = error.kind() == io::ErrorKind::WouldBlock;
                    if !(is_idle && matches!(poll(&mut events, PollTimeout::NONE), Ok(_) | Err(Errno::EINTR))) {
                        std::thread::sleep(ERROR_BACKOFF);
                    }
                    continue;
                }
            };
            let Some(packet) = buffer.get(..length).filter(|_| self.accepts(source.ip())) else { continue };
            let response = match self.decide(packet, source.ip(), false) {
                Action::Respond(response) => Some(response),
                Action::Drop => None,
                forward => match forwards.clone().try_acquire_owned() {
                    Ok(permit) => {
                        let (server, socket, packet) = (self.clone(), socket.clone(), packet.to_vec());
                        self.spawn(async move {
                            if let Some(response) = server.complete(forward, &packet, source.ip(), false).await {
                                drop((socket.send_to(&response, source), permit));
                            }
                        });
                        None
                    }
                    Err(_) => dns::server_failure(packet),
                },
            };
            if let Some(response) = response {
                // Ignore send errors: the client is gone, or retries.
                drop(socket.send_to(&response, source));
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Some(accepted) = self.stop.run_until_cancelled(listener.accept()).await {
            let Ok((stream, source)) = accepted else {
                tokio::time::sleep(ERROR_BACKOFF).await;
                continue;
            };
            if let (true, Ok(permit)) = (self.accepts(source.ip()), connections.clone().try_acquire_owned()) {
                let server = self.clone();
                self.spawn(async move { drop((server.serve_connection(stream, source.ip()).await, permit)) });
            }
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, source: IpAddr) -> io::Result<()> {
        loop {
            let packet = timeout(TCP_TIMEOUT, read_message(&mut stream, MAX_QUERY_BYTES)).await??;
            let action = self.decide(&packet, source, true);
            let response = self.complete(action, &packet, source, true).await.ok_or(io::ErrorKind::InvalidData)?;
            timeout(TCP_TIMEOUT, write_message(&mut stream, &response)).await??;
            if self.stop.is_cancelled() {
                return Ok(());
            }
        }
    }
}

fn responder(context: &Context, sockets: &Sockets) -> Responder {
    let subnets = context.subnet.map(Subnet::to_any_family).into_iter().chain(context.subnet_ipv6.map(Subnet::to_any_family));
    let subnets = subnets.map(|subnet| subnet.network()..=subnet.broadcast()).collect();
    Responder { address: sockets.addresses().first().copied(), datacenter: context.datacenter.clone(), subnets }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{super::DnsSettings, *};
    use std::net::SocketAddr;
    use tokio::{io::AsyncReadExt, net::UdpSocket};

    /// A query for `a.` or `floe.`.
    const EXTERNAL_QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\0\0\x01\0\x01";
    const LOCAL_QUERY: &[u8] = b"\0\x08\x01\0\0\x01\0\0\0\0\0\0\x04floe\0\0\x01\0\x01";

    /// Returns the UDP and TCP addresses.
    fn start(upstream: &UdpSocket) -> (Arc<Server>, SocketAddr, SocketAddr) {
        let mut sockets = Sockets::default();
        sockets.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let settings = DnsSettings { upstreams: vec![upstream.local_addr().unwrap()], ..DnsSettings::default() };
        let context = watch::channel(Context { settings, ..Context::default() }).1;
        let server = Server::start(&sockets, watch::channel(Catalog::default()).1, context);
        (server, sockets.0[0].0.local_addr().unwrap(), sockets.0[0].1.local_addr().unwrap())
    }

    #[tokio::test]
    async fn unresponsive_upstream_and_idle_connections_do_not_block_local_names() {
        let (upstream, client) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let (_server, udp, tcp) = start(&upstream);
        let mut buffer = [0; 512];
        for _ in 0..MAX_FORWARDS {
            client.send_to(EXTERNAL_QUERY, udp).await.unwrap();
            upstream.recv(&mut buffer).await.unwrap();
        }
        let mut idle = Vec::new();
        for _ in 0..=MAX_CONNECTIONS {
            idle.push(TcpStream::connect(tcp).await.unwrap());
        }
        for (query, fails) in [(EXTERNAL_QUERY, true), (LOCAL_QUERY, false)] {
            client.send_to(query, udp).await.unwrap();
            client.recv(&mut buffer).await.unwrap();
            assert_eq!((dns::is_response_to(query, &buffer), dns::is_failure(&buffer)), (true, fails));
        }
        assert_eq!(idle[MAX_CONNECTIONS].read(&mut buffer).await.unwrap(), 0);
        write_message(&mut idle[MAX_CONNECTIONS - 1], LOCAL_QUERY).await.unwrap();
        assert!(dns::is_response_to(LOCAL_QUERY, &read_message(&mut idle[MAX_CONNECTIONS - 1], 512).await.unwrap()));
    }
}
