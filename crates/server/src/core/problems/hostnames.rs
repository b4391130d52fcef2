//! The host names that jobs declare, with their stored certificates.

use crate::core::{Server, variables::read_items};
use floe_model::{
    Job, Variable, VariableKey,
    ids::DEFAULT_NAMESPACE,
    problem::{Hostname, HostnameCertificate},
    service::ingress::{CERTIFICATE_PREFIX, certificate_host, certificate_key, claimed_hostnames},
};
use floe_state::{State, Table, variables::VariableChange};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// The items of a certificate's variable.
pub(crate) const ITEMS: [&str; 3] = ["certificate", "key", "acme_directory"];
/// How long the list is kept while jobs or variables change. An error, such as a missing key, is also retried after this time.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Keeps the list between checks, because decrypting and parsing certificates is slow.
#[derive(Default)]
pub(crate) struct Cache {
    list: Vec<Hostname>,
    /// The state index of `list`, and when it was built.
    built: Option<(u64, Instant)>,
    /// Certificates by host name, with the modify index of their variable.
    certificates: BTreeMap<String, (u64, HostnameCertificate)>,
}

impl Cache {
    pub(crate) async fn get(&mut self, server: &Server, state: &State) -> Vec<Hostname> {
        let index = state.table_index(Table::Jobs).max(state.table_index(Table::Variables));
        let is_current =
            |(built, at): (u64, Instant)| at.elapsed() < MAX_AGE || (built == index && self.list.iter().all(|h| h.error.is_empty()));
        if !self.built.is_some_and(is_current) {
            (self.list, self.built) = (self.list_of(server, state, |_| true).await, Some((index, Instant::now())));
        }
        self.list.clone()
    }

    /// Lists the host names of the selected jobs, in order of name.
    pub(crate) async fn list_of(&mut self, server: &Server, state: &State, is_selected: impl Fn(&Job) -> bool) -> Vec<Hostname> {
        let mut list = Vec::new();
        for job in state.jobs().filter(|job| !job.stop && is_selected(job)) {
            list.extend(claimed_hostnames(job).map(|(host, service)| Hostname {
                hostname: host.to_owned(),
                namespace: job.namespace.clone(),
                job_id: job.id.clone(),
                service: service.to_owned(),
                ..Hostname::default()
            }));
        }
        list.sort_by(|a, b| (&a.hostname, &a.job_id, &a.service).cmp(&(&b.hostname, &b.job_id, &b.service)));
        list.dedup();
        let known = std::mem::take(&mut self.certificates);
        for host in &mut list {
            let Some(row) = state.variable(&certificate_key(&host.hostname)) else { continue };
            let certificate = match known.get(&host.hostname).filter(|(index, _)| *index == row.modify_index) {
                Some((_, certificate)) => Ok(certificate.clone()),
                None => inspect(server, &host.hostname, row).await,
            };
            match certificate {
                Ok(certificate) => {
                    self.certificates.insert(host.hostname.clone(), (row.modify_index, certificate.clone()));
                    host.certificate = Some(certificate);
                }
                Err(error) => host.error = error,
            }
        }
        list
    }
}

/// Deletes the expired certificates that ingress obtained for names that no job has any more. A valid one saves an order if its name returns.
pub(crate) async fn abandoned_certificates(server: &Server) -> Vec<VariableChange> {
    let state = server.view();
    let claimed: BTreeSet<_> = state.jobs().flat_map(|job| claimed_hostnames(job)).map(|(host, _)| host).collect();
    let prefix = VariableKey { namespace: DEFAULT_NAMESPACE.into(), path: CERTIFICATE_PREFIX.to_owned() };
    let rows: Vec<_> = state.variables_with_prefix(prefix).cloned().collect();
    let mut changes = Vec::new();
    for row in rows {
        let Some(host) = certificate_host(&row.key.path).filter(|host| !claimed.contains(host.as_str())) else { continue };
        // One that cannot be read may be an operator's.
        if inspect(server, &host, &row).await.is_ok_and(|certificate| certificate.automatic && certificate.not_after < server.now()) {
            changes.push(VariableChange::Delete { key: row.key.clone(), check_index: Some(row.modify_index) });
        }
    }
    changes
}

async fn inspect(server: &Server, host: &str, row: &Variable) -> Result<HostnameCertificate, String> {
    let items = read_items(server, row).await?;
    let [chain, key, directory] = ITEMS.map(|name| items.get(name).map_or("", String::as_str));
    let validity = floe_pki::web::inspect(host, chain, key)?;
    Ok(HostnameCertificate { not_before: validity.not_before, not_after: validity.not_after, automatic: !directory.is_empty() })
}
