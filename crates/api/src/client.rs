//! Typed API client.

mod batch;
mod call;
mod connection;
mod error;
mod exec;
mod files;
mod forward;
mod proxy;
mod region;
mod scaling;
mod snapshot;
mod uploads;
mod usage;
mod volumes;

pub use connection::{Connection, Connector};
pub use error::{ApiError, with_advice};
pub use exec::{ExecReceiver, ExecSender};
pub use proxy::ProxyError;

use crate::{
    reason::{REASON_HEADER, Reason},
    types::{
        AgentHealth, AgentReloaded, AgentSelf, AllocRestartRequest, AllocSignalRequest, AllocStopResponse, AllocationListStub, JobAction,
        JobDeregisterResponse, JobListStub, JobPlanRequest, JobPlanResponse, JobRegisterRequest, JobRegisterResponse, JobValidateRequest,
        JobValidateResponse, JobVersionsResponse, NodeListStub, ServiceListStub, Variable, VariableMetadata,
    },
};
use bytes::Bytes;
use floe_model::{Allocation, Deployment, Evaluation, Job, Nanos, Node, ServiceRegistration, job::JobSummary};
use futures::{Stream, StreamExt, future::BoxFuture};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use reqwest::{Method, Response, StatusCode};
use rustls::ClientConfig;
use serde::{Serialize, de::DeserializeOwned};
use std::{sync::Arc, time::Duration};

/// Response timeout, in addition to the wait time of a blocking query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of attempts for a write whose response was lost.
const WRITE_ATTEMPTS: usize = 4;
/// Delay between write attempts.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

const SEGMENT: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'/')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'[')
    .add(b']')
    .add(b'`')
    .add(b'{')
    .add(b'}')
    .add(b'+')
    .add(b'&')
    .add(b'=');

/// A response body with its state index.
#[derive(Clone, Debug)]
pub struct Answer<T> {
    /// The decoded body.
    pub value: T,
    /// The state index that the response reflects.
    pub index: u64,
}

/// Selects the rows of a list. The default selects all rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rows<'a> {
    /// ID prefix.
    pub prefix: &'a str,
    /// Filter expression; see [`crate::filter`].
    pub filter: Option<&'a str>,
}

impl<'a> Rows<'a> {
    /// Selects rows by ID prefix.
    pub fn with_prefix(prefix: &'a str) -> Self {
        Self { prefix, filter: None }
    }
    /// Selects the rows that match `filter`, or all rows if it is `None`.
    pub fn filtered(filter: Option<&'a str>) -> Self {
        Self { prefix: "", filter }
    }
    /// Returns the selection as query parameters, followed by `extra`.
    fn query<'q>(&self, extra: &[(&'q str, &str)]) -> Vec<(&'q str, String)> {
        let params = [("prefix", (!self.prefix.is_empty()).then_some(self.prefix)), ("filter", self.filter)];
        let params = params.into_iter().filter_map(|(k, v)| Some((k, v?.to_owned())));
        params.chain(extra.iter().map(|(k, v)| (*k, (*v).to_owned()))).collect()
    }
}

/// HTTP client for an agent.
#[derive(Clone, Debug)]
pub struct ApiClient {
    address: String,
    namespace: Option<String>,
    /// Replaces a wildcard `namespace`; see [`ApiClient::narrow_namespace`].
    narrowed: std::sync::OnceLock<String>,
    region: Option<String>,
    conditional_region: Option<Arc<region::Conditional>>,
    token: Option<String>,
    is_stale: bool,
    user_agent: &'static str,
    connector: Arc<dyn Connector>,
}

/// A request body. Clones share the buffer.
#[derive(Clone)]
struct Body {
    content_type: &'static str,
    bytes: Bytes,
}

impl Body {
    fn json(path: &str, value: &impl Serialize) -> Result<Self, ApiError> {
        let bytes = serde_json::to_vec(value).map_err(|error| bad_answer(path, &error))?;
        Ok(Self { content_type: "application/json", bytes: bytes.into() })
    }
}

fn cas(check_index: Option<u64>) -> Vec<(&'static str, String)> {
    check_index.map(|index| ("cas", index.to_string())).into_iter().collect()
}

