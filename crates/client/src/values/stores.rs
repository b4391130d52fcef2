//! Polls external stores (Vault and Consul). One poller per store reads each value that templates need, when it is first requested and
//! periodically.
//!
//! Cached values are kept while a store is unavailable. Missing or failing values are retried sooner than the rest.

pub(crate) mod consul;
mod vault;

use super::{Values, Why, table::Key};
use crate::config::StoreSettings;
use bytes::Bytes;
use floe_https::{
    TrustError,
    service::{self, Answer, CallError, Service, Terms},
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
const DEADLINE: Duration = Duration::from_secs(8);
/// The timeout for establishing a connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(4);
/// Maximum response size. Consul sends a whole tree in one response, base64-encoded.
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// Initial retry delay for missing or failing values. It doubles with each retry.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Normalizes a store's address to the origin that request URLs start with.
///
/// # Errors
/// A description of the problem that starts with the option's name.
pub fn address(text: &str) -> Result<String, String> {
    service::origin(text, "secrets")
}

/// Why a value could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The store as a whole is unavailable.
    Away(String),
    /// This request failed, but may succeed later.
    Trouble(String),
    /// This request failed permanently.
    Refused(String),
}

impl Failure {
    pub(crate) fn why(&self) -> Why {
        match self {
            Failure::Away(why) | Failure::Trouble(why) => Why::Trouble(why.clone()),
            Failure::Refused(why) => Why::Refused(why.clone()),
        }
    }

    /// Prefixes the message with `context`.
    pub(crate) fn of(self, who: &str) -> Failure {
        let named = |why: String| format!("{who}: {why}");
        match self {
            Failure::Away(why) => Failure::Away(named(why)),
            Failure::Trouble(why) => Failure::Trouble(named(why)),
            Failure::Refused(why) => Failure::Refused(named(why)),
        }
    }
}

/// Which values a polling round reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Round {
    /// Newly requested values.
    New,
    /// New, missing and failing values.
    NotWell,
    All,
}

/// The schedule of polling rounds.
struct Pace {
    interval: Duration,
    pause: Duration,
    /// When all values are polled next.
    all: Instant,
    /// When missing or failing values are retried next, if there are any.
    again: Option<Instant>,
}

impl Pace {
    fn new(interval: Duration, now: Instant) -> Pace {
        Pace { interval, pause: FIRST_PAUSE, all: now + interval, again: None }
    }

    fn round(&self, now: Instant) -> Round {
        if now >= self.all {
            Round::All
        } else if self.again.is_some_and(|again| now >= again) {
            Round::NotWell
        } else {
            Round::New
        }
    }

    /// Schedules the next rounds after one has finished.
    fn after(&mut self, round: Round, is_well: bool, now: Instant) {
        match round {
            Round::New => self.pause = FIRST_PAUSE,
            Round::NotWell => {}
            Round::All => self.all = now + self.interval,
        }
        let pause = self.pause.min(self.interval);
        self.again = (!is_well).then(|| now + pause);
        self.pause = pause * 2;
    }

    fn next(&self) -> Instant {
        self.again.map_or(self.all, |again| again.min(self.all))
    }
}

/// Polls one store.
struct Looker {
    store: Store,
    settings: StoreSettings,
    /// Recreated after an outage, because the CA certificates may have changed.
    service: Option<Arc<Service>>,
    mounts: vault::Mounts,
}

impl Values {
    /// Keeps the values requested from a store current until `stop`.
    pub(crate) async fn look_into(self, store: Store, settings: StoreSettings, stop: CancellationToken) {
        stop.run_until_cancelled(self.look(Looker::new(store, settings))).await;
    }

    async fn look(self, mut looker: Looker) {
        let (store, mut wanted) = (looker.store, self.wanted.subscribe());
        let mut pace = Pace::new(looker.settings.poll_interval, Instant::now());
        loop {
            wanted.borrow_and_update();
            let round = pace.round(Instant::now());
            let due = self.lock().of_store(store, round);
            if round != Round::New || !due.is_empty() {
                let read = looker.read_all(due).await;
                let now = Instant::now();
                let news = read.into_iter().filter(|(key, read)| self.lock().take_read(key, read.clone(), now)).count();
                pace.after(round, self.lock().is_well(store), now);
                if news > 0 {
                    self.found.send_modify(|n| *n += 1);
                }
            }
            tokio::select! {
                () = tokio::time::sleep_until(pace.next()) => {}
                // The sender is in `self`, so this fires only on a change.
                _ = wanted.changed() => {}
            }
        }
    }
}

impl Looker {
    fn new(store: Store, settings: StoreSettings) -> Self {
        Self { store, settings, service: None, mounts: vault::Mounts::default() }
    }

