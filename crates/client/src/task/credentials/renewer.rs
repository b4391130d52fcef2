//! Obtains and renews a task's tokens, and makes its templates' Vault requests. Once the task runs, a failure is only reported and retried.

use super::{
    Context,
    secret_blocks::InUse,
    storage::{Storage, VAULT_TOKEN_FILE},
};
use crate::{
    events::{Event, TemplateEvent, send},
    task::error::LaunchError,
};
use floe_errors::Backoff;
use floe_inputs::{
    values::{Reader, Values, stores::Failure},
    vault::{self, Session, Token, lease::Lease},
};
use floe_model::{Allocation, Nanos, StringMap, Task, Timestamp, condition::Condition, identity::VAULT_NAME};
use floe_node::{
    clock, jitter,
    link::{Link, LinkError},
};
use floe_template::{Found, Store, VaultRequest};
use futures::future::OptionFuture;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{mpsc, watch};

const RECORD_FILE: &str = "tokens.json";
/// The delay after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct TokenState {
    /// Workload identity tokens, by identity name.
    identities: BTreeMap<String, Token>,
    vault: vault::SessionState,
}

/// The current tokens.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Tokens {
    /// Workload identity tokens, by identity name.
    pub(super) identities: StringMap,
    pub(super) vault: Option<String>,
}

pub(super) struct Renewer {
    pub(super) task: Task,
    /// Set once the `secret` blocks are resolved.
    pub(super) in_use: Arc<OnceLock<InUse>>,
    /// Whether the process was last found to hold a leased secret that has been replaced.
    has_replaced_secret: bool,
    link: Link,
    values: Values,
    reader: Reader,
    storage: Storage,
    events: mpsc::Sender<Event>,
    session: Option<Session>,
    saved: TokenState,
    /// The state as last written to the record file.
    stored: TokenState,
    /// The tokens as last written to their files, by path.
    written: StringMap,
    /// Whether the wait for a token has been reported in the task's events.
    has_reported: bool,
    /// Whether each condition was last reported as open, by name.
    conditions: BTreeMap<&'static str, bool>,
}

impl Renewer {
    pub(super) async fn load(alloc: &Allocation, task: &Task, storage: Storage, context: Context<'_>) -> Result<Renewer, LaunchError> {
        let session = match (task.vault_login(), context.host.config.stores.get(&Store::Vault)) {
            (Some(block), Some(settings)) => Some(Session::new(settings, &context.host.config.vault_login, block)),
            (Some(_), None) => return Err("the task has a vault block, but this agent's configuration has none".to_owned().into()),
            (None, _) => None,
        };
        let saved: TokenState = storage.load(RECORD_FILE).await?;
        Ok(Renewer {
            task: task.clone(),
            in_use: Arc::default(),
            has_replaced_secret: false,
            link: context.link.clone(),
            values: context.values.clone(),
            reader: Reader::of(alloc, &task.name),
            storage,
            events: context.events.clone(),
            session,
            stored: saved.clone(),
            saved,
            written: StringMap::new(),
            has_reported: false,
            conditions: BTreeMap::new(),
        })
    }

    pub(super) fn tokens(&self) -> Tokens {
        let identities = self.saved.identities.iter().map(|(name, token)| (name.clone(), token.secret.clone())).collect();
        Tokens { identities, vault: self.saved.vault.token.as_ref().map(|token| token.secret.clone()) }
    }

    /// The environment variables that hold tokens.
    pub(super) fn variables(&self) -> StringMap {
        let Tokens { identities, vault } = self.tokens();
        let exported = self.task.exposed_identities().filter(|identity| identity.env);
        let mut vars: StringMap = exported.filter_map(|i| Some((i.env_name(), identities.get(&i.name)?.clone()))).collect();
        if self.task.vault_login().is_some_and(|block| block.env != Some(false)) {
            vars.extend(vault.map(|token| ("VAULT_TOKEN".to_owned(), token)));
            vars.extend(self.session.as_ref().and_then(Session::namespace).map(|name| ("VAULT_NAMESPACE".to_owned(), name.to_owned())));
        }
        vars
    }

    fn files(&self) -> StringMap {
        let Tokens { identities, vault } = self.tokens();
        let in_files = self.task.exposed_identities().filter(|identity| identity.file);
        let has_file = self.task.vault_login().is_some_and(|block| block.disable_file != Some(true));
        let vault = vault.filter(|_| has_file).map(|token| (VAULT_TOKEN_FILE.to_owned(), token));
        in_files.filter_map(|identity| Some((identity.file_path(), identities.get(&identity.name)?.clone()))).chain(vault).collect()
    }

