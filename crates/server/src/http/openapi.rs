//! Serves the OpenAPI document, which a floe-api test generates from the route table.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use axum::{http::header::CONTENT_TYPE, response::IntoResponse};

pub(super) fn document(_: &Ctx) -> Result<Reply, Failure> {
    Ok(Reply::Raw(([(CONTENT_TYPE, "application/json")], include_str!("openapi.json")).into_response()))
}