    /// Reads all these values in batches. If a whole batch finds the store unavailable, the remaining ones are skipped. A single unreadable
    /// value does
    /// not affect the others.
    async fn read_all(&mut self, due: Vec<(Key, bool)>) -> Vec<(Key, Result<Found, Failure>)> {
        let mut read = Vec::with_capacity(due.len());
        let mut away = None;
        for some in due.chunks(MAX_CALLS) {
            let service = match &away {
                None => self.open().await,
                Some(away) => Err(Failure::clone(away)),
            };
            let one = |(key, is_known): &(Key, bool)| {
                let (looker, service, key, is_known) = (&*self, service.clone(), key.clone(), *is_known);
                async move {
                    let read = match service {
                        Ok(service) => looker.read(&service, &key.1, is_known).await,
                        Err(failure) => Err(failure),
                    };
                    (key, read)
                }
            };
            let answers: Vec<(Key, Result<Found, Failure>)> = join_all(some.iter().map(one)).await;
            let is_away = answers.iter().all(|(_, read)| matches!(read, Err(Failure::Away(_))));
            away = away.or_else(|| answers.first().and_then(|(_, read)| read.clone().err()).filter(|_| is_away));
            read.extend(answers);
        }
        if let Some(away) = away {
            tracing::debug!(store = %self.store, why = ?away, "failed to read from Vault or Consul");
            self.service = None;
        }
        read
    }

    /// Returns the HTTP client, creating it if needed. No request is made.
    async fn open(&mut self) -> Result<Arc<Service>, Failure> {
        if let Some(service) = &self.service {
            return Ok(service.clone());
        }
        let service = connect(self.store, self.settings.clone()).await?;
        Ok(self.service.insert(Arc::new(service)).clone())
    }

    async fn read(&self, service: &Service, dependency: &Dependency, is_known: bool) -> Result<Found, Failure> {
        let read = match dependency {
            Dependency::Secret(path) => vault::secret(service, &self.mounts, path, is_known).await,
            Dependency::Key(path) => consul::key(service, path).await,
            Dependency::Tree(folder) => consul::tree(service, folder).await,
            Dependency::ConsulService(name) => consul::instances(service, name).await,
            Dependency::ConsulServices => consul::names(service).await,
            Dependency::Variable(_)
            | Dependency::Variables(_)
            | Dependency::Vault(_)
            | Dependency::Service(_)
            | Dependency::Services
            | Dependency::File(_) => Ok(Found::Absent),
        };
        read.map_err(|failure| failure.of(&format!("{} at {}", self.store, service.origin())))
    }
}

/// Loads the CA certificates for a store. No connection is made yet.
pub(crate) async fn connect(store: Store, settings: StoreSettings) -> Result<Service, Failure> {
    let opened = tokio::task::spawn_blocking(move || {
        let terms = match store {
            Store::Vault => vault::terms(&settings),
            Store::Consul => consul::terms(&settings),
        };
        Service::new(settings.address, settings.ca_file.as_deref(), &settings.tls, terms)
    });
    opened.await.map_err(|e| Failure::Away(e.to_string()))?.map_err(|error| {
        Failure::Away(match error {
            TrustError::Named { path, why } => format!("{}.ca_file {path}: {why}", store.block()),
            other => other.to_string(),
        })
    })
}

/// The HTTP client settings for a store that expects its token in this header.
fn terms(settings: &StoreSettings, token_header: &'static str, headers: Vec<(&'static str, String)>) -> Terms {
    Terms {
        token_header,
        token_file: settings.token_file.clone(),
        headers,
        connect_deadline: CONNECT_DEADLINE,
        deadline: DEADLINE,
        max_answer_bytes: MAX_ANSWER_BYTES,
        keeps_connections: true,
    }
}

/// Sends a GET request; `None` means not found. `error_text` extracts the store's error message, and `permission` describes what the token
/// needs.
async fn get(service: &Service, path: &str, words: fn(&Answer) -> String, right: &str) -> Result<Option<Answer>, Failure> {
    judge(service.call(Method::GET, path, Bytes::new()).await, words, right)
}

/// Classifies a response by its status, as [`get`] does.
pub(crate) fn judge(result: Result<Answer, CallError>, words: fn(&Answer) -> String, right: &str) -> Result<Option<Answer>, Failure> {
    let answer = match result {
        Ok(answer) => answer,
        Err(error @ CallError::TooLarge(_)) => return Err(Failure::Trouble(error.to_string())),
        Err(error) => return Err(Failure::Away(error.to_string())),
    };
    let said = || Some(words(&answer)).filter(|words| !words.is_empty()).map(|words| format!(": {words}")).unwrap_or_default();
    match answer.status {
        200 | 204 => Ok(Some(answer)),
        404 => Ok(None),
        300..=399 => {
            let place = answer.location.as_deref().map(|place| answer.clean(place)).unwrap_or_default();
            Err(Failure::Away(format!("it redirects to {place:?}: configure the final address")))
        }
        403 => Err(Failure::Trouble(format!("it returned 403{} (a valid token with {right} is needed)", said()))),
        status @ (429 | 500..=599) => Err(Failure::Away(format!("it returned {status}{}", said()))),
        status => Err(Failure::Trouble(format!("it returned {status}{}", said()))),
    }
}

/// Percent-encodes a path for use in a URL.
pub(crate) fn encoded(path: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(path, ENCODED).to_string()
}

#[cfg(test)]
mod tests;
