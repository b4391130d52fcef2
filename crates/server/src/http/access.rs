//! Authentication and authorization of HTTP requests.
//!
//! | principal | identified by | permissions |
//! |---|---|---|
//! | root on this machine | the token in [`floe_api::operator_token_file`], which only root can read | everything on a server; on a client, requests about its node |
//! | another server | its certificate, on the RPC port | everything: that server has already authorized the caller |
//! | a client agent | its certificate, on the RPC port, and a header stating that it acts for itself | what it needs for its own node |
//! | a task | its workload identity | reading its own variables and all services, plus its attached policies |
//! | a caller in another region | see [`RegionCaller`] | its token's policies; everything for root of the authoritative region |
//! | any other caller | a token, or none | the token's policies, or the `anonymous` policy |
//!
//! Every route declares its required permission ([`required_permission`]), so none can be overlooked. Lists are filtered to what the caller
//! may see ([`Ctx::selects_namespace`]). If a request body names a namespace, the handler checks again ([`Ctx::check_namespace`]).

use super::{
    Agent, Ctx,
    blocking::linearizable,
    exec,
    identity::{self, Verified},
    proxy::FORWARDED,
    regions::RegionCaller,
    reply::Failure,
};
use crate::{core::Server, serve::Peer};
use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header},
};
use floe_api::{
    Query, Route, TOKEN_HEADER,
    route::{Permission, ServedBy},
};
use floe_model::{
    AllocId, Allocation, Job, Namespace, NodeId,
    acl::{ANONYMOUS, Area, Capability, Level, Permissions, Token, TokenKind, VariableCapability, Workload},
    identity::is_jwt,
    ids::DEFAULT_NAMESPACE,
    volume::HOST_VOLUME,
};
use floe_pki::Role;
use floe_rpc::Caller;
use floe_state::State;
use sha2::{Digest, Sha256};
use std::sync::{Arc, OnceLock};

/// Header that a client agent sets when it acts for its own node rather than forwarding a caller's request.
pub(super) const AS_NODE: &str = "x-floe-as-node";
/// Describes, for denial messages, the callers that may fetch files from the nodes' Nix stores.
const LOCAL_OR_MEMBER: &str = "a cluster agent or a local caller";

/// An agent's ACL enforcement settings.
#[derive(Clone, Debug, Default)]
pub struct AccessControl {
    /// Hash of the token that identifies root on this machine. `None` disables ACLs.
    operator_hash: Option<[u8; 32]>,
    /// Whether the first management token may be created without a token.
    pub open_bootstrap: bool,
    /// Whether the metrics of jobs and allocations may be read without a token.
    pub public_workload_metrics: bool,
    /// Where writes and denials are recorded.
    pub audit: Option<crate::audit::AuditLog>,
}

impl AccessControl {
    /// Disables ACLs: every caller that reaches the API may do everything.
    pub fn off() -> Self {
        Self::default()
    }

    /// Enables ACLs. `token` identifies root on the agent's machine.
    pub fn with_operator(token: &str) -> Self {
        Self { operator_hash: Some(Sha256::digest(token).into()), ..Self::default() }
    }

    /// Whether ACLs are enforced.
    pub(crate) fn is_enabled(&self) -> bool {
        self.operator_hash.is_some()
    }

    /// Whether `secret` identifies root on this machine.
    pub(super) fn is_operator_token(&self, secret: &str) -> bool {
        self.operator_hash.is_some_and(|operator| operator == <[u8; 32]>::from(Sha256::digest(secret)))
    }
}

/// Hashes a token's secret. Servers store only the hash.
pub(super) fn hash(secret: &str) -> String {
    let mut hex = String::with_capacity(64);
    hex.extend(
        Sha256::digest(secret).iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|digit| char::from_digit(digit.into(), 16)),
    );
    hex
}

/// The credentials presented with a request.
#[derive(Clone)]
pub(super) struct RequestCredentials {
    token: Option<String>,
    /// The agent whose certificate authenticated the connection.
    member: Option<(Role, NodeId)>,
    as_node: bool,
    /// The region that forwarded the request.
    region: Option<RegionCaller>,
}

