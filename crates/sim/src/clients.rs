//! Simulated clients. Each sends one operation at a time to a random server and records the response for a linearizability check.
//!
//! Each key is modeled as a read/write register, stored as a node, a job or a variable. Registering a node writes its name, and a read
//! returns that name. Jobs and variables also support compare-and-swap, and variables can be deleted. Every written value is unique.

use crate::{executor::Owner, invariant::Invariant, world::World};
use floe_consensus::{Consensus, ProposeError, Proposed};
use floe_history::{Call, History, Register, RegisterInput, RegisterOutput, Verdict, check};
use floe_model::{Job, JobKey, KeyId, Namespace, Node, Sealed, VariableKey, job::ParameterizedJobConfig, keyring::Wrapped};
use floe_state::{
    Command, Outcome, State,
    command::{Refusal, RegisterJob},
    keyring::{Activation, KeyringChange, NewKey},
    variables::{VariableChange, VariableRefusal},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Number of clients.
pub(crate) const CLIENTS: u64 = 8;
/// Client request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Step limit of the linearizability check. A few percent of histories have so many unknown outcomes that they exceed it and stay
/// unchecked.
const MAX_CHECK_STEPS: u64 = 400_000;

type KeyHistory = History<RegisterInput<String>, RegisterOutput<String>>;

/// State shared by all clients.
#[derive(Default)]
pub(crate) struct Clients {
    /// One history per key, since keys are independent.
    histories: RefCell<BTreeMap<String, KeyHistory>>,
    /// The highest log index returned to any client.
    max_index: Cell<u64>,
    next_value: Cell<u64>,
    /// Writes with an unknown outcome. Checked at the end against `read_values`, the values that reads returned.
    in_doubt: RefCell<Vec<(String, Call, Option<String>)>>,
    read_values: RefCell<BTreeSet<String>>,
    pub(crate) responses: Cell<u64>,
}

/// Key prefix for jobs.
const JOB_PREFIX: &str = "j";
/// Key prefix for variables. All other keys are nodes.
const VARIABLE_PREFIX: &str = "x";
/// The cluster's root key. Values are not really encrypted, since only the clients read them.
const ROOT_KEY: &str = "root";

fn variable_key(key: &str) -> VariableKey {
    VariableKey { namespace: Namespace::default(), path: key.to_owned() }
}

/// Whether the key supports compare-and-swap.
fn supports_swap(key: &str) -> bool {
    key.starts_with(JOB_PREFIX) || key.starts_with(VARIABLE_PREFIX)
}

fn job_key(key: &str) -> JobKey {
    JobKey { namespace: Namespace::default(), id: key.into() }
}

/// Prefix of every written value.
const VALUE_PREFIX: char = 'v';

/// The key with the given number.
fn key(number: u64) -> String {
    let kind = match number % 3 {
        0 => JOB_PREFIX,
        1 => VARIABLE_PREFIX,
        _ => "n",
    };
    format!("{kind}{number}")
}

/// The key written after all faults have ended.
pub(crate) const FINAL_KEY: &str = "last";
/// The key written after a recovery.
pub(crate) const RECOVERY_KEY: &str = "after";

/// A command that writes `value` to `key`, or deletes the variable if `value` is `None`. With `check_index`, a job or variable must still
/// have that modify index.
fn write_command(key: &str, value: Option<&str>, check_index: Option<u64>) -> Command {
    let Some(value) = value else {
        return Command::Variable(Box::new(VariableChange::Delete { key: variable_key(key), check_index }));
    };
    if key.starts_with(VARIABLE_PREFIX) {
        let items = Sealed { key: KeyId::from(ROOT_KEY), nonce: Vec::new(), bytes: value.as_bytes().to_vec() };
        return Command::Variable(Box::new(VariableChange::Put { key: variable_key(key), items, check_index }));
    }
    if !key.starts_with(JOB_PREFIX) {
        return Command::RegisterNode { node: Box::new(Node { id: key.into(), name: value.to_owned(), ..Node::default() }) };
    }
    let JobKey { namespace, id } = job_key(key);
    // Use a parameterized job, because it creates no evaluations. Nothing here would process them.
    let job = Job { id, namespace, name: value.to_owned(), parameterized_job: Some(ParameterizedJobConfig::default()), ..Job::default() };
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: check_index, eval_priority: None })
}

/// The command that creates the root key, if `command` writes a variable and the key does not exist yet.
fn prerequisite(command: &Command, state: &State) -> Option<Command> {
    let Command::Variable(change) = command else { return None };
    if matches!(**change, VariableChange::Delete { .. }) || state.active_root_key().is_some() {
        return None;
    }
    let wraps = vec![Wrapped { kek: "key:of-nobody".to_owned(), bytes: vec![1] }];
    let new = NewKey { id: KeyId::from(ROOT_KEY), wraps, after: None, activation: Activation::Now };
    Some(Command::Keyring(Box::new(KeyringChange::Put(new))))
}