    /// Gets fresh tokens for a start. During an outage it uses saved ones that have not expired, or else waits.
    pub(super) async fn obtain(&mut self) -> Result<(), LaunchError> {
        self.saved.identities.values_mut().for_each(|token| token.lease.make_due(clock::now()));
        self.saved.vault.revalidate(clock::now());
        let mut backoff = BACKOFF;
        loop {
            match self.renew_tokens().await {
                Err(Failure::Unavailable(reason)) if !self.has_valid_tokens() => {
                    // Report only from the second failure on, because the first may just be a leader election.
                    if backoff != BACKOFF {
                        self.report(format!("Waiting for a token: {reason}")).await;
                    }
                }
                Ok(()) | Err(Failure::Unavailable(_)) => return self.store().await,
                Err(failure) => return Err(LaunchError { message: failure.reason().to_string(), fatal: false }),
            }
            tokio::time::sleep(backoff.advance()).await;
        }
    }

    fn has_valid_tokens(&self) -> bool {
        let is_valid = |token: Option<&Token>| token.is_some_and(|token| !token.lease.is_expired(clock::now()));
        self.task.exposed_identities().all(|identity| is_valid(self.saved.identities.get(&identity.name)))
            && (self.session.is_none() || is_valid(self.saved.vault.token.as_ref()))
    }

    /// Runs until it is cancelled.
    pub(super) async fn run(mut self, tokens: watch::Sender<Tokens>) {
        let (mut request_changes, mut backoff) = (self.values.demand(), BACKOFF);
        loop {
            let started = clock::now();
            let renewed = self.renew_tokens().await.map_err(|failure| failure.reason().to_string());
            // The task is notified of a token only once it is in its file.
            let stored = self.store().await.map_err(|error| error.message);
            if stored.is_ok() && *tokens.borrow() != self.tokens() {
                tokens.send_replace(self.tokens());
            }
            request_changes.borrow_and_update();
            let requests = self.values.vault_requests(&self.reader);
            let (all_served, lease_error) = self.serve_vault_requests(&requests).await;
            let outcome = renewed.and(stored);
            let token_error = outcome.as_ref().err().map(|reason| format!("Failed to renew a token; the task keeps running: {reason}"));
            let error = token_error.or(lease_error);
            let now = clock::now();
            let has_expired = error.is_some() && self.leases(&requests).any(|lease| lease.is_due(now) && lease.is_expired(now));
            self.report_renewal(error).await;
            self.set_condition(Condition::Expired, has_expired.then(|| "A token or lease has expired".to_owned())).await;
            let retry = (outcome.is_err() || !all_served).then(|| clock::now().plus(Nanos::from_std(backoff.advance())));
            if retry.is_none() {
                backoff.reset();
            }
            let wake =
                self.leases(&requests).filter_map(|lease| lease.due()).filter(|due| retry.is_none() || *due > started).chain(retry).min();
            self.sleep(wake, &mut request_changes, &requests).await;
        }
    }

    /// Returns at `wake`, or when the templates make a new request.
    async fn sleep(&self, wake: Option<Timestamp>, request_changes: &mut watch::Receiver<u64>, served: &BTreeMap<VaultRequest, bool>) {
        let mut served = served.clone();
        loop {
            tokio::select! {
                Some(()) = OptionFuture::from(wake.map(|wake| tokio::time::sleep_until(clock::instant(wake)))) => return,
                Ok(()) = request_changes.changed(), if self.session.is_some() => {}
                else => std::future::pending().await,
            }
            // Treat a request that was dropped and made again as new, because it has lost its response.
            let requests = self.values.vault_requests(&self.reader);
            let is_new = |request: &VaultRequest| !served.contains_key(request) || self.cached_response(request).is_some();
            if requests.iter().any(|(request, has_response)| !has_response && is_new(request)) {
                return;
            }
            served = requests;
        }
    }

    fn leases(&self, requests: &BTreeMap<VaultRequest, bool>) -> impl Iterator<Item = Lease> {
        let tokens = self.saved.identities.values().chain(&self.saved.vault.token).map(|token| token.lease);
        let responses = requests.keys().filter_map(|request| Some(self.saved.vault.response(request)?.lease));
        tokens.chain(responses)
    }

    /// Renews the tokens that are due. A server outage does not delay Vault's token, nor the reverse.
    async fn renew_tokens(&mut self) -> Result<(), Failure> {
        let identities = self.renew_identities().await;
        identities.and(self.renew_vault_token().await)
    }

    async fn renew_identities(&mut self) -> Result<(), Failure> {
        let exposed: Vec<_> = self.task.exposed_identities().map(|identity| (identity.name.clone(), identity.ttl)).collect();
        for (name, ttl) in exposed {
            let now = clock::now();
            if self.saved.identities.get(&name).is_none_or(|token| token.lease.is_due(now)) {
                let secret = sign(&self.link, &self.reader, &name).await?;
                self.saved.identities.insert(name, Token { secret, lease: Lease::granted(now, ttl.0 / 1_000_000_000, true, jitter()) });
            }
        }
        Ok(())
    }