impl RequestCredentials {
    /// Whether a client agent sent or forwarded the request.
    pub(super) fn is_from_client(&self) -> bool {
        self.member_role() == Some(Role::Client) || self.region.as_ref().is_some_and(|caller| caller.is_via_client)
    }

    /// The role of the agent that sent or forwarded the request.
    pub(super) fn member_role(&self) -> Option<Role> {
        self.member.as_ref().map(|(role, _)| *role)
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// The token; empty if there is none.
    pub(super) fn secret(&self) -> String {
        self.token.clone().unwrap_or_default()
    }

    /// Credentials that consist of only a token, from the same region.
    pub(super) fn with_token(&self, token: &str) -> Self {
        RequestCredentials { token: Some(token.to_owned()), member: None, as_node: false, region: self.region.clone() }
    }

    pub(super) fn from_request(request: &Request) -> Self {
        let member = match request.extensions().get::<Caller>() {
            Some(Caller::Member(peer)) => Some((peer.role, peer.id.to_string().into())),
            Some(Caller::Trusted | Caller::Anonymous) | None => None,
        };
        let (headers, region) = (request.headers(), request.extensions().get::<RegionCaller>().cloned());
        RequestCredentials { token: request_token(headers).map(str::to_owned), member, as_node: headers.contains_key(AS_NODE), region }
    }
}

/// The authenticated caller.
#[derive(Clone, Debug)]
pub(super) enum Principal {
    /// Has all permissions, through a management token or inherently (root, a server, or ACLs are off).
    Operator(Option<Arc<Token>>),
    /// A client agent acting for its own node.
    Node(NodeId),
    /// A caller with policy-based permissions, from a token or anonymous.
    User(Arc<Permissions>, Option<Arc<Token>>),
    /// A task, authenticated by its workload identity.
    Workload(Arc<Permissions>, Arc<Workload>),
    /// Not resolved, because this agent has no ACL state. The caller may or may not have a token.
    Unknown,
}

impl Principal {
    /// Authenticates the sender of a request.
    ///
    /// # Errors
    /// If the presented token is unknown, expired or otherwise invalid.
    pub(super) async fn authenticate(agent: &Agent, credentials: RequestCredentials) -> Result<Principal, Failure> {
        if let Some(caller) = &credentials.region {
            return Box::pin(caller.authenticate(agent, credentials.token())).await;
        }
        match credentials.member {
            Some((Role::Server, _)) => Ok(Principal::Operator(None)),
            Some((Role::Client, node)) if credentials.as_node && agent.access.is_enabled() => Ok(Principal::Node(node)),
            _ => Self::from_token(agent, credentials.token.as_deref()).await,
        }
    }

    /// Resolves a token, or its absence, to a principal.
    ///
    /// # Errors
    /// If the token is unknown, expired or otherwise invalid.
    pub(super) async fn from_token(agent: &Agent, token: Option<&str>) -> Result<Principal, Failure> {
        if !agent.access.is_enabled() || token.is_some_and(|token| agent.access.is_operator_token(token)) {
            return Ok(Principal::Operator(None));
        }
        let Some(server) = &agent.server else { return Ok(Principal::Unknown) };
        if let Some(token) = token.filter(|token| is_jwt(token)) {
            let Verified { state, workload, .. } = identity::verify(server, token).await?;
            return Ok(Principal::Workload(Arc::new(state.workload_permissions(&workload)), Arc::new(workload)));
        }
        Self::from_acl_token(server, token).await
    }

    /// Resolves a stored ACL token, or the absence of one, whether or not ACLs are enabled.
    ///
    /// # Errors
    /// If the token is unknown or expired.
    pub(super) async fn from_acl_token(server: &Server, token: Option<&str>) -> Result<Principal, Failure> {
        let Some(hash) = token.map(hash) else { return Ok(Self::with_policies(&server.view(), &[ANONYMOUS.to_owned()], None)) };
        let (state, token) = find_token(server, &hash).await?;
        if token.is_expired(server.now()) {
            return Err(forbidden("ACL token expired"));
        }
        Ok(if token.kind == TokenKind::Management {
            Principal::Operator(Some(token))
        } else {
            Principal::User(Arc::new(state.token_permissions(&token)), Some(token))
        })
    }

