//! Configures the Caddy of an ingress node, and shares its certificates.
//!
//! One node, the issuer, has its Caddy order certificates and stores them in the cluster. The others forward ACME challenges to it and load
//! what it stored. Caddy keeps its last configuration, so it serves while the agent is stopped.

mod certificates;
mod proxy;

use crate::{clock, link::ANSWER_TIMEOUT, runner::Shared};
use certificates::Certificates;
use floe_api::rpc::{INGRESS, IngressState, SyncIngress};
use floe_catalog::caddy;
use floe_model::{
    Node,
    service::ingress::{INGRESS_PORT, INGRESS_PROBLEM, INGRESS_WAITING},
};
use proxy::Proxy;
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How often certificates and Caddy are checked, and how often while something is missing.
const PERIOD: Duration = Duration::from_secs(5);
const BUSY_PERIOD: Duration = Duration::from_millis(500);
/// How long a host name stays after its last instance, so that requests wait through a restart and Caddy is not reloaded.
const LINGER: Duration = Duration::from_secs(300);
/// How many host names the node attribute lists.
const MAX_NAMED_HOSTS: usize = 5;

/// `client.ingress`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressSettings {
    /// Caddy's working directory, with its admin socket and its storage.
    pub directory: PathBuf,
    /// Ports and ACME.
    pub proxy: caddy::Settings,
}

impl IngressSettings {
    /// Marks the node as an ingress node that cannot be the issuer yet.
    pub(crate) fn write_into(&self, node: &mut Node) {
        node.attributes.insert(INGRESS_PORT.to_owned(), self.proxy.http_port.to_string());
        node.attributes.insert(INGRESS_PROBLEM.to_owned(), "Caddy is not configured yet".to_owned());
    }
}

struct Ingress {
    shared: Arc<Shared>,
    settings: IngressSettings,
    proxy: Proxy,
    /// Each host name's service address, and since when it has had no instance.
    hosts: BTreeMap<String, (Ipv4Addr, Option<Instant>)>,
    certificates: Certificates,
    /// The last response of a server, without its certificates.
    cluster: Option<IngressState>,
}

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>, settings: IngressSettings) {
    let (mut catalog, proxy) = (shared.catalog.clone(), Proxy::new(&settings));
    let certificates = Certificates::new(settings.proxy.acme_directory.clone());
    let mut ingress = Ingress { shared, settings, proxy, hosts: BTreeMap::new(), certificates, cluster: None };
    loop {
        ingress.follow_hosts();
        let is_settled = ingress.step().await;
        let next = Instant::now() + if is_settled { PERIOD } else { BUSY_PERIOD };
        while matches!(tokio::time::timeout_at(next, catalog.changed()).await, Ok(Ok(()))) && !ingress.follow_hosts() {}
    }
}

impl Ingress {
    /// Returns whether a host name appeared or moved.
    fn follow_hosts(&mut self) -> bool {
        let catalog = self.shared.catalog.borrow().clone();
        let present = catalog.hostnames();
        self.hosts
            .retain(|host, (_, gone)| present.contains_key(host.as_str()) || gone.get_or_insert_with(Instant::now).elapsed() < LINGER);
        let mut has_changed = false;
        for (host, address) in present {
            has_changed |= self.hosts.insert(host.to_owned(), (address, None)).is_none_or(|(before, _)| before != address);
        }
        has_changed
    }

    /// Returns whether nothing is missing.
    async fn step(&mut self) -> bool {
        let hosts: Vec<String> = self.hosts.keys().cloned().collect();
        // A node may have stopped being the issuer just after its order.
        self.certificates.set_own(self.proxy.stored_certificates(hosts.clone()).await);
        let synced = self.sync(&hosts).await;
        let has_changed = synced.as_ref().is_ok_and(|has_changed| *has_changed);
        if let Err(error) = &synced {
            tracing::debug!(error, "failed to fetch ingress certificates");
        }
        // An agent that has not reached a server lacks certificates, and must not replace the configuration that Caddy has.
        if has_changed || self.cluster.is_none() || self.shared.catalog.borrow().version().is_none() {
            return false;
        }
        let problem = self.configure(&hosts).await.err();
        let missing: Vec<_> = hosts.iter().filter_map(|host| self.certificates.lack(host)).collect();
        let why = self.cluster.iter().map(|cluster| cluster.problem.clone()).filter(|why| !why.is_empty());
        let waiting = missing.iter().take(MAX_NAMED_HOSTS).cloned().chain(why).collect::<Vec<_>>().join("; ");
        let is_settled = problem.is_none() && waiting.is_empty() && self.cluster.as_ref().is_some_and(|cluster| !cluster.issuer.is_empty());
        self.report(INGRESS_PROBLEM, problem);
        self.report(INGRESS_WAITING, Some(waiting).filter(|text| !text.is_empty()));
        is_settled
    }

    fn is_issuer(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.issuer == self.shared.node().id)
    }

    /// Returns whether certificates came. More may follow, and Caddy is reloaded once for all.
    async fn sync(&mut self, hosts: &[String]) -> Result<bool, String> {
        let obtained = self.certificates.unshared(self.is_issuer());
        let asked = SyncIngress { node_id: self.shared.node().id.clone(), known: self.certificates.versions(hosts), obtained };
        let state = self.shared.link.call::<IngressState>("fetch ingress certificates", INGRESS, &asked, ANSWER_TIMEOUT).await;
        let mut state = state.map_err(|error| error.to_string())?;
        let changed = std::mem::take(&mut state.changed);
        let has_changed = !changed.is_empty();
        self.certificates.update(hosts, changed);
        self.cluster = Some(state);
        Ok(has_changed)
    }

    async fn configure(&self, hosts: &[String]) -> Result<(), String> {
        if let Some(problem) = &self.shared.service_problem {
            return Err(problem.clone());
        }
        let resolver = self.shared.dns.address.ok_or("ingress needs the node's DNS server, which is not running")?;
        let (is_issuer, now) = (self.is_issuer(), clock::now());
        let issuer =
            self.cluster.as_ref().map(|cluster| cluster.issuer_address.as_str()).filter(|address| !is_issuer && !address.is_empty());
        let config = caddy::config(&caddy::Inputs {
            settings: &self.settings.proxy,
            resolver: SocketAddr::new(resolver.into(), crate::dns::PORT),
            storage: self.proxy.storage(),
            hosts: self.hosts.iter().map(|(host, (address, _))| (host.as_str(), *address)).collect(),
            certificates: self.certificates.usable(),
            to_order: hosts.iter().map(String::as_str).filter(|host| is_issuer && self.certificates.is_to_be_ordered(host, now)).collect(),
            issuer,
        });
        self.proxy.load(config).await
    }

    fn report(&self, attribute: &str, text: Option<String>) {
        if self.shared.node().attributes.get(attribute) == text.as_ref() {
            return;
        }
        text.iter().for_each(|text| tracing::info!("{attribute}: {text}"));
        self.shared.node.send_modify(|node| {
            let attributes = &mut Arc::make_mut(node).attributes;
            attributes.remove(attribute);
            attributes.extend(text.map(|text| (attribute.to_owned(), text)));
        });
    }
}
