//! Configures the Caddy of an ingress node, and shares its certificates.
//!
//! One node, the issuer, has its Caddy order certificates and stores them in the cluster. The others forward ACME challenges to it and load
//! what it stored. Caddy keeps its last configuration, so it serves and renews while the agent is stopped.

mod certificates;
mod loader;
mod log_files;
mod proxy;
mod spool;
mod traffic;

pub(crate) use proxy::is_running;
pub use traffic::Traffic;

use crate::settings::IngressSettings;
use certificates::Certificates;
use floe_api::rpc::{INGRESS, IngressState, SyncIngress};
use floe_catalog::{
    Catalog,
    caddy::{self, Features, request_log::Logging},
    ingress::RouteTable,
};
use floe_model::{
    Node,
    service::ingress::{INGRESS_EXPIRING, INGRESS_PROBLEM, INGRESS_WAITING, INGRESS_WARNING},
};
use floe_node::{
    clock,
    link::{Link, Membership, RESPONSE_TIMEOUT},
};
use loader::Loader;
use proxy::Proxy;
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// How often certificates and Caddy are checked: normally, and while something is missing or about to expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a starting agent may wait for a server before it reports a problem, which makes another node the issuer.
const START_GRACE: Duration = Duration::from_secs(10);
/// Maximum number of host names listed in a node attribute.
const MAX_NAMED_HOSTS: usize = 5;

struct Ingress {
    link: Link,
    node: watch::Sender<Arc<Node>>,
    catalog: watch::Receiver<Catalog>,
    /// The address of the node's DNS server, if it runs.
    resolver: Option<Ipv4Addr>,
    settings: IngressSettings,
    proxy: Proxy,
    loader: Loader,
    traffic: Arc<Traffic>,
    routes: RouteTable,
    certificates: Certificates,
    /// The last response of a server, without its certificates.
    cluster: Option<IngressState>,
    /// Whether a server has sent all certificates at least once.
    has_certificates: bool,
    started: Instant,
}

/// Runs until it is dropped.
pub(crate) async fn run(
    (settings, traffic): (IngressSettings, Arc<Traffic>),
    link: Link,
    node: watch::Sender<Arc<Node>>,
    mut catalog: watch::Receiver<Catalog>,
    resolver: Option<Ipv4Addr>,
) {
    let mut ingress = Ingress {
        proxy: Proxy::new(&settings),
        loader: Loader::default(),
        routes: RouteTable::default(),
        certificates: Certificates::new(settings.proxy.acme_directory.clone()),
        cluster: None,
        has_certificates: false,
        started: Instant::now(),
        link,
        node,
        catalog: catalog.clone(),
        resolver,
        settings,
        traffic,
    };
    loop {
        let has_catalog = catalog.borrow().version().is_some();
        ingress.update_routes();
        let is_converged = ingress.reconcile(has_catalog).await;
        let next = Instant::now() + if is_converged { floe_os::until_tick(CHECK_INTERVAL) } else { FAST_CHECK_INTERVAL };
        while matches!(tokio::time::timeout_at(next, catalog.changed()).await, Ok(Ok(()))) && !ingress.update_routes() {}
    }
}

/// Joins the first few items, followed by a count of the rest.
fn summary(items: &[String]) -> Option<String> {
    let more = items.len().checked_sub(MAX_NAMED_HOSTS).filter(|more| *more > 0).map(|more| format!("{more} more"));
    (!items.is_empty()).then(|| items.iter().take(MAX_NAMED_HOSTS).cloned().chain(more).collect::<Vec<_>>().join("; "))
}

impl Ingress {
    /// Returns whether a route changed.
    fn update_routes(&mut self) -> bool {
        let catalog = self.catalog.borrow().clone();
        self.routes.update(catalog.routes(), self.started.elapsed())
    }

    /// Syncs certificates and configures Caddy. Returns whether everything has converged.
    async fn reconcile(&mut self, has_catalog: bool) -> bool {
        if *self.link.membership().borrow() == Membership::Revoked {
            self.close().await;
            return true;
        }
        let hosts = self.routes.hosts();
        self.certificates.set_local(self.proxy.stored_certificates(hosts.clone()).await);
        let synced = self.sync(&hosts).await;
        self.has_certificates |= has_catalog && synced == Ok(false);
        if let Err(error) = &synced {
            tracing::debug!(error, "failed to fetch ingress certificates");
        }
        // Leave Caddy's configuration alone until all certificates have arrived, which requires a reachable server.
        if !self.has_certificates || synced == Ok(true) {
            if let Some(error) = synced.as_ref().err().filter(|_| self.started.elapsed() > START_GRACE) {
                self.set_status_attribute(INGRESS_PROBLEM, Some(format!("Caddy keeps its last configuration: {error}")));
            }
            return false;
        }
        let outcome = self.configure(&hosts).await;
        let is_converged = self.report_certificates(&hosts, outcome.as_ref().ok().copied());
        let has_issuer = self.cluster.as_ref().is_some_and(|cluster| !cluster.issuer.is_empty());
        let is_converged = is_converged && has_issuer && outcome.is_ok() && !self.loader.is_waiting();
        self.set_status_attribute(INGRESS_PROBLEM, outcome.err());
        is_converged
    }