/// Percent-encodes a path segment or a query value.
pub fn escape(segment: &str) -> String {
    utf8_percent_encode(segment, SEGMENT).to_string()
}

impl ApiClient {
    /// Creates a client for the agent at `address`, such as `http://127.0.0.1:4646`. Without a token, root authenticates to local agents
    /// with the operator token.
    ///
    /// # Errors
    /// If the address is not a valid URL, or is an HTTPS URL.
    pub fn new(address: &str, namespace: Option<String>, token: Option<String>) -> Result<Self, String> {
        Self::with_tls(address, (namespace, token), None)
    }

    /// As [`ApiClient::new`], but also supports HTTPS. `tls` provides the trust roots.
    ///
    /// # Errors
    /// If the address is not a valid URL.
    pub fn with_tls(
        address: &str,
        (namespace, token): (Option<String>, Option<String>),
        tls: Option<ClientConfig>,
    ) -> Result<Self, String> {
        let connection = Connection::new(address, tls)?;
        Ok(Self::with_connector(connection.address.clone(), (namespace, token), Arc::new(connection)))
    }

    /// Creates a client that gets its connections from `connector`. Messages call its agents `address`.
    pub fn with_connector(address: String, (namespace, token): (Option<String>, Option<String>), connector: Arc<dyn Connector>) -> Self {
        let user_agent = crate::route::TYPED_USER_AGENT;
        Self {
            address,
            namespace,
            token,
            narrowed: std::sync::OnceLock::new(),
            region: None,
            conditional_region: None,
            is_stale: false,
            user_agent,
            connector,
        }
    }

    /// Enables stale reads, which the contacted server serves from its local state. They also work without a leader.
    #[must_use]
    pub fn stale(self, is_stale: bool) -> Self {
        Self { is_stale, ..self }
    }

    /// Replaces the `User-Agent`. This is only for [`ApiClient::raw`]: responses then have `null` in [some fields](crate::route::NULL_ON_SUCCESS),
    /// which typed calls refuse.
    #[must_use]
    pub fn with_user_agent(self, user_agent: &'static str) -> Self {
        Self { user_agent, ..self }
    }

    /// The agent's address, or the addresses of all agents that the connector may use.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Boxed, because the future would otherwise be part of every call's, and be compiled in every crate that makes one.
    fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        query: &'a [(&str, String)],
        body: Option<Body>,
        timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<Response, ApiError>> {
        Box::pin(async move {
            let response = self.send_with_token(method == Method::GET, |connection| {
                let mut request = self.request(connection, method.clone(), path, query);
                if let Some(timeout) = timeout {
                    request = request.timeout(timeout);
                }
                if let Some(body) = body.clone() {
                    request = request.header("content-type", body.content_type).body(body.bytes);
                }
                request
            });
            let response = response.await?;
            if response.status().is_success() { Ok(response) } else { Err(error_from_response(response, path).await) }
        })
    }

    /// As [`ApiClient::execute`], with the configured token, or else the agent's operator token.
    async fn send_with_token(
        &self,
        is_repeatable: bool,
        build: impl Fn(&Connection) -> reqwest::RequestBuilder,
    ) -> Result<Response, ApiError> {
        self.resolve_region().await?;
        let operator_token = if self.token.is_none() { Some(self.connect().await?.operator_token()) } else { None };
        let with_token = |connection: &Connection| match self.token.clone().or_else(|| connection.operator_token()) {
            Some(token) => build(connection).header(crate::TOKEN_HEADER, token),
            None => build(connection),
        };
        let response = self.execute(is_repeatable, &with_token).await?;
        // An agent that restarted in the meantime has a new operator token.
        if let (StatusCode::FORBIDDEN, Some(old)) = (response.status(), operator_token) {
            self.connector.refresh_token().await;
            if self.connect().await?.operator_token() != old {
                return self.execute(is_repeatable, &with_token).await;
            }
        }
        Ok(response)
    }

