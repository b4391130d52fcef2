//! Allocation file access, on the local node or through the agent that has the allocation.

use super::{
    Ctx, proxy,
    reply::{Failure, Reply},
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
    let request = FileRequest::parse(ctx, action, alloc.clone())?;
    if let Some(response) = proxy::to_alloc_node(ctx, &alloc, Method::GET, &path).await? {
        return Ok(Reply::Raw(response));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    match request.execute(node.as_ref()).await {
        // The allocation is on another node: forward to a server, which knows where.
        Err(NodeError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.forwarded => {
            proxy::call_server(ctx, Method::GET, &path).await.map(Reply::Raw)
        }
        result => result.map_err(|e| failure(&e))?,
    }
}

/// A parsed file request.
enum FileRequest {
    List(FilePath),
    Stat(FilePath),
    /// File content, as raw bytes or as frames.
    Read(FileRead, Encoding),
}

#[derive(Clone, Copy)]
enum Encoding {
    Bytes,
    Frames,
}

impl FileRequest {
    fn parse(ctx: &Ctx, action: FileAction, alloc: AllocId) -> Result<FileRequest, Failure> {
        let path = ctx.query.get("path").unwrap_or_default().to_owned();
        let needs_path = !matches!(action, FileAction::List | FileAction::Stat);
        if needs_path && path.is_empty() {
            return Err(Failure::bad("must provide a file name: parameter path"));
        }
        let number = |name| ctx.query.number(name).map_err(Failure::bad);
        let file = FilePath { alloc, path };
        let whole = FileRead { file: file.clone(), offset: 0, from_end: false, limit: None, follow: false };
        Ok(match action {
            FileAction::List => FileRequest::List(file),
            FileAction::Stat => FileRequest::Stat(file),
            FileAction::Cat => FileRequest::Read(whole, Encoding::Bytes),
            FileAction::ReadAt => {
                let (offset, limit) = (number("offset")?.unwrap_or(0), number("limit")?.filter(|limit| *limit > 0));
                FileRequest::Read(FileRead { offset, limit, ..whole }, Encoding::Bytes)
            }
            FileAction::Stream => {
                let from_end = match ctx.query.get("origin").unwrap_or("start") {
                    "start" | "" => false,
                    "end" => true,
                    other => return Err(Failure::bad(format!("origin {other:?} must be start or end"))),
                };
                let follow = ctx.query.flag_or("follow", true).map_err(Failure::bad)?;
                let encoding = if ctx.query.flag("plain").map_err(Failure::bad)? { Encoding::Bytes } else { Encoding::Frames };
                FileRequest::Read(FileRead { offset: number("offset")?.unwrap_or(0), from_end, follow, ..whole }, encoding)
            }
        })
    }

    /// The outer error comes from the node, the inner one from this agent.
    async fn execute(self, node: &dyn NodeApi) -> Result<Result<Reply, Failure>, NodeError> {
        Ok(match self {
            FileRequest::List(dir) => Reply::plain(&node.list_files(dir).await?),
            FileRequest::Stat(file) => Reply::plain(&node.file_info(file).await?),
            FileRequest::Read(read, encoding) => {
                let path = read.file.path.clone();
                Ok(Reply::Raw(stream(node.read_file(read).await?, path, encoding)))
            }
        })
    }
}

fn stream(chunks: BoxStream<'static, Result<FilePiece, NodeError>>, path: String, encoding: Encoding) -> Response {
    let bytes = chunks.map(move |chunk| {
        chunk.map(|chunk| match encoding {
            Encoding::Bytes => chunk.data,
            Encoding::Frames => frame(&path, &chunk),
        })
    });
    let mut response = Response::new(Body::from_stream(bytes.map_err(std::io::Error::other)));
    // The router exempts this content type from compression, which would buffer the stream.
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

/// Encodes a chunk as the JSON frame that clients expect, with the data in base64.
fn frame(path: &str, chunk: &FilePiece) -> Bytes {
    use base64::Engine as _;
    let event = chunk.event.map(|event| ("FileEvent", event.as_str().into()));
    let data = Some(&chunk.data).filter(|data| !data.is_empty());
    let data = data.map(|data| ("Data", base64::engine::general_purpose::STANDARD.encode(data).into()));
    let fields = [("File", path.into()), ("Offset", chunk.offset.into())].into_iter().chain(event).chain(data);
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