    fn with_policies(state: &State, names: &[String], token: Option<Arc<Token>>) -> Principal {
        Principal::User(Arc::new(Permissions::from_rules(state.rules(names))), token)
    }

    /// Whether the caller has all permissions.
    pub(super) fn is_operator(&self) -> bool {
        matches!(self, Principal::Operator(_))
    }

    /// The caller's ACL token, if it has one.
    pub(super) fn token(&self) -> Option<&Token> {
        match self {
            Principal::Operator(token) | Principal::User(_, token) => token.as_deref(),
            Principal::Node(_) | Principal::Workload(..) | Principal::Unknown => None,
        }
    }

    /// Whether two lookups of the same credentials yielded the same permissions.
    pub(super) fn has_same_permissions(&self, other: &Principal) -> bool {
        match (self, other) {
            (Principal::User(own, _), Principal::User(other, _)) | (Principal::Workload(own, _), Principal::Workload(other, _)) => {
                own == other
            }
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Whether a client agent requests something that it needs for its own node: reading its allocations, or draining it.
    pub(super) fn is_own_node_request(&self, route: &Route, state: &State) -> bool {
        let Principal::Node(own) = self else { return false };
        match route {
            Route::Node(id) | Route::NodeAllocations(id) | Route::DrainNode(id) | Route::NodeEligibility(id) => *own == **id,
            Route::Allocation(id) | Route::AllocationServices(id) => {
                state.alloc(&AllocId::from(id.as_str())).is_some_and(|a| a.node_id == *own)
            }
            // The list is filtered to the node's allocations. Evaluations show whether they can be placed elsewhere.
            Route::Allocations | Route::JobEvaluations(_) => true,
            _ => false,
        }
    }

    pub(super) fn has_permission(&self, check: impl FnOnce(&Permissions) -> bool) -> bool {
        match self {
            Principal::Operator(_) => true,
            Principal::User(permissions, _) | Principal::Workload(permissions, _) => check(permissions),
            Principal::Node(_) | Principal::Unknown => false,
        }
    }

    fn has_capability(&self, namespace: &str, capability: Capability) -> bool {
        self.has_permission(|permissions| {
            if namespace == "*" { permissions.allows_anywhere(capability) } else { permissions.allows(namespace, capability) }
        })
    }

    /// Builds a 403 error that names the missing permission.
    pub(super) fn denied(&self, missing: &str) -> Failure {
        let hint = match self {
            Principal::User(_, None) | Principal::Unknown => "; no token was given (-token, FLOE_TOKEN); only root on a server can omit it",
            Principal::Node(_) => "; this machine is a client: run this on a server, or use a token (-token, FLOE_TOKEN)",
            Principal::Workload(..) => "; attach a policy to the job (floe acl policy apply -namespace NAME -job ID)",
            Principal::Operator(_) | Principal::User(_, Some(_)) => "",
        };
        forbidden(&format!("Permission denied: this needs {missing}{hint}"))
    }
}

fn forbidden(message: &str) -> Failure {
    Failure::text(StatusCode::FORBIDDEN, message)
}

/// Extracts a request's token. An empty token counts as none.
pub(super) fn request_token(headers: &HeaderMap) -> Option<&str> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let bearer = || text(header::AUTHORIZATION.as_str())?.strip_prefix("Bearer ");
    text(TOKEN_HEADER).or_else(|| text(super::consul::TOKEN_HEADER)).or_else(bearer).map(str::trim).filter(|token| !token.is_empty())
}

/// Looks up a token by the hash of its secret. A miss is retried with a linearizable read, because another server may have just created the
/// token.
async fn find_token(server: &Server, hash: &str) -> Result<(State, Arc<Token>), Failure> {
    let view = server.view();
    if let Some(token) = view.token_by_hash(hash).cloned() {
        return Ok((view, token));
    }
    let state = linearizable(server).await?;
    let token = state.token_by_hash(hash).cloned().ok_or_else(|| forbidden("ACL token not found"))?;
    Ok((state, token))
}

/// The permission that a request requires, and the object that it applies to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct RequiredPermission<'r> {
    pub(super) permission: Permission,
    object: &'r str,
}

/// The namespace in which a request acts, for the audit log and idempotency tokens. Clones share the value that the handler sets.
#[derive(Clone, Default)]
pub(super) struct TargetNamespace {
    /// From the query, or from the object in the path. Empty for objects outside namespaces.
    from_route: String,
    /// The first namespace that the handler checked, which may come from the body or from a stored object.
    from_handler: Arc<OnceLock<String>>,
    /// The app in it that a deploy's handler has chosen.
    pub(super) app: Arc<OnceLock<String>>,
}

impl TargetNamespace {
    pub(super) fn get(&self) -> &str {
        self.from_handler.get().unwrap_or(&self.from_route)
    }