    /// Sends a request. If its connection is lost, sends it once more on the next one, provided that it was not sent or is repeatable.
    async fn execute(&self, is_repeatable: bool, build: impl Fn(&Connection) -> reqwest::RequestBuilder) -> Result<Response, ApiError> {
        let mut may_repeat = true;
        loop {
            let connection = self.connect().await?;
            let source = match build(&connection).send().await {
                Ok(response) => return Ok(response),
                Err(source) => source,
            };
            let Some(cause) = self.connector.check(&connection).await else { return Err(self.unreachable(source)) };
            if !(may_repeat && (is_repeatable || source.is_connect())) {
                return Err(ApiError::Unreachable { address: self.address.clone(), cause, source });
            }
            may_repeat = false;
        }
    }

    async fn connect(&self) -> Result<Connection, ApiError> {
        let cause = match self.connector.connect().await {
            Ok(connection) => return Ok(connection),
            Err(cause) => cause,
        };
        Err(match connection::connect_error(&cause).await {
            Some(source) => ApiError::Unreachable { address: self.address.clone(), cause, source },
            None => ApiError::BadAnswer { path: self.address.clone(), cause },
        })
    }

    /// Builds a request with the shared query parameters.
    fn request(&self, connection: &Connection, method: Method, path: &str, query: &[(&str, String)]) -> reqwest::RequestBuilder {
        let mut query: Vec<(&str, String)> = query.to_vec();
        if let Some(namespace) = self.namespace()
            && !query.iter().any(|(k, _)| *k == "namespace")
        {
            query.push(("namespace", namespace.to_owned()));
        }
        let region = self.region_for(path, &query);
        query.extend(region.map(|region| ("region", region.to_owned())));
        if self.is_stale && method == Method::GET {
            query.push(("stale", "true".to_owned()));
        }
        // Without this header, a proxy may add its own, and the response would have `null` values.
        connection.http.request(method, format!("{}{path}", connection.base_url)).query(&query).header("user-agent", self.user_agent)
    }

    /// Sends a write with a new idempotency token and retries if the response is lost. The write is applied at most once.
    async fn write(&self, method: Method, path: &str, query: &[(&str, String)], body: Option<Body>) -> Result<Response, ApiError> {
        let mut query_with_token = query.to_vec();
        query_with_token.push(("idempotency_token", uuid::Uuid::new_v4().to_string()));
        let mut in_doubt = None;
        for attempt in 1..=WRITE_ATTEMPTS {
            match self.send(method.clone(), path, &query_with_token, body.clone(), Some(RESPONSE_TIMEOUT)).await {
                Err(error) if error.is_in_doubt() => in_doubt = Some(error),
                // This attempt was not accepted, but an earlier one may still be applied.
                Err(error) if in_doubt.is_some() && error.is_inconclusive() => {}
                result => return result,
            }
            if attempt < WRITE_ATTEMPTS {
                tokio::time::sleep(WRITE_RETRY_DELAY).await;
            }
        }
        // The loop only finishes without returning if an attempt is in doubt.
        Err(in_doubt.unwrap_or_else(|| ApiError::BadAnswer { path: path.to_owned(), cause: "there was none".to_owned() }))
    }

    /// As [`ApiClient::put`], but safe to retry. For routes that accept an idempotency token.
    async fn put_idempotent<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<Answer<T>, ApiError> {
        let body = Body::json(path, body)?;
        decode(path, self.write(Method::PUT, path, &[], Some(body)).await?).await
    }

    fn unreachable(&self, source: reqwest::Error) -> ApiError {
        let mut cause: &dyn std::error::Error = &source;
        while let Some(inner) = cause.source() {
            cause = inner;
        }
        let cause = if source.is_timeout() { "no response before the timeout".to_owned() } else { cause.to_string() };
        ApiError::Unreachable { address: self.address.clone(), cause, source }
    }

