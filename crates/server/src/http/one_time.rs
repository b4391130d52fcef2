//! One-time tokens, which let a browser get an ACL token without that token appearing in a URL.
//!
//! The servers store no token secrets. The stored row holds the ACL token's secret, XORed with a pad derived from the one-time secret.

use super::{
    Ctx,
    access::{Principal, hash},
    acl,
    blocking::linearizable,
    reply::{Failure, Reply},
};
use axum::http::StatusCode;
use floe_api::types::{self, AclToken, OneTimeTokenExchangeRequest, OneTimeTokenExchangeResponse, OneTimeTokenResponse};
use floe_model::{
    Nanos,
    acl::{Token, TokenKind},
};
use floe_state::{
    Command,
    acl::AclChange,
    auth::{AuthChange, AuthRefusal, OneTimeToken},
};
use sha2::{Digest, Sha256};
use uuid::Uuid;

const LIFETIME: Nanos = Nanos::from_mins(10);
/// Lifetime of the management token that is issued in place of root's local token, which only one agent accepts.
const ROOT_SESSION_TTL: Nanos = Nanos::from_hours(12);

/// Masks a secret, or unmasks a masked one.
fn mask(secret: &str, one_time_secret: &str) -> Option<String> {
    let mut bytes = secret.parse::<Uuid>().ok()?.into_bytes();
    bytes.iter_mut().zip(Sha256::digest(format!("one-time pad\0{one_time_secret}"))).for_each(|(byte, pad)| *byte ^= pad);
    Some(Uuid::from_bytes(bytes).to_string())
}

pub(super) async fn create(ctx: &Ctx) -> Result<Reply, Failure> {
    acl::require_acls(ctx)?;
    let (server, denied) = (ctx.server()?, || ctx.principal.denied("an ACL token"));
    let (accessor, token_secret) = match &ctx.principal {
        Principal::User(_, Some(token)) | Principal::Operator(Some(token)) => (token.accessor.clone(), ctx.credentials.secret()),
        Principal::Operator(None) if !ctx.credentials.is_from_client() => {
            let (created, name) = (server.now(), format!("session of root on {}", server.config().name));
            let (accessor, expires) = (Uuid::new_v4().to_string(), Some(created.plus(ROOT_SESSION_TTL)));
            // Root on the authoritative region may act in the others, so its session can too.
            let global = crate::core::federation::replication::is_authoritative(server);
            let token = Token { accessor, name, kind: TokenKind::Management, global, created, expires, ..Token::default() };
            let token = acl::store(ctx, token, Uuid::new_v4(), |token| Command::Acl(Box::new(AclChange::CreateToken(token)))).await?;
            (token.accessor_id, token.secret_id)
        }
        _ => return Err(denied()),
    };
    let (secret, expires) = (Uuid::new_v4().to_string(), server.now().plus(LIFETIME));
    let masked_secret = mask(&token_secret, &secret).ok_or_else(denied)?;
    let row = OneTimeToken { hash: hash(&secret), accessor: accessor.clone(), masked_secret, expires };
    let (index, _) = ctx.change_auth(AuthChange::CreateOneTime(row)).await?;
    let token = types::OneTimeToken { secret, accessor_id: accessor, expires_at: expires, create_index: index, modify_index: index };
    Reply::written(&OneTimeTokenResponse { token, index }, index)
}

pub(super) async fn exchange(ctx: &Ctx) -> Result<Reply, Failure> {
    acl::require_acls(ctx)?;
    let secret = ctx.decode::<OneTimeTokenExchangeRequest>()?.value.secret;
    let (server, invalid) = (ctx.server()?, || Failure::text(StatusCode::FORBIDDEN, AuthRefusal::OneTimeInvalid.to_string()));
    let (state, now) = (linearizable(server).await?, server.now());
    let row = state.one_time_token(&hash(&secret)).filter(|row| row.expires > now).ok_or_else(invalid)?;
    let secret_id = mask(&row.masked_secret, &secret).ok_or_else(invalid)?;
    let token = state.token_by_hash(&hash(&secret_id)).filter(|token| !token.is_expired(now)).ok_or_else(invalid)?;
    let (index, _) = ctx.change_auth(AuthChange::UseOneTime(row.hash.clone())).await?;
    Reply::written(
        &OneTimeTokenExchangeResponse { token: AclToken { secret_id, ..crate::core::events::to_api_token(&state, token) }, index },
        index,
    )
}