    fn record(&self, namespace: &Namespace) {
        self.from_handler.get_or_init(|| namespace.to_string());
    }
}

/// Returns the permission that the route table requires for a request.
pub(super) fn required_permission(route: &Route) -> RequiredPermission<'_> {
    RequiredPermission { permission: route.spec().permission, object: route.object().unwrap_or_default() }
}

/// Removes the forwarding header unless the request comes from a server.
pub(super) fn strip_internal_headers(agent: &Agent, request: &mut Request) {
    let is_server = matches!(request.extensions().get::<Caller>(), Some(Caller::Member(peer)) if peer.role == Role::Server);
    if agent.access.is_enabled() && !is_server {
        request.headers_mut().remove(FORWARDED);
    }
}

/// Checks whether a client agent may forward a request from a caller that it cannot authenticate. Requests that would mean something else
/// on another agent, and requests that servers never accept from a client, are refused without reading the body.
///
/// # Errors
/// If the request must not be forwarded.
pub(super) fn check_forwardable(principal: &Principal, route: &Route, request: &Request) -> Result<(), Failure> {
    // A workload identity may be forwarded: the server checks that it belongs to a task on this node.
    if principal.is_operator() || identity::variable_request_token(route, request.headers()).is_some() {
        return Ok(());
    }
    let spec = route.spec();
    match spec.permission {
        Permission::LocalOrMember if !is_local_or_member(request) => return Err(principal.denied(LOCAL_OR_MEMBER)),
        permission if permission.is_privileged() => {
            return Err(forbidden("Permission denied: this agent is a client and does not forward operator requests; use a server agent"));
        }
        _ => {}
    }
    // Refuse agent and node routes, which would describe another agent if forwarded, and WebSockets, which cannot be forwarded.
    if matches!(spec.served_by, ServedBy::Agent | ServedBy::Node) || spec.options.websocket {
        return Err(forbidden(
            "Permission denied: this agent is a client, and only root on its machine may make this request, without a token; use a server agent",
        ));
    }
    Ok(())
}

