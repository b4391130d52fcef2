//! Checks a request's permission, and keeps checking it for as long as the request lasts.
//!
//! Every route goes through a [`Grant`], so no handler has to notice that a token was deleted, has expired or lost a policy.

use super::{
    Agent,
    access::{Principal, RequestCredentials, check_exec, is_local_or_member, required_permission},
    reply::Failure,
};
use axum::{
    body::{Body, HttpBody},
    extract::Request,
    response::Response,
};
use floe_api::{Query, Route, route::Permission};
use floe_model::AllocId;
use floe_state::{Change, State, Table, Topic};
use futures::{StreamExt, stream};
use std::{sync::Arc, time::Duration};

/// How often an open request checks a token that can expire.
const EXPIRY_CHECK_PERIOD: Duration = Duration::from_secs(2);

/// An authenticated caller and its request.
pub(super) struct Grant {
    agent: Arc<Agent>,
    credentials: RequestCredentials,
    route: Route,
    query: Query,
    is_local_or_member: bool,
    pub(super) principal: Principal,
    /// The state index up to which `principal` reflects every change.
    index: u64,
}

fn applied_index(agent: &Agent) -> u64 {
    agent.server.as_ref().map_or(0, |server| server.view().index())
}

impl Grant {
    /// Identifies the caller. [`Grant::authorize`] checks its permission.
    pub(super) async fn authenticate(
        agent: &Arc<Agent>,
        (credentials, is_local_or_member): (RequestCredentials, bool),
        route: Route,
        query: Query,
    ) -> Result<Self, Failure> {
        let index = applied_index(agent);
        // Skip authentication on public routes, so that health stays readable when no server can check a token.
        let principal = if route.spec().permission == Permission::Public {
            Principal::Unknown
        } else {
            Principal::authenticate(agent, credentials.clone()).await?
        };
        Ok(Self { agent: agent.clone(), credentials, route, query, is_local_or_member, principal, index })
    }

    /// Extracts the credentials, and whether the sender is local or a cluster member.
    pub(super) fn origin(request: &Request) -> (RequestCredentials, bool) {
        (RequestCredentials::from_request(request), is_local_or_member(request))
    }

    /// Converts the grant into one for running a command in `alloc`, with the same caller.
    pub(super) fn for_exec(self, alloc: &AllocId) -> Self {
        Self { route: Route::ExecAllocation(alloc.to_string()), ..self }
    }

    /// Re-authenticates the request with a token that arrived after its headers.
    pub(super) async fn with_token(self, token: &str) -> Result<Self, Failure> {
        Self::authenticate(&self.agent, (self.credentials.with_token(token), self.is_local_or_member), self.route, self.query).await
    }

    /// Whether the route is one that every workload identity may use, or that every node may use for `client.consul_api`.
    pub(super) fn is_implicit(&self) -> bool {
        matches!((&self.principal, &self.route), (Principal::Workload(..), Route::Services | Route::Service(_)))
            || (matches!(self.principal, Principal::Node(_)) && super::consul::is_catalog_route(&self.route))
    }

    /// Checks the permission that the route table declares.
    pub(super) fn authorize(&self, state: &State) -> Result<(), Failure> {
        match &self.route {
            Route::ExecAllocation(id) => check_exec(&self.agent, &self.principal, &id.as_str().into()),
            route if self.is_implicit() || self.principal.is_own_node_request(route, state) => Ok(()),
            route => required_permission(route).check(&self.principal, self.is_local_or_member, (state, &self.query)),
        }
    }

    /// Whether the caller's permissions come from the replicated state.
    fn is_revocable(&self) -> bool {
        matches!(self.principal, Principal::Operator(Some(_)) | Principal::User(..) | Principal::Workload(..))
    }

    /// Re-authenticates the caller if the state has advanced. Returns whether its permissions changed, and fails if they no longer cover
    /// the request.
    pub(super) async fn refresh(&mut self) -> Result<bool, Failure> {
        if self.is_revocable() && applied_index(&self.agent) != self.index { self.reauthenticate().await } else { Ok(false) }
    }

    async fn reauthenticate(&mut self) -> Result<bool, Failure> {
        let Some(server) = self.agent.server.clone() else { return Ok(false) };
        let index = server.view().index();
        let principal = Box::pin(Principal::authenticate(&self.agent, self.credentials.clone())).await?;
        let has_changed = !principal.has_same_permissions(&self.principal);
        (self.principal, self.index) = (principal, index);
        if has_changed {
            self.authorize(&server.view())?;
        }
        Ok(has_changed)
    }

    /// Waits until the caller's permissions change. Fails if they no longer cover the request.
    pub(super) async fn changed(&mut self) -> Result<(), Failure> {
        let Some(server) = self.agent.server.clone().filter(|_| self.is_revocable()) else { return std::future::pending().await };
        let mut topics = vec![Topic::Table(Table::AclPolicies), Topic::Table(Table::AclRoles), Topic::Table(Table::Replicas)];
        topics.extend(self.principal.token().map(|token| Topic::Row(Change::Token(token.accessor.clone()))));
        let can_expire =
            matches!(self.principal, Principal::Workload(..)) || self.principal.token().is_some_and(|token| token.expires.is_some());
        let mut changes = server.consensus().subscribe(topics);
        let mut has_changed = self.refresh().await?;
        while !has_changed {
            tokio::select! {
                changed = changes.changed() => changed.map_err(|_| super::blocking::stopping())?,
                () = tokio::time::sleep(EXPIRY_CHECK_PERIOD), if can_expire => {}
            }
            has_changed = self.reauthenticate().await?;
        }
        Ok(())
    }

    /// Waits until the caller may no longer make the request, and returns why.
    pub(super) async fn revoked(mut self) -> Failure {
        loop {
            if let Err(failure) = self.changed().await {
                return failure;
            }
        }
    }

    /// Makes a streamed response end when the caller loses its permission.
    pub(super) fn end_on_revocation(self, response: Response) -> Response {
        if !self.is_revocable() || response.body().size_hint().exact().is_some() {
            return response;
        }
        // A stream of records may end cleanly after any record. Other bodies end with an error, so that a truncated file does not look
        // complete.
        let ends_cleanly = matches!(self.route, Route::EventStream | Route::Monitor);
        let (parts, body) = response.into_parts();
        let start = Some((body.into_data_stream(), Box::pin(self.revoked())));
        let chunks = stream::unfold(start, move |open| async move {
            let (mut chunks, mut revoked) = open?;
            tokio::select! {
                biased;
                failure = &mut revoked => (!ends_cleanly).then(|| (Err(axum::Error::new(failure.into_message())), None)),
                chunk = chunks.next() => chunk.map(|chunk| (chunk, Some((chunks, revoked)))),
            }
        });
        Response::from_parts(parts, Body::from_stream(chunks))
    }
}
