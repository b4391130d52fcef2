//! Decides which requests the audit log records, and with which fields. Bodies, secrets and query strings are left out.

use super::{
    Agent,
    access::{Principal, TargetNamespace},
    regions::RegionCaller,
};
use crate::{audit::AuditLog, serve::Peer};
use axum::{extract::Request, http::StatusCode};
use floe_api::{Method, Route, releases::MAX_RELEASE_JOBS};
use floe_model::{Timestamp, wire};
use floe_rpc::Caller;
use serde_json::{Map, Value, json};

/// Maximum length of caller-supplied text in one field.
const MAX_FIELD_CHARS: usize = 512;

wire! {
    /// The fields by which a request's body can name its object.
    struct Named {
        "ID" id: String,
        "Name" name: String,
        "AuthMethodName" auth_method: String,
        "Job" job: Option<Box<Named>>,
    }

    /// The same for releases and consoles.
    struct NamedJobs {
        "App" app: String,
        "JobID" job_id: String,
        "Jobs" jobs: Vec<Named>,
    }
}

/// The audit record of one request. It is written on drop, so a write is recorded even if the caller disconnects first.
#[derive(Default)]
pub(super) struct Record {
    log: Option<AuditLog>,
    fields: Map<String, Value>,
    namespace: TargetNamespace,
    should_log: bool,
}

fn is_write(route: &Route) -> bool {
    use Route::{FuzzySearch, ParseJob, PlanJob, SaveSnapshot, Search, SelectedJobStatuses, StartOidcLogin, ValidateJob};
    match route {
        Search | FuzzySearch | SelectedJobStatuses | ParseJob | ValidateJob | PlanJob(_) | StartOidcLogin => false,
        SaveSnapshot => true,
        _ => route.spec().method != Method::Get || route.spec().options.websocket,
    }
}

impl Record {
    pub(super) fn new(agent: &Agent, request: &Request) -> Self {
        let mut record =
            Self { log: agent.access.audit.clone(), fields: Map::new(), namespace: TargetNamespace::default(), should_log: false };
        if record.log.is_some() {
            record.set("method", request.method());
            record.set("path", request.uri().path());
            if let Some(peer) = request.extensions().get::<Peer>() {
                record.set("remote", peer.0);
            }
            if let Some(Caller::Member(agent)) = request.extensions().get::<Caller>() {
                record.set("via", agent.id);
            }
            if let Some(caller) = request.extensions().get::<RegionCaller>() {
                record.set("from_region", &caller.region);
            }
        }
        record
    }

    fn set(&mut self, name: &str, value: impl std::fmt::Display) {
        let Some(text) = self.log.as_ref().map(|_| value.to_string()).filter(|text| !text.is_empty()) else { return };
        self.fields.insert(name.to_owned(), text.chars().take(MAX_FIELD_CHARS).collect::<String>().into());
    }

    pub(super) fn route(&mut self, route: &Route) {
        self.should_log = is_write(route);
        self.set("route", route.spec().name);
        self.set("object", route.object().unwrap_or_default());
    }

    pub(super) fn caller(&mut self, agent: &Agent, principal: &Principal) {
        let Some(_) = &self.log else { return };
        let caller = match principal {
            Principal::User(_, Some(token)) | Principal::Operator(Some(token)) => {
                json!({"type": "token", "accessor": token.accessor, "name": token.name})
            }
            Principal::Workload(_, task) => json!({"type": "task", "namespace": task.namespace, "job": task.job, "task": task.task}),
            Principal::Node(id) => json!({"type": "node", "id": id}),
            Principal::Operator(None) if agent.access.is_enabled() => {
                json!({"type": if self.fields.contains_key("via") { "server" } else { "root" }})
            }
            Principal::Operator(None) | Principal::User(_, None) => json!({"type": "anonymous"}),
            Principal::Unknown => return,
        };
        self.fields.insert("caller".to_owned(), caller);
    }

    /// Attaches the shared target namespace. Its value is read when the request ends, because the handler may still set it.
    pub(super) fn namespace(&mut self, namespace: &TargetNamespace) {
        self.namespace = namespace.clone();
    }

    /// Records the region that the request is forwarded to, or that it is served here after all.
    pub(super) fn target_region(&mut self, region: Option<&str>) {
        self.fields.remove("to_region");
        self.set("to_region", region.unwrap_or_default());
    }

    /// Records the allocation and port that a proxied connection reached.
    pub(super) fn destination(&mut self, alloc: &floe_model::AllocId, port: u16) {
        self.set("alloc", alloc);
        self.set("port", port);
    }

    /// Records the object named in the body, unless the path already names one. Uses the same field as the route's handler.
    pub(super) fn body(&mut self, route: &Route, body: &[u8]) {
        let is_needed = self.log.is_some() && self.should_log && !self.fields.contains_key("object");
        if is_needed && matches!(route, Route::StartRelease | Route::PlanRelease | Route::OpenConsole) {
            return self.jobs(route, body);
        }
        let Some(named) = is_needed.then(|| wire::from_slice::<Named>(body).ok()).flatten().map(|decoded| decoded.value) else { return };
        let object = match route {
            Route::RegisterJob => named.job.unwrap_or_default().id,
            Route::Login | Route::CompleteOidcLogin => named.auth_method,
            _ if named.name.is_empty() => named.id,
            _ => named.name,
        };
        self.set("object", object);
    }

    fn jobs(&mut self, route: &Route, body: &[u8]) {
        let Ok(named) = wire::from_slice::<NamedJobs>(body).map(|decoded| decoded.value) else { return };
        if matches!(route, Route::OpenConsole) {
            return self.set("object", named.job_id);
        }
        self.set("object", named.app);
        let ids = named.jobs.iter().take(MAX_RELEASE_JOBS).map(|job| job.id.chars().take(MAX_FIELD_CHARS).collect::<String>());
        self.fields.insert("jobs".to_owned(), ids.collect());
    }

    /// Creates a second record of the same request, for a WebSocket whose caller authenticates after the upgrade.
    pub(super) fn fork(&self) -> Self {
        Self { log: self.log.clone(), fields: self.fields.clone(), namespace: self.namespace.clone(), should_log: false }
    }

    pub(super) fn finish(mut self, status: StatusCode) {
        self.should_log |= matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::SWITCHING_PROTOCOLS);
        if self.log.is_some() {
            self.fields.insert("status".to_owned(), status.as_u16().into());
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some(log) = self.log.clone().filter(|_| self.should_log) {
            let namespace = self.namespace.clone();
            self.set("namespace", namespace.get());
            if let Some(app) = namespace.app.get() {
                self.set("object", app);
            }
            let nanos = floe_os::unix_time().as_nanos();
            self.fields.insert("time".to_owned(), json!(Timestamp(i64::try_from(nanos).unwrap_or(i64::MAX))));
            log.record(std::mem::take(&mut self.fields).into());
        }
    }
}
