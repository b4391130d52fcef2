//! Drains the body of a refused HTTP/2 upload before responding. A response sent before the end of the request body resets the stream, and
//! curl then discards the response.

use axum::{
    Router,
    body::{Body, Bytes, HttpBody},
    extract::Request,
    http::StatusCode,
    response::Response,
};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::oneshot;
use tower::ServiceExt;

/// How long a refusal waits for the rest of the body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Routes a request, and discards the rest of its body if it is refused.
pub(super) async fn route(router: Router, request: Request) -> Result<Response, Infallible> {
    // Unless it is too large, drain a body only if its length is known. Otherwise it may be a stream that waits for the response.
    let has_length = request.body().size_hint().exact().is_some();
    let (owner, mut returned) = oneshot::channel();
    let response = router.oneshot(request.map(|body| BorrowedBody { body, owner: Some(owner) })).await?;
    let is_refused = response.status() == StatusCode::PAYLOAD_TOO_LARGE || (has_length && !response.status().is_success());
    if is_refused && let Ok(mut rest) = returned.try_recv() {
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = rest.frame().await {} }).await;
    }
    Ok(response)
}

/// A body that returns to its owner when the handler drops it.
struct BorrowedBody {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

impl Drop for BorrowedBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take() {
            let _ = owner.send(std::mem::take(&mut self.body));
        }
    }
}

impl HttpBody for BorrowedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