    /// Gets JSON from `path`, which the caller must escape.
    ///
    /// # Errors
    /// If the agent is unreachable, rejects the request, or sends an invalid response.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<Answer<T>, ApiError> {
        let response = self.send(Method::GET, path, query, None, Some(RESPONSE_TIMEOUT)).await?;
        decode(path, response).await
    }

    /// Blocking query: gets JSON from `path` once its index exceeds `index`, or after `wait`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn get_after<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        index: u64,
        wait: Nanos,
    ) -> Result<Answer<T>, ApiError> {
        let mut query = query.to_vec();
        query.push(("index", index.to_string()));
        query.push(("wait", wait.to_string()));
        let response = self.send(Method::GET, path, &query, None, Some(wait.to_std() + RESPONSE_TIMEOUT)).await?;
        decode(path, response).await
    }

    /// Writes JSON to `path`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<Answer<T>, ApiError> {
        let body = Body::json(path, body)?;
        decode(path, self.send(Method::PUT, path, query, Some(body), Some(RESPONSE_TIMEOUT)).await?).await
    }

    /// Gets the response from `path` as raw JSON text, for `-json` and `operator api`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn get_text(&self, path: &str, query: &[(&str, String)]) -> Result<String, ApiError> {
        let response = self.send(Method::GET, path, query, None, Some(RESPONSE_TIMEOUT)).await?;
        response.text().await.map_err(|e| self.unreachable(e))
    }

    /// Registers a job.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn register_job(&self, request: &JobRegisterRequest) -> Result<JobRegisterResponse, ApiError> {
        Ok(self.put_idempotent("/v1/jobs", request).await?.value)
    }

    /// Validates a job without registering it.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn validate_job(&self, job: Job) -> Result<JobValidateResponse, ApiError> {
        Ok(self.put("/v1/validate/job", &[], &JobValidateRequest { job: Some(job), ..JobValidateRequest::default() }).await?.value)
    }

    /// Plans a job registration without writing anything. `diff` also requests the job diff.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn plan_job(&self, job: Job, diff: bool) -> Result<JobPlanResponse, ApiError> {
        let path = format!("/v1/job/{}/plan", escape(job.id.as_str()));
        let request = JobPlanRequest { job: Some(job), diff, ..JobPlanRequest::default() };
        Ok(self.put(&path, &[], &request).await?.value)
    }

    /// Stops a job. `query` may set `purge` and `no_shutdown_delay`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn stop_job(&self, id: &str, query: &[(&str, String)]) -> Result<JobDeregisterResponse, ApiError> {
        let path = format!("/v1/job/{}", escape(id));
        let response = self.write(Method::DELETE, &path, query, None).await?;
        Ok(decode(&path, response).await?.value)
    }

    /// Lists jobs.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn jobs(&self, rows: Rows<'_>) -> Result<Vec<JobListStub>, ApiError> {
        Ok(self.get("/v1/jobs", &rows.query(&[])).await?.value)
    }

    /// Reads a job.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job(&self, id: &str) -> Result<Job, ApiError> {
        Ok(self.get(&format!("/v1/job/{}", escape(id)), &[]).await?.value)
    }

    /// Lists a job's actions.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_actions(&self, id: &str) -> Result<Vec<JobAction>, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/actions", escape(id)), &[]).await?.value)
    }

    /// Lists a job's retained versions, newest first. `diffs` adds each version's diff against its predecessor.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_versions(&self, id: &str, diffs: bool) -> Result<JobVersionsResponse, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/versions", escape(id)), &[("diffs", diffs.to_string())]).await?.value)
    }

    /// Reads a job's summary.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_summary(&self, id: &str) -> Result<JobSummary, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/summary", escape(id)), &[]).await?.value)
    }

    /// Lists a job's allocations; see [`ApiClient::get_after`] for `index` and `wait`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_allocations(&self, id: &str, index: u64, wait: Nanos) -> Result<Answer<Vec<AllocationListStub>>, ApiError> {
        let path = format!("/v1/job/{}/allocations", escape(id));
        if index == 0 { self.get(&path, &[]).await } else { self.get_after(&path, &[], index, wait).await }
    }

    /// Lists a job's evaluations.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_evaluations(&self, id: &str) -> Result<Vec<Evaluation>, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/evaluations", escape(id)), &[]).await?.value)
    }

    /// Reads a job's latest deployment.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn job_deployment(&self, id: &str) -> Result<Option<Deployment>, ApiError> {
        Ok(self.get(&format!("/v1/job/{}/deployment", escape(id)), &[]).await?.value)
    }

    /// Reads an evaluation; see [`ApiClient::get_after`] for `index` and `wait`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn evaluation(&self, id: &str, index: u64, wait: Nanos) -> Result<Answer<Evaluation>, ApiError> {
        let path = format!("/v1/evaluation/{}", escape(id));
        if index == 0 { self.get(&path, &[]).await } else { self.get_after(&path, &[], index, wait).await }
    }

    /// Reads an allocation.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn allocation(&self, id: &str) -> Result<Allocation, ApiError> {
        Ok(self.get(&format!("/v1/allocation/{}", escape(id)), &[]).await?.value)
    }

    /// Lists allocations in all namespaces.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn allocations(&self, rows: Rows<'_>) -> Result<Vec<AllocationListStub>, ApiError> {
        Ok(self.get("/v1/allocations", &rows.query(&[("namespace", "*")])).await?.value)
    }

    /// Stops an allocation, which the scheduler then replaces. `no_shutdown_delay` skips its tasks' shutdown delays.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn stop_allocation(&self, id: &str, no_shutdown_delay: bool, keep_files: bool) -> Result<AllocStopResponse, ApiError> {
        let path = format!("/v1/allocation/{}/stop?no_shutdown_delay={no_shutdown_delay}&keep_files={keep_files}", escape(id));
        Ok(self.put_idempotent(&path, &serde_json::json!({})).await?.value)
    }

    /// Lists nodes with their resources.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn nodes(&self, rows: Rows<'_>) -> Result<Vec<NodeListStub>, ApiError> {
        Ok(self.get("/v1/nodes", &rows.query(&[("resources", "true")])).await?.value)
    }

    /// Reads a node.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn node(&self, id: &str) -> Result<Node, ApiError> {
        Ok(self.get(&format!("/v1/node/{}", escape(id)), &[]).await?.value)
    }

    /// Lists a node's allocations.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn node_allocations(&self, id: &str) -> Result<Vec<Allocation>, ApiError> {
        Ok(self.get(&format!("/v1/node/{}/allocations", escape(id)), &[]).await?.value)
    }

    /// Lists services.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn services(&self) -> Result<Vec<ServiceListStub>, ApiError> {
        Ok(self.get("/v1/services", &[]).await?.value)
    }

    /// Lists a service's instances.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn service(&self, name: &str, rows: Rows<'_>) -> Result<Vec<ServiceRegistration>, ApiError> {
        Ok(self.get(&format!("/v1/service/{}", escape(name)), &rows.query(&[])).await?.value)
    }

    /// Deletes the object at `path`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn delete(&self, path: &str, query: &[(&str, String)]) -> Result<(), ApiError> {
        self.send(Method::DELETE, path, query, None, Some(RESPONSE_TIMEOUT)).await.map(drop)
    }

    /// Restarts the requested task of an allocation in place, or all running tasks.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn restart_tasks(&self, alloc: &str, request: AllocRestartRequest) -> Result<(), ApiError> {
        let path = format!("/v1/client/allocation/{}/restart", escape(alloc));
        let timeout = crate::node::RESTART_WAIT + RESPONSE_TIMEOUT;
        self.send(Method::PUT, &path, &[], Some(Body::json(&path, &request)?), Some(timeout)).await.map(drop)
    }

    /// Sends a signal to one task of an allocation, or to all running tasks.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn signal_tasks(&self, alloc: &str, task: Option<&str>, signal: &str) -> Result<(), ApiError> {
        let request = AllocSignalRequest { task: task.unwrap_or_default().to_owned(), signal: signal.to_owned() };
        self.put::<serde_json::Value>(&format!("/v1/client/allocation/{}/signal", escape(alloc)), &[], &request).await.map(drop)
    }

    /// Reads a variable, including its items.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn variable(&self, path: &str) -> Result<Variable, ApiError> {
        Ok(self.get(&format!("/v1/var/{}", escape(path)), &[]).await?.value)
    }

    /// Lists variables without their items.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn variables(&self, rows: Rows<'_>) -> Result<Vec<VariableMetadata>, ApiError> {
        Ok(self.get("/v1/vars", &rows.query(&[])).await?.value)
    }

    /// Writes a variable. With `check_index`, only if its modify index matches (zero: only if it does not exist).
    ///
    /// # Errors
    /// As [`ApiClient::get`]. An index mismatch returns status 409 with the current variable as JSON.
    pub async fn put_variable(&self, variable: &Variable, check_index: Option<u64>) -> Result<Variable, ApiError> {
        let path = format!("/v1/var/{}", escape(&variable.path));
        let body = Body::json(&path, variable)?;
        let response = self.write(Method::PUT, &path, &cas(check_index), Some(body)).await?;
        Ok(decode(&path, response).await?.value)
    }

    /// Deletes a variable. `check_index` works as in [`ApiClient::put_variable`].
    ///
    /// # Errors
    /// As [`ApiClient::put_variable`].
    pub async fn delete_variable(&self, path: &str, check_index: Option<u64>) -> Result<(), ApiError> {
        self.write(Method::DELETE, &format!("/v1/var/{}", escape(path)), &cas(check_index), None).await.map(drop)
    }

    /// Reads the agent's information about itself.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn agent_self(&self) -> Result<AgentSelf, ApiError> {
        Ok(self.get("/v1/agent/self", &[]).await?.value)
    }

    /// Reloads the agent's configuration.
    ///
    /// # Errors
    /// If the agent is unreachable, or rejects the new configuration and keeps the old one.
    pub async fn reload_agent(&self) -> Result<AgentReloaded, ApiError> {
        Ok(self.put("/v1/agent/reload", &[], &()).await?.value)
    }

    /// Runs garbage collection on the servers.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn collect_garbage(&self) -> Result<(), ApiError> {
        let _: Answer<serde_json::Value> = self.put("/v1/system/gc", &[], &serde_json::json!({})).await?;
        Ok(())
    }

    /// Reads the agent's health. An unhealthy agent is not an error.
    ///
    /// # Errors
    /// If the agent is unreachable.
    pub async fn agent_health(&self) -> Result<AgentHealth, ApiError> {
        match self.get("/v1/agent/health", &[]).await {
            Ok(a) => Ok(a.value),
            Err(ApiError::Refused { message, .. }) => serde_json::from_str(&message)
                .map_err(|e| ApiError::BadAnswer { path: "/v1/agent/health".to_owned(), cause: e.to_string() }),
            Err(e) => Err(e),
        }
    }

    /// Streams a task's log.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request. Each chunk may fail too.
    pub async fn logs(
        &self,
        alloc: &str,
        query: &[(&str, String)],
    ) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + use<>, ApiError> {
        let path = format!("/v1/client/fs/logs/{}", escape(alloc));
        let mut query = query.to_vec();
        query.push(("plain", "true".to_owned()));
        let response = self.send(Method::GET, &path, &query, None, None).await?;
        Ok(response.bytes_stream().map(move |chunk| chunk.map_err(|e| ApiError::BadAnswer { path: path.clone(), cause: e.to_string() })))
    }
}