impl RequiredPermission<'_> {
    /// Whether the permission depends on an object that `state` does not have.
    pub(super) fn lacks_object(&self, state: &State) -> bool {
        matches!(self.permission, Permission::Alloc(_) | Permission::Eval(_) | Permission::Deployment(_))
            && self.object_namespace(state).is_none()
    }

    /// The namespace of the object in the path, if it exists.
    fn object_namespace<'s>(&self, state: &'s State) -> Option<&'s Namespace> {
        match self.permission {
            Permission::Alloc(_) => state.alloc(&self.object.into()).map(|alloc| &alloc.namespace),
            Permission::Eval(_) => state.eval(&self.object.into()).map(|eval| &eval.namespace),
            Permission::Deployment(_) => state.deployment(&self.object.into()).map(|deployment| &deployment.namespace),
            _ => None,
        }
    }

    /// The namespace of the request, as far as it is known before the handler runs.
    pub(super) fn namespace(&self, state: &State, query: &Query) -> TargetNamespace {
        let from_route = match self.permission {
            Permission::Namespace(_) | Permission::Variable(_) => query.namespace().to_string(),
            _ => self.object_namespace(state).map(Namespace::to_string).unwrap_or_default(),
        };
        TargetNamespace { from_route, ..TargetNamespace::default() }
    }

    /// The capability that the caller also needs in the namespace of each listed row.
    pub(super) fn capability(&self) -> Option<Capability> {
        match &self.permission {
            Permission::Namespace(capability)
            | Permission::Alloc(capability)
            | Permission::Eval(capability)
            | Permission::Deployment(capability) => Some(*capability),
            // A node's lists contain allocations, which belong to jobs.
            Permission::Area(Area::Node, Level::Read) => Some(Capability::ReadJob),
            _ => None,
        }
    }

    /// Whether a client agent can grant the request without any ACL state.
    pub(super) fn is_met_without_state(&self, principal: &Principal, request: &Request) -> bool {
        principal.is_operator()
            || self.permission == Permission::Public
            || self.permission == Permission::LocalOrMember && is_local_or_member(request)
    }

    /// Checks that the principal has the permission.
    ///
    /// # Errors
    /// Names the missing permission.
    pub(super) fn check(&self, principal: &Principal, is_local_or_member: bool, (state, query): (&State, &Query)) -> Result<(), Failure> {
        if principal.is_operator() {
            return Ok(());
        }
        let in_namespace = |namespace: String, capability: Capability| {
            if principal.has_capability(&namespace, capability) {
                Ok(())
            } else {
                Err(principal.denied(&format!("{capability} in namespace {namespace:?}")))
            }
        };
        let id = self.object;
        match self.permission {
            Permission::Public | Permission::Handler => Ok(()),
            Permission::LocalOrMember if is_local_or_member => Ok(()),
            // The body may name the namespace, so accept the capability in any namespace here. The handler checks the actual one.
            Permission::Namespace(
                capability @ (Capability::RegisterJob
                | Capability::PlanJob
                | Capability::ParseJob
                | Capability::HostVolumeCreate
                | Capability::HostVolumeRegister),
            ) if query.get("namespace").is_none() && principal.has_capability("*", capability) => Ok(()),
            Permission::Namespace(capability) => in_namespace(query.namespace().to_string(), capability),
            // A missing object is reported only to callers who have the capability in the default namespace.
            Permission::Alloc(capability) | Permission::Eval(capability) | Permission::Deployment(capability) => {
                in_namespace(self.object_namespace(state).map_or(DEFAULT_NAMESPACE, Namespace::as_str).to_owned(), capability)
            }
            Permission::Area(area, level) => {
                let name = format!("{area:?}").to_lowercase();
                if principal.has_permission(|r| r.allows_area(area, level)) {
                    Ok(())
                } else {
                    Err(principal.denied(&format!("{name}:{level}")))
                }
            }
            // The body may name the namespace, and the handler checks again.
            Permission::Variable(VariableCapability::Write)
                if query.get("namespace").is_none()
                    && principal.has_permission(|r| r.allows_variable_anywhere(id, VariableCapability::Write)) =>
            {
                Ok(())
            }
            Permission::Variable(capability) => principal.check_variable(query.namespace().as_str(), id, capability),
            Permission::LocalOrMember => Err(principal.denied(LOCAL_OR_MEMBER)),
            Permission::Management => Err(principal.denied("a management token")),
        }
    }
}

/// Checks that the principal may run commands in an allocation.
///
/// # Errors
/// Names the missing capability.
pub(super) fn check_exec(agent: &Agent, principal: &Principal, id: &AllocId) -> Result<(), Failure> {
    // A client agent has already refused callers that it cannot authenticate.
    let Some(server) = agent.server.as_ref().filter(|_| !principal.is_operator()) else {
        return if principal.is_operator() { Ok(()) } else { Err(principal.denied("a server")) };
    };
    let unknown = || vec![(DEFAULT_NAMESPACE.into(), Capability::AllocExec)];
    let needs = server.view().alloc(id).map_or_else(unknown, |alloc| exec::required_capabilities(alloc));
    let missing = needs.into_iter().find(|(namespace, capability)| !principal.has_capability(namespace.as_str(), *capability));
    missing.map_or(Ok(()), |(namespace, capability)| Err(principal.denied(&format!("{capability} in namespace {namespace:?}"))))
}