/// The value that a client's command writes, or `None` for other commands.
pub(crate) fn written_value(command: &Command) -> Option<&str> {
    let name = match command {
        Command::Variable(change) => match &**change {
            VariableChange::Put { items, .. } => std::str::from_utf8(&items.bytes).ok()?,
            VariableChange::Delete { .. } | VariableChange::Reseal(_) => return None,
        },
        Command::RegisterNode { node } => node.name.as_str(),
        Command::RegisterJob(request) => request.job.name.as_str(),
        _ => return None,
    };
    // Filter out the scheduling workload's jobs and nodes, whose names lack the prefix.
    name.starts_with(VALUE_PREFIX).then_some(name)
}

/// The value of `key` and its modify index.
pub(crate) fn read_value(state: &State, key: &str) -> (Option<String>, u64) {
    if key.starts_with(JOB_PREFIX) {
        let job = state.job(&job_key(key));
        return (job.map(|job| job.name.clone()), job.map_or(0, |job| job.job_modify_index));
    }
    if key.starts_with(VARIABLE_PREFIX) {
        let found = state.variable(&variable_key(key));
        let text = found.map(|variable| String::from_utf8_lossy(&variable.items.bytes).into_owned());
        return (text, found.map_or(0, |variable| variable.modify_index));
    }
    (state.node(&key.into()).map(|node| node.name.clone()), 0)
}

/// One client operation.
pub(crate) struct ClientOp {
    pub(crate) client: u64,
    pub(crate) key: String,
    /// For compare-and-swap: the expected value and its modify index.
    pub(crate) swap_from: Option<(Option<String>, u64)>,
    /// Delete the key instead of writing it.
    pub(crate) is_delete: bool,
}

impl World {
    /// Main loop of a client.
    pub(crate) async fn run_client(self: Rc<Self>, number: u64) {
        while !self.faults_ended.get() {
            sleep(Duration::from_millis(self.executor.random_below(self.plan.think_ms))).await;
            // Check again after the sleep. A recovery may follow the faults and lose writes that no survivor had, so these clients must use
            // neither the recovered cluster nor the old one.
            if self.faults_ended.get() {
                return;
            }
            let Some((name, owner, server)) = self.any_server() else { continue };
            let key = key(self.executor.random_below(self.plan.keys));
            let is_delete = key.starts_with(VARIABLE_PREFIX) && self.executor.random_below(4) == 0;
            let op = ClientOp { client: number, key, swap_from: None, is_delete };
            match self.executor.random_below(6) {
                0 | 1 => self.read(op, &name, owner, server).await,
                2 | 3 if supports_swap(&op.key) => {
                    // Take the expected value from this server's local state. If that is stale, another client has written first, and the
                    // swap must fail.
                    let swap_from = Some(read_value(&server.view(), &op.key));
                    let _ = self.write(ClientOp { swap_from, ..op }, &name, owner, server).await;
                }
                _ => {
                    let _ = self.write(op, &name, owner, server).await;
                }
            }
        }
    }

    /// All keys.
    pub(crate) fn keys(&self) -> Vec<String> {
        (0..self.plan.keys).map(key).chain([FINAL_KEY.to_owned()]).collect()
    }

    fn any_server(&self) -> Option<(String, Owner, Consensus)> {
        let hosts = self.hosts.borrow();
        let up: Vec<_> = hosts.values().filter_map(|h| Some((h.name.clone(), h.owner?, h.server.clone()?))).collect();
        let nth = usize::try_from(self.executor.random_below(up.len() as u64)).ok()?;
        up.get(nth).cloned()
    }

