//! Typed calls to any route in the route table.

use super::{Answer, ApiClient, ApiError, Body, RESPONSE_TIMEOUT, decode};
use crate::{
    Method,
    query::MAX_WAIT,
    route::{Endpoint, RouteSpec},
};
use bytes::Bytes;
use floe_model::Nanos;
use futures::{StreamExt, stream::BoxStream};
use reqwest::Response;
use serde::{Serialize, de::DeserializeOwned};

impl ApiClient {
    /// Calls a route, as in `client.call(endpoint::Job(id), &[], &())`. An idempotent write is retried if its response is lost.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn call<E>(&self, endpoint: E, query: &[(&str, String)], body: &E::Request) -> Result<Answer<E::Response>, ApiError>
    where
        E: Endpoint<Request: Serialize, Response: DeserializeOwned>,
    {
        let path = endpoint.path();
        let body = Some(Body::json(&path, body)?).filter(|body| body.bytes != "null");
        decode(&path, self.send_to(E::SPEC, &path, query, body).await?).await
    }

    /// Calls a route and returns its response body as it arrives, without a deadline.
    ///
    /// # Errors
    /// As [`ApiClient::get`]. Each chunk may fail too.
    pub async fn stream<E: Endpoint<Request = ()>>(
        &self,
        endpoint: E,
        query: &[(&str, String)],
    ) -> Result<BoxStream<'static, Result<Bytes, ApiError>>, ApiError> {
        Ok(self.stream_with_index(endpoint, query).await?.value)
    }

    /// As [`ApiClient::stream`], with the index at which the stream was opened.
    ///
    /// # Errors
    /// As [`ApiClient::stream`].
    pub async fn stream_with_index<E: Endpoint<Request = ()>>(
        &self,
        endpoint: E,
        query: &[(&str, String)],
    ) -> Result<Answer<BoxStream<'static, Result<Bytes, ApiError>>>, ApiError> {
        let path = endpoint.path();
        let response = self.send(http_method(E::SPEC.method), &path, query, None, None).await?;
        let index = response.headers().get(crate::INDEX_HEADER).and_then(|index| index.to_str().ok()?.parse().ok()).unwrap_or(0);
        let chunks =
            response.bytes_stream().map(move |chunk| chunk.map_err(|e| ApiError::BadAnswer { path: path.clone(), cause: e.to_string() }));
        Ok(Answer { value: chunks.boxed(), index })
    }

    /// Sends any request, and returns the response body as it arrives, without a deadline. `target` is a path with an optional query.
    ///
    /// # Errors
    /// As [`ApiClient::stream`].
    pub async fn raw(&self, method: Method, target: &str, body: Vec<u8>) -> Result<BoxStream<'static, Result<Bytes, ApiError>>, ApiError> {
        let body = (!body.is_empty()).then(|| Body { content_type: "application/json", bytes: body.into() });
        let response = self.send(http_method(method), target, &[], body, None).await?;
        let path = target.to_owned();
        Ok(response
            .bytes_stream()
            .map(move |chunk| chunk.map_err(|e| ApiError::BadAnswer { path: path.clone(), cause: e.to_string() }))
            .boxed())
    }

    async fn send_to(&self, spec: &RouteSpec, path: &str, query: &[(&str, String)], body: Option<Body>) -> Result<Response, ApiError> {
        let parameter = |wanted: &str| query.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        if spec.options.idempotent && parameter("idempotency_token").is_none() {
            return self.write(http_method(spec.method), path, query, body).await;
        }
        let wait = parameter("index").map(|_| parameter("wait").and_then(|wait| Nanos::parse(wait).ok()).unwrap_or(MAX_WAIT).to_std());
        // Allow slow routes extra time: each CSI plugin call may take two minutes, and a request may make several.
        let wait = wait.or_else(|| spec.options.slow.then_some(std::time::Duration::from_secs(5 * 60)));
        self.send(http_method(spec.method), path, query, body, Some(RESPONSE_TIMEOUT + wait.unwrap_or_default())).await
    }
}

fn http_method(method: Method) -> reqwest::Method {
    match method {
        Method::Get => reqwest::Method::GET,
        Method::Put => reqwest::Method::PUT,
        Method::Delete => reqwest::Method::DELETE,
    }
}