    /// A revoked node's catalog is frozen, so its Caddy would send visitors to instances that have been replaced, and to their old data.
    async fn close(&self) {
        let problem = match self.proxy.load(caddy::closed(self.proxy.storage())).await.flatten() {
            Ok(()) => "the node is revoked, so its ports are closed".to_owned(),
            Err(error) => format!("the node is revoked, but its ports could not be closed: {error}"),
        };
        self.set_status_attribute(INGRESS_PROBLEM, Some(problem));
    }

    /// Reports missing and expiring certificates in the node's attributes. Returns true if none is missing or about to expire.
    fn report_certificates(&self, hosts: &[String], features: Option<Features>) -> bool {
        let now = clock::now();
        let describe = |host: &String| {
            let reason = self.certificates.describe_missing(host)?;
            let can_order = features.is_none_or(|features| caddy::can_order(host, features));
            Some(if can_order {
                reason
            } else {
                format!("{reason} (a wildcard needs a stored certificate or client.ingress.dns_provider)")
            })
        };
        let problem = self.cluster.iter().map(|cluster| cluster.problem.clone()).filter(|problem| !problem.is_empty());
        let missing: Vec<_> = problem.chain(hosts.iter().filter_map(describe)).collect();
        let expiring: Vec<_> = hosts.iter().filter_map(|host| self.certificates.validity_warning(host, now)).collect();
        self.set_status_attribute(INGRESS_WAITING, summary(&missing));
        self.set_status_attribute(INGRESS_EXPIRING, summary(&expiring));
        missing.is_empty() && !hosts.iter().any(|host| self.certificates.is_urgent(host, now))
    }

    fn is_issuer(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.issuer == *self.link.node_id())
    }

    /// Exchanges certificates with a server. Returns whether any were received: more may follow, and Caddy is reloaded only once for all.
    async fn sync(&mut self, hosts: &[String]) -> Result<bool, String> {
        let obtained = self.certificates.to_upload(self.is_issuer());
        let request = SyncIngress { node_id: self.link.node_id().clone(), known: self.certificates.versions(hosts), obtained };
        let state = self.link.call::<IngressState>("fetch ingress certificates", INGRESS, &request, RESPONSE_TIMEOUT).await;
        let mut state = state.map_err(|error| error.to_string())?;
        let changed = std::mem::take(&mut state.changed);
        let has_changed = !changed.is_empty();
        self.certificates.update(hosts, changed);
        self.cluster = Some(state);
        Ok(has_changed)
    }

    async fn configure(&mut self, hosts: &[String]) -> Result<Features, String> {
        let resolver = self.resolver.ok_or("ingress needs the node's DNS server, which is not running")?;
        let (features, mut warnings) = self.loader.features(&self.proxy, &self.settings.proxy).await?;
        let log_error = self.loader.log_error();
        let logging = match self.settings.logs_requests.or(self.cluster.as_ref().map(|cluster| cluster.logs_requests)) {
            _ if !self.settings.counts_requests || !features.is_supported || log_error.is_some() => Logging::Nothing,
            Some(true) => Logging::Requests,
            _ => Logging::Outcomes,
        };
        self.traffic.set_logging(logging);
        warnings.extend(log_error.or_else(|| self.traffic.read_error()).map(|error| format!("requests are not counted: {error}")));
        self.set_status_attribute(INGRESS_WARNING, summary(&warnings));
        let is_issuer = self.is_issuer();
        let issuer =
            self.cluster.as_ref().map(|cluster| cluster.issuer_address.as_str()).filter(|address| !is_issuer && !address.is_empty());
        let inputs = caddy::Inputs {
            settings: &self.settings.proxy,
            features,
            resolver: SocketAddr::new(resolver.into(), floe_network::DNS_PORT),
            storage: self.proxy.storage(),
            routes: self.routes.routes(),
            issuer,
            logging,
            has_spool: self.settings.spool_directory.is_some(),
        };
        let plan = self.certificates.plan(hosts, is_issuer, |host| caddy::can_order(host, features), clock::now());
        self.loader.load(&self.proxy, inputs, plan).await.map(|()| features)
    }

    fn set_status_attribute(&self, attribute: &str, text: Option<String>) {
        if self.node.borrow().attributes.get(attribute) == text.as_ref() {
            return;
        }
        match &text {
            Some(text) if [INGRESS_EXPIRING, INGRESS_WARNING].contains(&attribute) => tracing::warn!("{attribute}: {text}"),
            Some(text) => tracing::info!("{attribute}: {text}"),
            None => {}
        }
        self.node.send_modify(|node| {
            let attributes = &mut Arc::make_mut(node).attributes;
            attributes.remove(attribute);
            attributes.extend(text.map(|text| (attribute.to_owned(), text)));
        });
    }
}
