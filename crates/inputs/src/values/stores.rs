//! Polls external stores (Vault and Consul). One poller per store reads each value that templates need, when it is first requested and
//! periodically.
//!
//! Cached values are kept while a store is unavailable. Missing or failing values are retried sooner than the rest.

pub mod consul;
mod vault;

use super::{MissingReason, Values, table::Key};
use crate::settings::StoreSettings;
use bytes::Bytes;
use floe_errors::Backoff;
use floe_https::{
    TrustError,
    service::{self, CallError, Response, Service, ServiceOptions},
};
use floe_template::{Dependency, Found, Store};
use futures::future::join_all;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent requests to a store.
const MAX_CALLS: usize = 8;
/// The timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum response size. Consul sends a whole tree in one response, base64-encoded.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Initial retry delay for missing or failing values. It doubles with each retry.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);

/// Normalizes a store's address to the origin that request URLs start with.
///
/// # Errors
/// A description of the problem that starts with the option's name.
pub fn address(text: &str) -> Result<String, String> {
    service::origin(text, "secrets")
}

/// Why a value could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The store as a whole is unavailable.
    Unavailable(String),
    /// This request failed, but may succeed later.
    Transient(String),
    /// This request failed permanently.
    Refused(String),
}

impl Failure {
    /// The failure as templates report it.
    pub fn reason(&self) -> MissingReason {
        match self {
            Failure::Unavailable(message) | Failure::Transient(message) => MissingReason::Failed(message.clone()),
            Failure::Refused(message) => MissingReason::Refused(message.clone()),
        }
    }

    /// Prefixes the message with `context`.
    pub(crate) fn with_context(self, context: &str) -> Failure {
        let prefixed = |message: String| format!("{context}: {message}");
        match self {
            Failure::Unavailable(message) => Failure::Unavailable(prefixed(message)),
            Failure::Transient(message) => Failure::Transient(prefixed(message)),
            Failure::Refused(message) => Failure::Refused(prefixed(message)),
        }
    }
}

/// Which values a polling round reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// Newly requested values.
    New,
    /// New, missing and failing values.
    Unhealthy,
    All,
}

/// The schedule of polling rounds.
struct Schedule {
    interval: Duration,
    backoff: Backoff,
    /// When all values are polled next.
    next_full: Instant,
    /// When missing or failing values are retried next, if there are any.
    next_retry: Option<Instant>,
}

impl Schedule {
    fn new(interval: Duration, now: Instant) -> Schedule {
        Schedule { interval, backoff: Backoff::new(INITIAL_BACKOFF.min(interval), interval), next_full: now + interval, next_retry: None }
    }

    fn round(&self, now: Instant) -> Round {
        if now >= self.next_full {
            Round::All
        } else if self.next_retry.is_some_and(|next_retry| now >= next_retry) {
            Round::Unhealthy
        } else {
            Round::New
        }
    }

    /// Schedules the next rounds after one has finished.
    fn finish_round(&mut self, round: Round, is_healthy: bool, now: Instant) {
        match round {
            Round::New => self.backoff.reset(),
            Round::Unhealthy => {}
            Round::All => self.next_full = now + self.interval,
        }
        let backoff = self.backoff.advance();
        self.next_retry = (!is_healthy).then(|| now + backoff);
    }

    fn next(&self) -> Instant {
        self.next_retry.map_or(self.next_full, |next_retry| next_retry.min(self.next_full))
    }
}

/// Polls one store.
struct Poller {
    store: Store,
    settings: StoreSettings,
    /// Recreated after an outage, because the CA certificates may have changed.
    service: Option<Arc<Service>>,
    mounts: vault::Kv2Mounts,
}

impl Values {
    /// Keeps the values requested from a store current until `stop`.
    pub async fn poll_store(self, store: Store, settings: StoreSettings, stop: CancellationToken) {
        stop.run_until_cancelled(self.poll_loop(Poller::new(store, settings))).await;
    }

    async fn poll_loop(self, mut poller: Poller) {
        let (store, mut demand) = (poller.store, self.demand.subscribe());
        let mut schedule = Schedule::new(poller.settings.poll_interval, Instant::now());
        loop {
            demand.borrow_and_update();
            let round = schedule.round(Instant::now());
            let due = self.lock().due_in_store(store, round);
            if round != Round::New || !due.is_empty() {
                let read = poller.read_all(due).await;
                let now = Instant::now();
                let changed = read.into_iter().filter(|(key, read)| self.lock().apply_read(key, read.clone(), now)).count();
                schedule.finish_round(round, self.lock().is_healthy(store), now);
                if changed > 0 {
                    self.updates.send_modify(|n| *n += 1);
                }
            }
            tokio::select! {
                () = tokio::time::sleep_until(schedule.next()) => {}
                // The sender is in `self`, so this fires only on a change.
                _ = demand.changed() => {}
            }
        }
    }
}

impl Poller {
    fn new(store: Store, settings: StoreSettings) -> Self {
        Self { store, settings, service: None, mounts: vault::Kv2Mounts::default() }
    }

