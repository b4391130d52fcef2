//! Allocation file access, on the local node or through the agent that has the allocation.

use super::{
    Ctx,
    answer::{Failure, Reply},
    proxy,
};
use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, Method, StatusCode, header},
    response::Response,
};
use floe_api::{
    FileAction, NodeApi,
    node::{FilePath, FilePiece, FileRead, NodeError},
};
use floe_model::AllocId;
use futures::{StreamExt, TryStreamExt, stream::BoxStream};

pub(super) async fn answer(ctx: &Ctx, action: FileAction, id: String) -> Result<Reply, Failure> {
    let alloc = AllocId::from(id);
    let path = format!("/v1/client/fs/{}/{}", action.as_str(), floe_api::client::escape(alloc.as_str()));
    // Validate before forwarding, so that this agent reports a bad request.
    let wish = Wish::parse(ctx, action, alloc.clone())?;
    if let Some(answer) = proxy::to_node_of(ctx, &alloc, Method::GET, &path).await? {
        return Ok(Reply::Raw(answer));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    match wish.put_to(node.as_ref()).await {
        // The allocation is on another node, and a server knows which.
        Err(NodeError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.passed_on => {
            proxy::ask_server(ctx, Method::GET, &path).await.map(Reply::Raw)
        }
        answered => answered.map_err(|e| failure(&e))?,
    }
}

/// A parsed file request.
enum Wish {
    List(FilePath),
    Stat(FilePath),
    /// File content, as raw bytes or as frames.
    Read(FileRead, Shape),
}

#[derive(Clone, Copy)]
enum Shape {
    Bytes,
    Frames,
}

impl Wish {
    fn parse(ctx: &Ctx, action: FileAction, alloc: AllocId) -> Result<Wish, Failure> {
        let path = ctx.query.get("path").unwrap_or_default().to_owned();
        let needs_path = !matches!(action, FileAction::List | FileAction::Stat);
        if needs_path && path.is_empty() {
            return Err(Failure::bad("must provide a file name: parameter path"));
        }
        let number = |name| ctx.query.number(name).map_err(Failure::bad);
        let file = FilePath { alloc, path };
        let whole = FileRead { file: file.clone(), offset: 0, from_end: false, limit: None, follow: false };
        Ok(match action {
            FileAction::List => Wish::List(file),
            FileAction::Stat => Wish::Stat(file),
            FileAction::Cat => Wish::Read(whole, Shape::Bytes),
            FileAction::ReadAt => {
                let must = |name: &str| Failure::bad(format!("must provide parameter {name}"));
                let offset = number("offset")?.ok_or_else(|| must("offset"))?;
                let limit = Some(number("limit")?.ok_or_else(|| must("limit"))?);
                Wish::Read(FileRead { offset, limit, ..whole }, Shape::Bytes)
            }
            FileAction::Stream => {
                let from_end = match ctx.query.get("origin").unwrap_or("start") {
                    "start" | "" => false,
                    "end" => true,
                    other => return Err(Failure::bad(format!("origin {other:?} must be start or end"))),
                };
                let follow = ctx.query.get("follow").is_none() || ctx.query.flag("follow").map_err(Failure::bad)?;
                let shape = if ctx.query.flag("plain").map_err(Failure::bad)? { Shape::Bytes } else { Shape::Frames };
                Wish::Read(FileRead { offset: number("offset")?.unwrap_or(0), from_end, follow, ..whole }, shape)
            }
        })
    }

    /// The outer error comes from the node, the inner one from this agent.
    async fn put_to(self, node: &dyn NodeApi) -> Result<Result<Reply, Failure>, NodeError> {
        Ok(match self {
            Wish::List(folder) => Reply::plain(&node.list_files(folder).await?),
            Wish::Stat(file) => Reply::plain(&node.file_info(file).await?),
            Wish::Read(read, shape) => {
                let path = read.file.path.clone();
                Ok(Reply::Raw(stream(node.read_file(read).await?, path, shape)))
            }
        })
    }
}

fn stream(pieces: BoxStream<'static, Result<FilePiece, NodeError>>, path: String, shape: Shape) -> Response {
    let bytes = pieces.map(move |piece| {
        piece.map(|piece| match shape {
            Shape::Bytes => piece.data,
            Shape::Frames => frame(&path, &piece),
        })
    });
    let mut response = Response::new(Body::from_stream(bytes.map_err(std::io::Error::other)));
    // The router exempts this content type from compression, which would buffer the stream.
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

/// Encodes a chunk as the JSON frame that clients expect, with the data in base64.
fn frame(path: &str, piece: &FilePiece) -> Bytes {
    use base64::Engine as _;
    let event = piece.event.map(|event| ("FileEvent", event.as_str().into()));
    let data = Some(&piece.data).filter(|data| !data.is_empty());
    let data = data.map(|data| ("Data", base64::engine::general_purpose::STANDARD.encode(data).into()));
    let fields = [("File", path.into()), ("Offset", piece.offset.into())].into_iter().chain(event).chain(data);
    let json: serde_json::Map<String, serde_json::Value> = fields.map(|(name, value)| (name.to_owned(), value)).collect();
    Bytes::from(serde_json::Value::Object(json).to_string())
}

/// Converts a node error to an HTTP error.
pub(super) fn failure(error: &NodeError) -> Failure {
    let status = match error {
        NodeError::UnknownAlloc(_) | NodeError::UnknownTask { .. } | NodeError::NotFound(_) => StatusCode::NOT_FOUND,
        NodeError::Forbidden(_) => StatusCode::FORBIDDEN,
        NodeError::Invalid(_) => StatusCode::BAD_REQUEST,
        NodeError::Busy(_) => StatusCode::TOO_MANY_REQUESTS,
        NodeError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::text(status, error.to_string())
}
