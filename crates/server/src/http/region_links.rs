//! Endpoints that list, create and end links with other regions.

use super::{
    Ctx, blocking,
    reply::{Failure, Reply},
};
use crate::core::{ServerError, federation::join};
use axum::http::StatusCode;
use floe_api::regions::{RegionJoinRequest, RegionLinkResponse, RegionTokenRequest};
use floe_model::Nanos;
use floe_pki::region_token::RegionToken;
use floe_state::regions::RegionRefusal;

/// Default lifetime of a federation token.
const TOKEN_LIFETIME: Nanos = Nanos::from_hours(1);
/// Maximum lifetime of a federation token.
const MAX_TOKEN_LIFETIME: Nanos = Nanos::from_hours(30 * 24);

pub(super) fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let federation = ctx.server()?.federation();
    let mut regions = [federation.regions(), federation.unjoined()].concat();
    regions.sort_by(|a, b| a.name.cmp(&b.name));
    regions.dedup_by(|a, b| a.name == b.name);
    Reply::plain(&regions)
}

pub(super) async fn token(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = if ctx.body.is_empty() { RegionTokenRequest::default() } else { decode(ctx)? };
    let ttl = if request.ttl == Nanos::ZERO { TOKEN_LIFETIME } else { request.ttl };
    if ttl < Nanos::ZERO || ttl > MAX_TOKEN_LIFETIME {
        return Err(Failure::bad(format!("TTL {ttl} must be more than 0 and at most {MAX_TOKEN_LIFETIME}")));
    }
    Reply::plain(&join::create_token(ctx.server()?, &*ctx.agent, ttl).await.map_err(Failure::bad)?)
}

pub(super) async fn join(ctx: &Ctx) -> Result<Reply, Failure> {
    let token: RegionToken = decode::<RegionJoinRequest>(ctx)?.token.parse().map_err(Failure::bad)?;
    Reply::plain(&join::by_token(ctx.server()?, &*ctx.agent, &token).await.map_err(Failure::bad)?)
}

pub(super) async fn leave(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let (server, force) = (ctx.server()?, ctx.query.flag("force").map_err(Failure::bad)?);
    let state = blocking::linearizable(server).await?;
    let link =
        state.region_link(&name).ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, RegionRefusal::NotLinked(name.clone()).to_string()))?;
    let declaring = state.servers_declaring(&name);
    let declared = (!declaring.is_empty()).then(|| {
        format!(
            "region {name:?} is declared in the configuration of {}, so it joins again until that entry is removed",
            declaring.join(", ")
        )
    });
    if let Some(declared) = declared.as_ref().filter(|_| !force) {
        return Err(Failure::bad(format!("{declared}: remove it from server.federation and reload, or use -force to renew the link")));
    }
    if ctx.from_region.as_ref() == Some(&name) {
        return Err(Failure::bad(format!(
            "the link with region {name:?} cannot be ended through that link: run the command without -region"
        )));
    }
    // Once the link is revoked, the other region must be told even if the caller has gone.
    let (server, link) = (server.clone(), link.clone());
    let left = tokio::spawn(async move { join::leave(&server, &link).await }).await;
    let left: Result<_, ServerError> = left.map_err(Failure::internal)?;
    Reply::plain(&RegionLinkResponse { region: name, warnings: left?.into_iter().chain(declared).collect() })
}

fn decode<T: serde::de::DeserializeOwned>(ctx: &Ctx) -> Result<T, Failure> {
    let decoded = ctx.decode::<T>()?;
    if decoded.unknown.is_empty() {
        Ok(decoded.value)
    } else {
        Err(Failure::bad(format!("unknown fields: {}", decoded.unknown.join(", "))))
    }
}