    /// Reads all these values in batches. If a whole batch finds the store unavailable, the remaining ones are skipped. A single unreadable
    /// value does not affect the others.
    async fn read_all(&mut self, due: Vec<(Key, bool)>) -> Vec<(Key, Result<Found, Failure>)> {
        let mut read = Vec::with_capacity(due.len());
        let mut outage = None;
        for batch in due.chunks(MAX_CALLS) {
            let service = match &outage {
                None => self.client().await,
                Some(outage) => Err(Failure::clone(outage)),
            };
            let read_one = |(key, was_read_before): &(Key, bool)| {
                let (poller, service, key, was_read_before) = (&*self, service.clone(), key.clone(), *was_read_before);
                async move {
                    let read = match service {
                        Ok(service) => poller.read(&service, &key.1, was_read_before).await,
                        Err(failure) => Err(failure),
                    };
                    (key, read)
                }
            };
            let batch_results: Vec<(Key, Result<Found, Failure>)> = join_all(batch.iter().map(read_one)).await;
            let is_outage = batch_results.iter().all(|(_, read)| matches!(read, Err(Failure::Unavailable(_))));
            outage = outage.or_else(|| batch_results.first().and_then(|(_, read)| read.clone().err()).filter(|_| is_outage));
            read.extend(batch_results);
        }
        if let Some(outage) = outage {
            tracing::debug!(store = %self.store, why = ?outage, "failed to read from Vault or Consul");
            self.service = None;
        }
        read
    }

    /// Returns the HTTP client, creating it if needed. No request is made.
    async fn client(&mut self) -> Result<Arc<Service>, Failure> {
        if let Some(service) = &self.service {
            return Ok(service.clone());
        }
        let service = connect(self.store, self.settings.clone()).await?;
        Ok(self.service.insert(Arc::new(service)).clone())
    }

    async fn read(&self, service: &Service, dependency: &Dependency, was_read_before: bool) -> Result<Found, Failure> {
        let read = match dependency {
            Dependency::Secret(path) => vault::secret(service, &self.mounts, path, was_read_before).await,
            Dependency::Key(path) => consul::key(service, path).await,
            Dependency::Tree(prefix) => consul::tree(service, prefix).await,
            Dependency::ConsulService(name) => consul::instances(service, name).await,
            Dependency::ConsulServices => consul::names(service).await,
            Dependency::Variable(_)
            | Dependency::Variables(_)
            | Dependency::VariableTree(_)
            | Dependency::Vault(_)
            | Dependency::Service(_)
            | Dependency::Services
            | Dependency::File(_) => Ok(Found::Absent),
        };
        read.map_err(|failure| failure.with_context(&format!("{} at {}", self.store, service.origin())))
    }
}

/// Loads the CA certificates for a store. No connection is made yet.
pub async fn connect(store: Store, settings: StoreSettings) -> Result<Service, Failure> {
    let opened = floe_node::spawn_blocking(move || {
        let client_options = match store {
            Store::Vault => vault::client_options(&settings),
            Store::Consul => consul::client_options(&settings),
        };
        Service::new(settings.address, settings.ca_file.as_deref(), &settings.tls, client_options)
    });
    opened.await.map_err(|e| Failure::Unavailable(e.to_string()))?.map_err(|error| {
        Failure::Unavailable(match error {
            TrustError::CaFile { path, reason: message } => format!("{}.ca_file {path}: {message}", store.block()),
            other => other.to_string(),
        })
    })
}

/// The HTTP client settings for a store that expects its token in this header.
fn client_options(settings: &StoreSettings, token_header: &'static str, headers: Vec<(&'static str, String)>) -> ServiceOptions {
    ServiceOptions {
        token_header,
        token_file: settings.token_file.clone(),
        headers,
        connect_timeout: CONNECT_TIMEOUT,
        timeout: REQUEST_TIMEOUT,
        max_response_bytes: MAX_RESPONSE_BYTES,
        keep_alive: true,
    }
}

/// Sends a GET request; `None` means not found. `error_text` extracts the store's error message, and `permission` describes what the token
/// needs.
async fn get(service: &Service, path: &str, error_text: fn(&Response) -> String, permission: &str) -> Result<Option<Response>, Failure> {
    classify(service.call(Method::GET, path, Bytes::new()).await, error_text, permission)
}

/// Classifies a response by its status, as [`get`] does.
pub(crate) fn classify(
    result: Result<Response, CallError>,
    error_text: fn(&Response) -> String,
    permission: &str,
) -> Result<Option<Response>, Failure> {
    let response = match result {
        Ok(response) => response,
        Err(error @ CallError::TooLarge(_)) => return Err(Failure::Transient(error.to_string())),
        Err(error) => return Err(Failure::Unavailable(error.to_string())),
    };
    let details = || {
        Some(error_text(&response))
            .filter(|error_text| !error_text.is_empty())
            .map(|error_text| format!(": {error_text}"))
            .unwrap_or_default()
    };
    match response.status {
        200 | 204 => Ok(Some(response)),
        404 => Ok(None),
        300..=399 => {
            let location = response.location.as_deref().map(|location| response.sanitize(location)).unwrap_or_default();
            Err(Failure::Unavailable(format!("it redirects to {location:?}: configure the final address")))
        }
        403 => Err(Failure::Transient(format!("it returned 403{} (a valid token with {permission} is needed)", details()))),
        status @ (429 | 500..=599) => Err(Failure::Unavailable(format!("it returned {status}{}", details()))),
        status => Err(Failure::Transient(format!("it returned {status}{}", details()))),
    }
}

/// Percent-encodes a path for use in a URL.
pub(crate) fn encode_path(path: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(path, ENCODED).to_string()
}

#[cfg(test)]
mod tests;
