//! Forwards a browser's requests to the agent.

use super::{ApiClient, ApiError};
use bytes::Bytes;
use reqwest::{
    Method, Response, Url,
    header::{self, HeaderMap, HeaderValue},
};

impl ApiClient {
    /// Sends another program's request, without this client's token, namespace or region, and returns the response whatever its status.
    /// `target` is a path with an optional query. `Host` and `Origin` become the agent's, so the caller must have checked them.
    ///
    /// # Errors
    /// If the agent is unreachable.
    pub async fn forward(&self, method: Method, target: &str, headers: &HeaderMap, body: Bytes) -> Result<Response, ApiError> {
        let is_repeatable = method == Method::GET && !headers.contains_key(header::UPGRADE);
        self.execute(is_repeatable, |connection| {
            let mut headers = headers.clone();
            headers.remove(header::HOST);
            let origin = Url::parse(&connection.base_url).ok().map(|url| url.origin().ascii_serialization());
            if let (Some(old), Some(Ok(new))) = (headers.get_mut(header::ORIGIN), origin.map(HeaderValue::try_from)) {
                *old = new;
            }
            let url = format!("{}/{}", connection.base_url, target.trim_start_matches('/'));
            connection.http.request(method.clone(), url).headers(headers).body(body.clone())
        })
        .await
    }
}
