//! The simulated network. Each RPC is a request and a response, and faults can affect either.

use crate::{executor::Owner, world::World};
use floe_consensus::{Consensus, Delivery, Rpc, ServerAddress, ServerId, Transport, TransportError};
use floe_store::fake_disk::SeededRng;
use futures::future::BoxFuture;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

/// Maximum message latency without faults, in milliseconds.
const BASE_LATENCY_MS: u64 = 4;
/// Mean time of a request and its response without faults.
pub(crate) const MEAN_ROUND_TRIP: Duration = Duration::from_millis(1 + BASE_LATENCY_MS);

/// Network faults other than partitions. Rates are percentages of all messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetConditions {
    /// Maximum latency of a slow message in milliseconds.
    pub(crate) slow_ms: u64,
    pub(crate) slow: u64,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// Rate of connections that break while the receiver is handling the request, which cancels the handler.
    pub(crate) broken: u64,
}

struct Listener {
    owner: Owner,
    host: String,
    server: Consensus,
}

/// The simulated network between servers.
pub(crate) struct Net {
    listeners: RefCell<BTreeMap<String, Listener>>,
    /// Blocked directions, as (sender, receiver) pairs.
    cuts: RefCell<BTreeSet<(String, String)>>,
    pub(crate) conditions: RefCell<NetConditions>,
    rng: RefCell<SeededRng>,
    /// Per direction, the number of messages sent and the highest sequence number delivered.
    sequences: RefCell<BTreeMap<(String, String), (u64, u64)>>,
    /// Number of snapshot chunks delivered.
    pub(crate) snapshot_chunks: Cell<u32>,
}

/// What happens to one message.
enum Transit {
    Lost,
    Arrives(Duration),
}

type RpcResult = Result<Vec<u8>, (Delivery, String)>;

/// The caller awaiting a response. Only the first response is delivered.
#[derive(Clone)]
struct Caller(Rc<RefCell<Option<oneshot::Sender<RpcResult>>>>);

impl Caller {
    fn respond(&self, response: RpcResult) {
        if let Some(reply) = self.0.borrow_mut().take() {
            drop(reply.send(response));
        }
    }
}

/// An RPC in flight.
#[derive(Clone)]
struct Message {
    from: String,
    /// The sender's cluster generation at send time. A recovery from quorum loss may change it before the response arrives.
    generation: u32,
    to: String,
    address: String,
    target: ServerId,
    rpc: Rpc,
    body: Rc<Vec<u8>>,
    deadline: Duration,
}

impl Net {
    pub(crate) fn new(rng: SeededRng) -> Self {
        Self {
            listeners: RefCell::default(),
            cuts: RefCell::default(),
            conditions: RefCell::default(),
            rng: RefCell::new(rng),
            sequences: RefCell::default(),
            snapshot_chunks: Cell::default(),
        }
    }

    pub(crate) fn listen(&self, address: &str, owner: Owner, host: &str, server: Consensus) {
        self.listeners.borrow_mut().insert(address.to_owned(), Listener { owner, host: host.to_owned(), server });
    }

    pub(crate) fn unlisten(&self, owner: Owner) {
        let removed = {
            let mut listeners = self.listeners.borrow_mut();
            let address: Vec<String> = listeners.iter().filter(|(_, l)| l.owner == owner).map(|(address, _)| address.clone()).collect();
            address.iter().filter_map(|address| listeners.remove(address)).collect::<Vec<_>>()
        };
        drop(removed);
    }

    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.cuts.borrow_mut().insert((from.to_owned(), to.to_owned()));
    }

    pub(crate) fn is_cut(&self) -> bool {
        !self.cuts.borrow().is_empty()
    }

    pub(crate) fn heal(&self) {
        self.cuts.borrow_mut().clear();
    }

    fn random_below(&self, limit: u64) -> u64 {
        self.rng.borrow_mut().below(limit)
    }

    fn chance(&self, percent: u64) -> bool {
        self.random_below(100) < percent
    }

    /// Assigns a sequence number to an outgoing message.
    fn next_sequence(&self, from: &str, to: &str) -> u64 {
        let mut sequences = self.sequences.borrow_mut();
        let (sent, _) = sequences.entry((from.to_owned(), to.to_owned())).or_default();
        *sent += 1;
        *sent
    }

    /// Records a delivery and returns whether a later message arrived first.
    fn is_overtaken(&self, from: &str, to: &str, sequence: u64) -> bool {
        let mut sequences = self.sequences.borrow_mut();
        let (_, arrived) = sequences.entry((from.to_owned(), to.to_owned())).or_default();
        let is_overtaken = *arrived > sequence;
        *arrived = sequence.max(*arrived);
        is_overtaken
    }

    fn is_cut_between(&self, from: &str, to: &str) -> bool {
        self.cuts.borrow().contains(&(from.to_owned(), to.to_owned()))
    }

    fn transit(&self, from: &str, to: &str) -> Transit {
        let conditions = self.conditions.borrow().clone();
        if self.is_cut_between(from, to) || self.chance(conditions.lost) {
            return Transit::Lost;
        }
        let max_ms = if self.chance(conditions.slow) { conditions.slow_ms } else { BASE_LATENCY_MS };
        Transit::Arrives(Duration::from_millis(1 + self.random_below(max_ms)))
    }
}

