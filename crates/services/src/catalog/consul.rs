//! Registers this node's services with provider `consul` in its Consul agent.
//!
//! floe runs the checks itself and forwards each instance's status through one TTL check, so instances turn critical in Consul if this
//! agent stays down. A node without such services sends no requests after its first cleanup.

use bytes::Bytes;
use floe_api::types::consul::{ConsulCheck, ConsulService, NAMESPACE_META};
use floe_catalog::Catalog;
use floe_errors::Backoff;
use floe_https::service::Service;
use floe_inputs::{settings::StoreSettings, values::stores};
use floe_model::{AllocId, Node, NodeId, ServiceRegistration, consul::CONSUL_PROBLEM};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

/// The meta key by which a node recognizes its own registrations.
const NODE_META: &str = "floe-node";
/// How often statuses are renewed, and lost registrations restored.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The delay after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), REFRESH_INTERVAL);
/// How long a status stays valid in Consul. Longer than the default restart grace.
const TTL: &str = "3m";
/// How long Consul keeps a critical instance, in case its node never returns. An instance that still exists is registered again.
const DEREGISTER_AFTER: &str = "1h";

type Instances = BTreeMap<String, ServiceRegistration>;

pub(crate) struct Registrar {
    settings: StoreSettings,
    node_id: NodeId,
    node: watch::Sender<Arc<Node>>,
    failures: mpsc::Sender<(AllocId, String)>,
    /// The registrations that Consul has accepted.
    registered: Instances,
    /// The last failure reported to each allocation.
    reported: BTreeMap<AllocId, String>,
}

impl Registrar {
    pub(crate) fn new(settings: StoreSettings, node: watch::Sender<Arc<Node>>, failures: mpsc::Sender<(AllocId, String)>) -> Self {
        let node_id = node.borrow().id.clone();
        Self { settings, node_id, node, failures, registered: Instances::new(), reported: BTreeMap::new() }
    }

    /// Keeps Consul in sync with the catalog. Waits for the first update from a server, because the journal may list instances that have
    /// since stopped.
    pub(crate) async fn run(mut self, mut catalog: watch::Receiver<Catalog>) {
        let (mut desired, mut due, mut backoff) = (None, None, BACKOFF);
        loop {
            let timer = futures::future::OptionFuture::from(due.map(tokio::time::sleep_until));
            let is_refresh = tokio::select! {
                Ok(()) = catalog.changed() => false,
                Some(()) = timer => true,
                else => return,
            };
            if !is_refresh && desired.as_ref() == Some(catalog.borrow().for_consul()) {
                continue;
            }
            let desired = desired.insert(catalog.borrow().for_consul().clone());
            let succeeded = self.sync(desired, is_refresh).await;
            let refresh = due.filter(|_| !is_refresh).unwrap_or_else(|| Instant::now() + REFRESH_INTERVAL);
            due = if succeeded { (!desired.is_empty()).then_some(refresh) } else { Some(Instant::now() + backoff.advance()) };
            if succeeded {
                backoff.reset();
            }
        }
    }

    /// Returns whether everything succeeded.
    async fn sync(&mut self, desired: &Instances, is_refresh: bool) -> bool {
        let (settings, mut failures) = (self.settings.clone(), BTreeMap::new());
        let open = move || {
            Service::new(settings.address.clone(), settings.ca_file.as_deref(), &settings.tls, stores::consul::client_options(&settings))
        };
        let consul = floe_node::spawn_blocking(open).await.map_err(|e| e.to_string()).and_then(|opened| opened.map_err(|e| e.to_string()));
        let ready = match consul {
            Ok(consul) => self.deregister_stale(&consul, desired).await.map(|refusal| (consul, refusal)),
            Err(reason) => Err(reason),
        };
        for instance in desired.values() {
            let outcome = match &ready {
                Ok((consul, _)) => self.register(consul, instance, is_refresh).await,
                Err(reason) => Err(reason.clone()),
            };
            if let Err(reason) = outcome {
                let (name, address) = (&instance.service_name, &self.settings.address);
                failures.insert(
                    instance.alloc_id.clone(),
                    format!("Failed to register service {name:?} in Consul at {address}, retrying: {reason}"),
                );
            }
        }
        if let Err(error) = &ready {
            tracing::debug!(%error, "failed to synchronize services with Consul");
        }
        for (alloc, message) in failures.iter().filter(|(alloc, message)| self.reported.get(*alloc) != Some(message)) {
            tracing::warn!(%alloc, "{message}");
            // The receiver is gone if the agent is stopping.
            let _ = self.failures.send((alloc.clone(), message.clone())).await;
        }
        self.reported = failures;
        let refusal = ready.as_ref().ok().and_then(|(_, refusal)| refusal.as_ref());
        let problem = self.reported.values().next().or(refusal);
        self.set_problem(problem);
        ready.is_ok() && problem.is_none()
    }