impl Principal {
    fn check_variable(&self, namespace: &str, path: &str, capability: VariableCapability) -> Result<(), Failure> {
        if self.has_permission(|r| r.allows_variable(namespace, path, capability)) {
            return Ok(());
        }
        Err(self.denied(&format!("{capability} on the variable {path:?} of namespace {namespace:?}")))
    }
}

/// Whether the caller is on this machine or is a cluster member. Another region is neither, even on loopback.
pub(super) fn is_local_or_member(request: &Request) -> bool {
    if request.extensions().get::<RegionCaller>().is_some() {
        return false;
    }
    let is_member = matches!(request.extensions().get::<Caller>(), Some(Caller::Member(_)));
    is_member || request.extensions().get::<Peer>().is_some_and(|peer| peer.0.ip().to_canonical().is_loopback())
}

impl Ctx {
    /// Whether the caller may see objects in a namespace.
    pub(super) fn may_see(&self, namespace: &Namespace) -> bool {
        self.capability.is_none_or(|capability| self.principal.has_capability(namespace.as_str(), capability))
    }

    /// Whether the caller may see an allocation.
    pub(super) fn may_see_alloc(&self, alloc: &Allocation) -> bool {
        match &self.principal {
            Principal::Node(own) => alloc.node_id == *own,
            _ => self.may_see(&alloc.namespace),
        }
    }

    /// Checks the route's capability again, for a namespace that the request body names.
    ///
    /// # Errors
    /// If the caller lacks the capability in that namespace.
    pub(super) fn check_namespace(&self, namespace: &Namespace) -> Result<(), Failure> {
        self.namespace.record(namespace);
        self.capability.map_or(Ok(()), |capability| self.check_capability(namespace, capability))
    }

    /// Like [`Ctx::check_namespace`], for a capability beyond the one that the route requires.
    ///
    /// # Errors
    /// If the caller lacks the capability in that namespace.
    pub(super) fn check_capability(&self, namespace: &Namespace, capability: Capability) -> Result<(), Failure> {
        if self.principal.has_capability(namespace.as_str(), capability) {
            return Ok(());
        }
        Err(self.principal.denied(&format!("{capability} in namespace {:?}", namespace.as_str())))
    }

    /// Like [`Ctx::check_namespace`], for a variable.
    ///
    /// # Errors
    /// If the caller lacks the capability on that variable.
    pub(super) fn check_variable(&self, namespace: &Namespace, path: &str, capability: VariableCapability) -> Result<(), Failure> {
        self.namespace.record(namespace);
        self.principal.check_variable(namespace.as_str(), path, capability)
    }

    /// Whether the caller may see a variable in a list.
    pub(super) fn may_list_variable(&self, namespace: &Namespace, path: &str) -> bool {
        self.principal.has_permission(|permissions| permissions.allows_variable(namespace.as_str(), path, VariableCapability::List))
    }

    /// Checks that the submitter may use the job's volumes and plugins.
    ///
    /// # Errors
    /// Names the first missing permission.
    pub(super) fn check_mounts(&self, job: &Job) -> Result<(), Failure> {
        super::csi::check_job(self, job)?;
        let volumes = job.task_groups.iter().flat_map(|group| group.volumes.values()).filter(|v| v.volume_type == HOST_VOLUME);
        let mut forbidden =
            volumes.filter(|v| !self.principal.has_permission(|permissions| permissions.allows_mount(&v.source, v.read_only)));
        forbidden.next().map_or(Ok(()), |v| {
            let mode = if v.read_only { "mount-readonly" } else { "mount-readwrite" };
            Err(self.principal.denied(&format!("{mode} on the host volume {:?}", v.source)))
        })
    }
}
