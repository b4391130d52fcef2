//! Decides when and in which steps Caddy's configuration is reloaded.

use super::{certificates::Plan, proxy::Proxy};
use floe_catalog::{
    caddy::{
        self, Certificates, Features, Inputs, OLDEST_SUPPORTED, Settings, VERSION_PROBE,
        request_log::{self, Logging},
    },
    ingress::Routes,
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How long a reload for new host names or certificates waits for ACME orders in progress. A reload cancels those orders, and the CA counts
/// each new attempt.
const ORDER_WAIT: Duration = Duration::from_secs(20);
/// How long such a reload waits for the issuer's orders on a node that forwards challenges. A reload may close the CA's connection, which
/// fails the order. Longer than [`ORDER_WAIT`], at the end of which the issuer starts more orders.
const FORWARD_WAIT: Duration = Duration::from_secs(30);
/// How long Caddy gets to read its own certificates, which it does in the background.
const READ_WAIT: Duration = Duration::from_secs(3);

/// How long Caddy runs without a request log that it could not open. Each attempt is a reload.
const LOG_RETRY: Duration = Duration::from_secs(600);

/// The issuer's orders, as another node infers them from the certificates that are due.
#[derive(Default)]
struct RemoteOrders {
    since: Option<Instant>,
    /// The host names that outlasted a wait. They start no other, so a name that always fails delays reloads only once.
    overdue: BTreeSet<String>,
}

impl RemoteOrders {
    /// Returns whether a reload should wait.
    fn update(&mut self, awaited: &BTreeSet<String>, now: Instant) -> bool {
        self.overdue.retain(|host| awaited.contains(host));
        if self.since.is_some_and(|since| now.duration_since(since) > FORWARD_WAIT) {
            self.overdue.clone_from(awaited);
        }
        self.since = (self.overdue != *awaited).then_some(self.since.unwrap_or(now));
        self.since.is_some()
    }
}

#[derive(Default)]
pub(super) struct Loader {
    /// The routes, the issuer's address and the orders of the last configuration.
    routes: Routes,
    issuer: Option<String>,
    ordered: BTreeSet<String>,
    /// The unfinished orders that a reload started, and when it started them.
    in_progress: Option<(BTreeSet<String>, Instant)>,
    remote_orders: RemoteOrders,
    /// Whether Caddy has the DNS provider module but rejected its settings.
    is_provider_refused: bool,
    /// Why and when Caddy could not open the request log.
    log_refusal: Option<(String, Instant)>,
}

impl Loader {
    /// Why the configuration must do without the request log for now.
    pub(super) fn log_error(&self) -> Option<String> {
        self.log_refusal.as_ref().filter(|(_, since)| since.elapsed() < LOG_RETRY).map(|(reason, _)| reason.clone())
    }

    /// Whether a configuration may be waiting for orders.
    pub(super) fn is_waiting(&self) -> bool {
        self.in_progress.is_some() || self.remote_orders.since.is_some()
    }

    /// Detects the running Caddy's features, with a warning for each missing one.
    pub(super) async fn features(&self, proxy: &Proxy, settings: &Settings) -> Result<(Features, Vec<String>), String> {
        let (is_supported, mut warnings) = (proxy.convert(VERSION_PROBE).await?.is_ok(), Vec::new());
        if !is_supported {
            warnings.push(format!(
                "Caddy is older than {OLDEST_SUPPORTED}, so reloads close WebSockets, writes may fail during updates, requests are not \
                 counted, and trusted_proxies and proxy_protocol have no effect; upgrade Caddy"
            ));
        }
        let mut has_dns_provider = false;
        if let Some(name) = settings.dns_provider.get("name") {
            // Detect the module by the error text: a provider that exists fails with an error about its missing settings instead.
            if proxy.convert(&format!("{{\n\tacme_dns {name}\n}}\n")).await?.is_err_and(|reason| reason.contains("module not registered")) {
                warnings.push(format!("Caddy lacks the DNS provider {name:?}; run a build with the module dns.providers.{name}"));
            } else if self.is_provider_refused {
                warnings
                    .push(format!("Caddy refused the DNS provider {name:?}; see the agent's log, fix its settings, and restart the agent"));
            } else {
                has_dns_provider = true;
            }
        }
        Ok((Features { is_supported, has_dns_provider }, warnings))
    }

    /// Brings Caddy's configuration up to date. Changes that only add host names or certificates are deferred while ACME orders are in
    /// progress, here or on the issuer.
    pub(super) async fn load(&mut self, proxy: &Proxy, inputs: Inputs<'_>, plan: Plan) -> Result<(), String> {
        match self.try_load(proxy, inputs, &plan).await {
            Err(reason) if [request_log::FILE, request_log::PROBE_FILE].iter().any(|file| reason.contains(file)) => {
                let cause = reason.rsplit(": ").next().unwrap_or_default().trim_end_matches(['"', '}']);
                self.log_refusal = Some((format!("Caddy cannot open {}: {cause}", request_log::FILE), Instant::now()));
                self.try_load(proxy, Inputs { logging: Logging::Nothing, ..inputs }, &plan).await
            }
            outcome => outcome,
        }
    }

    async fn try_load(&mut self, proxy: &Proxy, mut inputs: Inputs<'_>, plan: &Plan) -> Result<(), String> {
        self.in_progress.take_if(|(hosts, since)| hosts.is_disjoint(&plan.ordered) || since.elapsed() > ORDER_WAIT);
        let expects_challenges = self.remote_orders.update(&plan.awaited, Instant::now());
        let forwards_to_issuer = inputs.issuer.is_some() && inputs.issuer == self.issuer.as_deref();
        if self.in_progress.is_some() && only_adds_hosts(&self.routes, inputs.routes) {
            return Ok(());
        }
        if !proxy.has_marked_config().await? {
            reset_cache(proxy, &inputs, plan).await?;
        } else if expects_challenges && forwards_to_issuer && only_adds_hosts(&self.routes, inputs.routes) {
            return Ok(());
        }
        let mut outcome = proxy.load(caddy::config(&inputs, &plan.lists)).await?;
        if let Some(reason) = outcome.as_ref().err().filter(|reason| inputs.features.has_dns_provider && reason.contains("DNS provider")) {
            // Only log the reason. It may quote a token, so it must not become a node attribute.
            tracing::warn!("Caddy refused client.ingress.dns_provider: {reason}");
            (self.is_provider_refused, inputs.features.has_dns_provider) = (true, false);
            outcome = proxy.reload(caddy::config(&inputs, &plan.lists)).await?;
        }
        outcome.map_err(refused)?;
        let started: BTreeSet<_> = plan.ordered.difference(&self.ordered).cloned().collect();
        if !started.is_empty() {
            self.in_progress = Some((started, Instant::now()));
        }
        self.ordered.clone_from(&plan.ordered);
        self.issuer = inputs.issuer.map(str::to_owned);
        self.routes.clone_from(inputs.routes);
        Ok(())
    }
}

fn refused(reason: String) -> String {
    format!("Caddy refused its configuration: {reason}")
}

/// Whether `new` differs from `old` only by added host names. Such a reload can wait, unlike a change to a host name that is being served,
/// such as a new password.
fn only_adds_hosts(old: &Routes, new: &Routes) -> bool {
    let hosts: BTreeSet<_> = old.keys().map(|(host, _)| host).collect();
    new.iter().filter(|((host, _), _)| hosts.contains(host)).eq(old)
}

/// Empties the certificate cache left by an older agent or another ACME directory, without failing any handshake.
///
/// Meanwhile Caddy serves copies of the chains with the last certificate repeated. Clients accept them, and the cache treats them as
/// different chains.
async fn reset_cache(proxy: &Proxy, inputs: &Inputs<'_>, plan: &Plan) -> Result<(), String> {
    let copy = |(chain, key): &(String, String)| {
        let last = chain.rfind("-----BEGIN CERTIFICATE-----").and_then(|at| chain.get(at..)).unwrap_or_default();
        (format!("{chain}\n{last}"), key.clone())
    };
    let only_copies = Certificates { managed: Vec::new(), loaded: plan.lists.loaded.iter().chain(&plan.local).map(copy).collect() };
    proxy.reload_unmarked(caddy::config(inputs, &only_copies)).await?.map_err(refused)?;
    if !plan.local.is_empty() {
        let mut both = plan.lists.clone();
        both.loaded.extend(plan.local.iter().map(copy));
        // If Caddy refuses this, it refuses the final configuration too, and the caller handles that.
        if proxy.load(caddy::config(inputs, &both)).await?.is_ok() {
            tokio::time::sleep(READ_WAIT).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_remote_orders_is_bounded() {
        let (mut orders, start) = (RemoteOrders::default(), Instant::now());
        for (case, seconds, awaited, waits) in [
            ("nothing is due", 0, "", false),
            ("a new name", 10, "a", true),
            ("the next order", 39, "b", true),
            ("more names do not extend the wait", 41, "b c", false),
            ("a name that keeps failing", 42, "b", false),
            ("due again", 43, "b c", true),
            ("obtained", 44, "b", false),
        ] {
            let awaited = awaited.split_whitespace().map(str::to_owned).collect();
            assert_eq!(orders.update(&awaited, start + Duration::from_secs(seconds)), waits, "{case}");
        }
    }
}