    /// Performs one write. Returns its log index if it was acknowledged.
    pub(crate) async fn write(self: &Rc<Self>, op: ClientOp, name: &str, owner: Owner, server: Consensus) -> Option<u64> {
        let ClientOp { client, key, swap_from, is_delete } = op;
        let value = (!is_delete).then(|| format!("{VALUE_PREFIX}{}", self.clients.next_value.replace(self.clients.next_value.get() + 1)));
        let display_value = value.as_deref().unwrap_or("nothing").to_owned();
        let command = write_command(&key, value.as_deref(), swap_from.as_ref().map(|(_, index)| *index));
        let input = match swap_from {
            None => RegisterInput::Write(value.clone()),
            Some((expected, _)) => RegisterInput::Swap { expected, new: value.clone() },
        };
        let call = self.clients.with_history(&key, |history| history.call(client, input.clone()));
        let request = async move {
            if let Some(first) = prerequisite(&command, &server.view()) {
                // Ignore an error here: without a root key, the write below is refused.
                let _ = server.propose(first).await;
            }
            let proposed = server.propose(command).await;
            let view_index = server.view().log_index();
            (proposed, view_index)
        };
        let result = timeout(REQUEST_TIMEOUT, Rc::clone(&self.executor).run_as(owner, request)).await;
        match result {
            Ok(Some((Ok(Proposed { log_index: index, outcome, .. }), view_index))) => {
                self.trace.log(format_args!("client {client} wrote {key}={display_value} at {name}: entry {index}, {outcome:?}"));
                let is_done = !matches!(outcome, Outcome::Refused(_));
                let output = match input {
                    RegisterInput::Swap { .. } => {
                        self.trace.count(if is_done { "swapped" } else { "not swapped" });
                        RegisterOutput::Swapped(is_done)
                    }
                    _ => RegisterOutput::Written,
                };
                let has_no_key = matches!(outcome, Outcome::Refused(Refusal::Variable(VariableRefusal::NoSuchKey(_))));
                self.clients.with_history(&key, |history| if has_no_key { history.discard(call) } else { history.complete(call, output) });
                self.clients.responses.set(self.clients.responses.get() + 1);
                self.clients.max_index.set(self.clients.max_index.get().max(index));
                if view_index < index {
                    self.violated(
                        Invariant::ResponseIsInView,
                        format!("{name} acknowledged entry {index}, but its state is at {view_index}"),
                    );
                }
                value.iter().for_each(|value| self.observer.borrow_mut().on_write_acknowledged(self, index, value));
                if is_delete && is_done {
                    self.trace.count("deleted");
                }
                return Some(index);
            }
            Ok(Some((Err(error), _))) if is_refusal(&error) => {
                self.trace.log(format_args!("client {client} was refused {key}={display_value} at {name}: {error}"));
                self.clients.with_history(&key, |history| history.discard(call));
                value.iter().for_each(|value| self.observer.borrow_mut().on_write_refused(self, value));
            }
            Ok(Some((Err(error), _))) => {
                self.trace.log(format_args!("client {client} wrote {key}={display_value} at {name}, in doubt: {error}"));
                self.trace.count("in doubt");
                self.clients.in_doubt.borrow_mut().push((key, call, value));
            }
            Ok(None) | Err(_) => {
                self.trace.log(format_args!("client {client} wrote {key}={display_value} at {name}, and never heard of it"));
                self.clients.in_doubt.borrow_mut().push((key, call, value));
            }
        }
        None
    }

    async fn read(self: &Rc<Self>, op: ClientOp, name: &str, owner: Owner, server: Consensus) {
        let ClientOp { client, key, .. } = op;
        let seen = self.clients.max_index.get();
        let call = self.clients.with_history(&key, |history| history.call(client, RegisterInput::Read));
        let request = async move { server.linearizable().await };
        match timeout(REQUEST_TIMEOUT, Rc::clone(&self.executor).run_as(owner, request)).await {
            Ok(Some(Ok(view))) => {
                let (found, _) = read_value(&view, &key);
                self.clients.read_values.borrow_mut().extend(found.clone());
                self.trace.log(format_args!("client {client} read {key}={found:?} at {name}: index {}", view.log_index()));
                if view.log_index() < seen {
                    let text = format!("{name} read at index {}, but an earlier response had index {seen}", view.log_index());
                    self.violated(Invariant::ReadsNeverGoBack, text);
                }
                self.clients.max_index.set(self.clients.max_index.get().max(view.log_index()));
                self.clients.responses.set(self.clients.responses.get() + 1);
                self.clients.with_history(&key, |history| history.complete(call, RegisterOutput::Read(found)));
            }
            _ => {
                self.trace.log(format_args!("client {client} could not read {key} at {name}"));
                self.clients.with_history(&key, |history| history.discard(call));
            }
        }
    }

    /// Checks that the clients' history is linearizable.
    pub(crate) fn check_history(&self) {
        // Drop writes with an unknown outcome that no read observed: they cannot affect the verdict, and each would double the search. Keys
        // with compare-and-swap are exempt, because such a write may have made a swap fail.
        let found = self.clients.read_values.borrow();
        let unseen = self
            .clients
            .in_doubt
            .take()
            .into_iter()
            .filter(|(key, _, value)| !supports_swap(key) && value.as_ref().is_none_or(|value| !found.contains(value)));
        unseen.for_each(|(key, call, _)| self.clients.with_history(&key, |history| history.discard(call)));
        for (key, history) in &*self.clients.histories.borrow() {
            let operations = history.operations();
            match check(&Register::<String>::default(), &operations, MAX_CHECK_STEPS) {
                Verdict::Linearizable(_) => {}
                Verdict::Violation(found) => self.violated(Invariant::Linearizable, format!("{key}: {}", found.describe(&operations))),
                Verdict::GaveUp => {
                    self.trace.count("history too long");
                    self.trace.log(format_args!("the history of {key} is too long to check"));
                }
            }
        }
    }
}

impl Clients {
    pub(crate) fn with_history<T>(&self, key: &str, change: impl FnOnce(&mut KeyHistory) -> T) -> T {
        change(self.histories.borrow_mut().entry(key.to_owned()).or_default())
    }
}

/// Whether the command definitely was not applied and never will be.
fn is_refusal(error: &ProposeError) -> bool {
    !matches!(
        error,
        ProposeError::Timeout { .. } | ProposeError::OutcomeUnknown { .. } | ProposeError::Interrupted { .. } | ProposeError::Behind { .. }
    )
}