/// Converts an error response into an [`ApiError`].
async fn error_from_response(response: Response, path: &str) -> ApiError {
    let status = response.status();
    let reason = response.headers().get(REASON_HEADER).and_then(|v| v.to_str().ok()).and_then(Reason::parse);
    let message = response.text().await.unwrap_or_default();
    let message = if message.trim().is_empty() { format!("the agent returned {status} for {path}") } else { message.trim().to_owned() };
    ApiError::Refused { status: status.as_u16(), reason, message }
}

async fn decode<T: DeserializeOwned>(path: &str, response: Response) -> Result<Answer<T>, ApiError> {
    let Answer { value: body, index } = read_json(path, response).await?;
    let value = serde_json::from_slice(&body).map_err(|error| bad_answer(path, &error))?;
    Ok(Answer { value, index })
}

/// The part of [`decode`] that does not depend on the type. Boxed for the same reason as [`ApiClient::send`].
fn read_json(path: &str, response: Response) -> BoxFuture<'_, Result<Answer<Bytes>, ApiError>> {
    Box::pin(async move {
        let index = response.headers().get(crate::INDEX_HEADER).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok()).unwrap_or(0);
        let status = response.status();
        let body = response.bytes().await.map_err(|error| bad_answer(path, &error))?;
        Ok(Answer { value: if status == StatusCode::NO_CONTENT { Bytes::from_static(b"null") } else { body }, index })
    })
}

fn bad_answer(path: &str, cause: &dyn std::fmt::Display) -> ApiError {
    ApiError::BadAnswer { path: path.to_owned(), cause: cause.to_string() }
}