    async fn renew_vault_token(&mut self) -> Result<(), Failure> {
        let Some(session) = &mut self.session else { return Ok(()) };
        if session.renew_token(&mut self.saved.vault).await? {
            return Ok(());
        }
        session.log_in(&mut self.saved.vault, &sign(&self.link, &self.reader, VAULT_NAME).await?).await
    }

    /// The saved response, unless it has expired.
    fn cached_response(&self, request: &VaultRequest) -> Option<&vault::CachedResponse> {
        self.saved.vault.response(request).filter(|cached| !cached.lease.is_expired(clock::now()))
    }

    /// Sends the Vault requests that are due, and delivers the responses to the templates. Returns whether every request has a current
    /// response, and the error of a lease that could not be renewed.
    async fn serve_vault_requests(&mut self, requests: &BTreeMap<VaultRequest, bool>) -> (bool, Option<String>) {
        let found = |response: serde_json::Value| Found::Vault(Arc::new(response));
        let (mut results, mut outage, mut all_served, mut lease_error) = (Vec::new(), None, true, None);
        for (request, has_response) in requests {
            let cached = self.cached_response(request).map(|cached| (found(cached.response.clone()), cached.lease.is_due(clock::now())));
            let Some(session) = &mut self.session else { break };
            let result = match (&cached, &outage) {
                (Some((response, false)), _) => Ok(response.clone()),
                // Skip the remaining requests after an outage, so that a round waits for at most one timeout.
                (_, Some(outage)) => Err(Failure::clone(outage)),
                (_, None) => session.refresh(&mut self.saved.vault, request).await.map(|response| response.map_or(Found::Absent, found)),
            };
            if let Err(failure @ Failure::Unavailable(_)) = &result {
                outage = Some(failure.clone());
                results.extend(cached.filter(|_| !has_response).map(|(response, _)| (request, Ok(response))));
            }
            if let Err(failure) = &result
                && self.saved.vault.response(request).is_some_and(|saved| saved.lease.is_at_risk(clock::now()))
            {
                lease_error = Some(format!("Failed to renew secret {}; the task keeps running: {}", request.path, failure.reason()));
            }
            all_served &= matches!(result, Ok(Found::Vault(_)));
            results.push((request, result));
        }
        self.saved.vault.prune(requests.keys());
        // Save before delivering: a new secret may restart the task, which must then get the same secret again.
        all_served &= self.store().await.is_ok();
        results.into_iter().for_each(|(request, result)| self.values.deliver(&self.reader, request, result));
        (all_served, lease_error)
    }

    /// Writes the record and the token files that have changed.
    async fn store(&mut self) -> Result<(), LaunchError> {
        if self.saved != self.stored {
            self.storage.save(RECORD_FILE, self.saved.clone()).await?;
            self.stored.clone_from(&self.saved);
        }
        let mut changed = self.files();
        changed.retain(|path, token| self.written.get(path) != Some(token));
        if !changed.is_empty() {
            self.storage.write_tokens(changed.clone()).await?;
            self.written.extend(changed);
        }
        Ok(())
    }

    /// Reports a failed renewal. A replaced secret comes first, because only a restart helps.
    async fn report_renewal(&mut self, error: Option<String>) {
        let replaced = self.in_use.get().and_then(|in_use| in_use.replaced(&self.task, &self.saved.vault));
        let replaced =
            replaced.map(|name| format!("The lease of secret {name:?} can no longer be renewed; restart the task to give it a new one"));
        if replaced.is_some() && !self.has_replaced_secret && self.conditions.get(Condition::RenewalFailed.name()) == Some(&true) {
            // Close the condition first, or it would keep the message of an outage that is over.
            self.set_condition(Condition::RenewalFailed, None).await;
        }
        self.has_replaced_secret = replaced.is_some();
        self.set_condition(Condition::RenewalFailed, replaced.or(error)).await;
    }

    /// Reports when a condition opens or closes, but not each new cause.
    async fn set_condition(&mut self, condition: Condition, message: Option<String>) {
        if self.conditions.insert(condition.name(), message.is_some()) == Some(message.is_some()) {
            return;
        }
        if let Some(message) = &message {
            tracing::warn!(alloc = %self.reader.alloc, task = %self.task.name, "{message}");
        }
        send(&self.events, Event::Templates(self.task.name.clone(), TemplateEvent::Condition(condition, message))).await;
    }

    async fn report(&mut self, message: String) {
        if !std::mem::replace(&mut self.has_reported, true) {
            tracing::warn!(alloc = %self.reader.alloc, task = %self.task.name, "{message}");
            send(&self.events, Event::Templates(self.task.name.clone(), TemplateEvent::TokenError(message))).await;
        }
    }
}

pub(super) async fn sign(link: &Link, reader: &Reader, name: &str) -> Result<String, Failure> {
    link.sign_identity(&reader.alloc, &reader.workload.task, name).await.map_err(|error| match error {
        LinkError::Refused { status: StatusCode::FORBIDDEN, .. } => Failure::Refused(error.to_string()),
        _ => Failure::Unavailable(error.to_string()),
    })
}
