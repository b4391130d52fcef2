//! The region that a client's requests go to.

use super::{ApiClient, ApiError, RESPONSE_TIMEOUT, decode};
use reqwest::Method;
use std::sync::{Arc, OnceLock};

/// A region that applies only if the cluster is federated; see [`ApiClient::in_region_if_federated`].
#[derive(Debug)]
pub(super) struct Conditional {
    /// Unset until the first request.
    is_ignored: OnceLock<bool>,
    on_ignored: fn(&str, &str),
}

impl ApiClient {
    /// Sets the region sent with requests. The agent forwards them to that region, or refuses them if it has no link to it.
    #[must_use]
    pub fn in_region(self, region: Option<String>) -> Self {
        Self { region, conditional_region: None, ..self }
    }

    /// As [`ApiClient::in_region`], except that a cluster of another name without linked regions serves the requests itself. The first
    /// request finds that out, and then calls `on_ignored` with `region` and the cluster's region.
    #[must_use]
    pub fn in_region_if_federated(self, region: String, on_ignored: fn(&str, &str)) -> Self {
        Self { region: Some(region), conditional_region: Some(Arc::new(Conditional { is_ignored: OnceLock::new(), on_ignored })), ..self }
    }

    /// The region sent with requests. Without one, the agent's own region serves them.
    pub fn region(&self) -> Option<&str> {
        let is_ignored = self.conditional_region.as_ref().is_some_and(|conditional| conditional.is_ignored.get() == Some(&true));
        self.region.as_deref().filter(|region| !is_ignored && !region.is_empty())
    }

    /// Decides, once, whether a conditional region applies.
    pub(super) async fn resolve_region(&self) -> Result<(), ApiError> {
        const PATH: &str = "/v1/regions";
        let undecided = self.conditional_region.as_ref().filter(|conditional| conditional.is_ignored.get().is_none());
        let (Some(conditional), Some(wanted)) = (undecided, &self.region) else { return Ok(()) };
        let local = self.clone().in_region(None);
        let response = self.execute(true, |connection| local.request(connection, Method::GET, PATH, &[]).timeout(RESPONSE_TIMEOUT)).await?;
        if !response.status().is_success() {
            // The request keeps its region, so it is either served there or refused.
            return Ok(());
        }
        let regions: Vec<String> = decode(PATH, response).await?.value;
        let other = regions.first().filter(|only| regions.len() == 1 && *only != wanted);
        if let (Ok(()), Some(own)) = (conditional.is_ignored.set(other.is_some()), other) {
            (conditional.on_ignored)(wanted, own);
        }
        Ok(())
    }

    /// The region to add to a request, unless the request names one itself.
    pub(super) fn region_for(&self, target: &str, query: &[(&str, String)]) -> Option<&str> {
        let in_target = target.split_once('?').is_some_and(|(_, query)| query.split('&').any(|pair| pair.starts_with("region=")));
        self.region().filter(|_| !in_target && query.iter().all(|(name, _)| *name != "region"))
    }
}