    fn set_problem(&self, problem: Option<&String>) {
        if self.node.borrow().attributes.get(CONSUL_PROBLEM) != problem {
            self.node.send_modify(|node| {
                let attributes = &mut Arc::make_mut(node).attributes;
                attributes.remove(CONSUL_PROBLEM);
                attributes.extend(problem.map(|problem| (CONSUL_PROBLEM.to_owned(), problem.clone())));
            });
        }
    }

    /// Deregisters this node's instances that are not desired, and drops those that Consul has lost from `registered`.
    ///
    /// Returns the first failed deregistration. It is no error, because the other instances turn critical unless they are renewed.
    async fn deregister_stale(&mut self, consul: &Service, desired: &Instances) -> Result<Option<String>, String> {
        let body = call(consul, Method::GET, "/v1/agent/services", Value::Null).await?;
        let present: BTreeMap<String, ConsulService> = floe_model::wire::from_slice(&body).map_err(|_| "not a Consul response")?.value;
        self.registered.retain(|id, _| present.contains_key(id) && desired.contains_key(id));
        let is_own = |service: &ConsulService| service.meta.get(NODE_META).is_some_and(|node| self.node_id == **node);
        let mut refusal = None;
        for (id, stale) in present.iter().filter(|(id, service)| is_own(service) && !desired.contains_key(*id)) {
            if let Err(reason) = call(consul, Method::PUT, &format!("/v1/agent/service/deregister/{}", escape(id)), Value::Null).await {
                let (name, address) = (&stale.service, &self.settings.address);
                refusal
                    .get_or_insert_with(|| format!("Failed to deregister service {name:?} from Consul at {address}, retrying: {reason}"));
            }
        }
        Ok(refusal)
    }

    async fn register(&mut self, consul: &Service, instance: &ServiceRegistration, is_refresh: bool) -> Result<(), String> {
        let (is_current, check) = (self.registered.get(&instance.id) == Some(instance), ConsulCheck::from(instance));
        if is_current && !is_refresh {
            return Ok(());
        }
        self.registered.remove(&instance.id);
        if !is_current {
            let ConsulService { id, service, tags, address, port, mut meta, tagged_addresses, weights } = instance.into();
            meta.extend([(NODE_META.to_owned(), self.node_id.to_string()), (NAMESPACE_META.to_owned(), instance.namespace.to_string())]);
            let definition = json!({
                "ID": id, "Name": service, "Tags": tags, "Address": address, "Port": port, "Meta": meta,
                "TaggedAddresses": tagged_addresses, "Weights": weights,
                "Check": {
                    "CheckID": check.check_id, "Name": check.name, "Status": check.status,
                    "TTL": TTL, "DeregisterCriticalServiceAfter": DEREGISTER_AFTER,
                },
            });
            call(consul, Method::PUT, "/v1/agent/service/register", definition).await?;
        }
        // Always update the check, because re-registering a service keeps the check's old status.
        call(consul, Method::PUT, &format!("/v1/agent/check/update/{}", escape(&check.check_id)), json!({ "Status": check.status }))
            .await?;
        self.registered.insert(instance.id.clone(), instance.clone());
        Ok(())
    }
}

fn escape(id: &str) -> String {
    utf8_percent_encode(id, NON_ALPHANUMERIC).to_string()
}

async fn call(consul: &Service, method: Method, path: &str, body: Value) -> Result<Vec<u8>, String> {
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let response = consul.call(method, path, body).await.map_err(|e| e.to_string())?;
    if response.status != 200 {
        return Err(format!("it returned {}: {}", response.status, response.sanitize(&String::from_utf8_lossy(&response.body))));
    }
    Ok(response.body.to_vec())
}
