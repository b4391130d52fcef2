//! Job dispatch, periodic launches, namespaces and node pools.

use super::{ApiClient, ApiError, Body, RESPONSE_TIMEOUT, decode, escape};
use crate::types::{JobDispatchRequest, JobDispatchResponse};
use floe_model::tenancy::{NamespaceSpec, NodePool};
use reqwest::Method;
use serde::de::IgnoredAny;

impl ApiClient {
    /// Returns a client for the namespace `name`. An empty name keeps the current namespace.
    #[must_use]
    pub fn in_namespace(&self, name: &str) -> Self {
        if name.is_empty() {
            self.clone()
        } else {
            Self { namespace: Some(name.to_owned()), narrowed: std::sync::OnceLock::new(), ..self.clone() }
        }
    }

    /// The namespace sent with requests, if one is set.
    pub fn namespace(&self) -> Option<&str> {
        self.narrowed.get().or(self.namespace.as_ref()).map(String::as_str)
    }

    /// Replaces the wildcard namespace (`*`) with `name` for all later requests. Call it once a search across namespaces has found the
    /// target object.
    pub fn narrow_namespace(&self, name: &str) {
        if self.namespace() == Some("*") {
            self.narrowed.get_or_init(|| name.to_owned());
        }
    }

    /// Dispatches a parameterized job. Without an idempotency token a random one makes retries safe.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn dispatch_job(&self, request: &JobDispatchRequest, token: Option<&str>) -> Result<JobDispatchResponse, ApiError> {
        let path = format!("/v1/job/{}/dispatch", escape(request.job_id.as_str()));
        let query: Vec<_> = token.map(|token| ("idempotency_token", token.to_owned())).into_iter().collect();
        let response = self.write(Method::PUT, &path, &query, Some(Body::json(&path, request)?)).await?;
        Ok(decode(&path, response).await?.value)
    }

    /// Launches a periodic job now.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn force_periodic_job(&self, id: &str) -> Result<JobDispatchResponse, ApiError> {
        Ok(self.put_idempotent(&format!("/v1/job/{}/periodic/force", escape(id)), &()).await?.value)
    }

    /// Creates or replaces a namespace.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn put_namespace(&self, namespace: &NamespaceSpec) -> Result<(), ApiError> {
        self.put::<IgnoredAny>("/v1/namespace", &[], namespace).await.map(drop)
    }

    /// Deletes an unused namespace.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn delete_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.send(Method::DELETE, &format!("/v1/namespace/{}", escape(name)), &[], None, Some(RESPONSE_TIMEOUT)).await.map(drop)
    }

    /// Creates or replaces a node pool.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn put_node_pool(&self, pool: &NodePool) -> Result<(), ApiError> {
        self.put::<IgnoredAny>("/v1/node/pools", &[], pool).await.map(drop)
    }

    /// Deletes an unused node pool.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn delete_node_pool(&self, name: &str) -> Result<(), ApiError> {
        self.send(Method::DELETE, &format!("/v1/node/pool/{}", escape(name)), &[], None, Some(RESPONSE_TIMEOUT)).await.map(drop)
    }
}