impl World {
    fn send(self: &Rc<Self>, message: Message) -> oneshot::Receiver<RpcResult> {
        let (sender, receiver) = oneshot::channel();
        let caller = Caller(Rc::new(RefCell::new(Some(sender))));
        let copies = if self.net.chance(self.net.conditions.borrow().duplicated) { 2 } else { 1 };
        self.trace.add_to_hash(format!("{}>{} {}", message.from, message.to, message.rpc.name()).as_bytes());
        self.hash_body(&message.body);
        if copies == 2 {
            self.trace.count("message twice");
        }
        for _ in 0..copies {
            let (world, message, caller) = (Rc::clone(self), message.clone(), caller.clone());
            self.executor.spawn(Owner::WORLD, async move { world.deliver(message, caller, copies == 1).await });
        }
        receiver
    }

    async fn deliver(self: Rc<Self>, message: Message, caller: Caller, is_single: bool) {
        let sequence = self.net.next_sequence(&message.from, &message.to);
        match self.net.transit(&message.from, &message.to) {
            Transit::Arrives(delay) => {
                sleep(delay).await;
                if delay > Duration::from_millis(2 * BASE_LATENCY_MS) {
                    self.trace.count("message late");
                }
                if self.net.is_overtaken(&message.from, &message.to, sequence) {
                    self.trace.count("message overtaken");
                }
                if self.net.is_cut_between(&message.from, &message.to) {
                    self.trace.count("message cut off");
                    sleep(message.deadline).await;
                    return caller.respond(Err((Delivery::Unknown, "no answer".to_owned())));
                }
            }
            // Some networks report an unreachable host immediately.
            Transit::Lost if is_single && self.net.chance(50) => {
                sleep(Duration::from_millis(1 + self.net.random_below(BASE_LATENCY_MS))).await;
                return caller.respond(Err((Delivery::Refused, "unreachable".to_owned())));
            }
            Transit::Lost => {
                self.trace.count("message lost");
                sleep(message.deadline).await;
                return caller.respond(Err((Delivery::Unknown, "no answer".to_owned())));
            }
        }
        let response = self.dispatch(&message).await;
        let response = match response {
            // Report an unknown outcome for a duplicated request, because the other copy may have been handled.
            Err((Delivery::Refused | Delivery::Absent, reason)) if !is_single => Err((Delivery::Unknown, reason)),
            other => other,
        };
        match self.net.transit(&message.to, &message.from) {
            Transit::Arrives(delay) => sleep(delay).await,
            Transit::Lost => {
                self.trace.count("answer lost");
                sleep(if self.net.chance(50) { message.deadline } else { Duration::from_millis(BASE_LATENCY_MS) }).await;
                return caller.respond(Err((Delivery::Unknown, "the answer was lost".to_owned())));
            }
        }
        caller.respond(response);
    }

    async fn dispatch(self: &Rc<Self>, message: &Message) -> RpcResult {
        let found = self.net.listeners.borrow().get(&message.address).map(|l| (l.owner, l.host.clone(), l.server.clone()));
        let Some((owner, host, server)) = found else { return Err((Delivery::Absent, "connection refused".to_owned())) };
        let limit = if self.net.chance(self.net.conditions.borrow().broken) { self.net.random_below(20) } else { 600_000 };
        if message.rpc == Rpc::Snapshot {
            self.trace.count("piece of a snapshot");
            self.net.snapshot_chunks.set(self.net.snapshot_chunks.get() + 1);
            self.on_snapshot_chunk(&host);
        }
        let (world, message) = (Rc::clone(self), message.clone());
        let handle = async move {
            let handled = timeout(Duration::from_millis(limit), server.handle(&message.target, message.rpc, &message.body)).await;
            match handled {
                Err(_) => {
                    world.trace.count("connection broken");
                    Err((Delivery::Unknown, "the connection broke".to_owned()))
                }
                Ok(Err(error)) => Err((Delivery::Refused, error.to_string())),
                Ok(Ok(response)) => {
                    world.responded((&message.from, message.generation), &host, message.rpc, (&message.body, &response));
                    Ok(response)
                }
            }
        };
        let response = Rc::clone(&self.executor).run_as(owner, handle).await;
        response.unwrap_or_else(|| Err((Delivery::Unknown, "the connection broke".to_owned())))
    }
}

/// One server's transport.
pub(crate) struct SimTransport {
    pub(crate) from: String,
}

impl Transport for SimTransport {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        let world = crate::world::current();
        let message = Message {
            generation: world.generation_of(&self.from),
            from: self.from.clone(),
            to: address.name.clone(),
            address: address.rpc.clone(),
            target: target.clone(),
            rpc,
            body: Rc::new(body),
            deadline,
        };
        let receiver = world.send(message);
        Box::pin(async move {
            let fail = |delivery, reason| TransportError { target: target.clone(), reason, delivery };
            match receiver.await {
                Ok(response) => response.map_err(|(delivery, reason)| fail(delivery, reason)),
                Err(_) => Err(fail(Delivery::Unknown, "the network is gone".to_owned())),
            }
        })
    }
}
