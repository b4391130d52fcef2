//! A write whose response was lost is retried with the same idempotency token. A write that was never sent is not retried.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use floe_api::{ApiClient, ApiError, types::JobRegisterRequest};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Reads a request and returns its idempotency token.
async fn read_token(stream: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    while !bytes.windows(4).any(|w| w == b"\r\n\r\n") {
        let mut chunk = [0; 4096];
        let read = stream.read(&mut chunk).await.unwrap();
        assert!(read > 0, "the request ended early");
        bytes.extend_from_slice(&chunk[..read]);
    }
    let text = String::from_utf8(bytes).unwrap();
    let line = text.lines().next().unwrap();
    Some(line.split_once("idempotency_token=")?.1.split(['&', ' ']).next().unwrap().to_owned())
}

async fn respond(stream: TcpStream, status: &str, body: &str) {
    respond_with_reason(stream, status, "", body).await;
}

/// Sends a response, with an `X-Floe-Reason` header unless `reason` is empty.
async fn respond_with_reason(mut stream: TcpStream, status: &str, reason: &str, body: &str) {
    let reason = if reason.is_empty() { String::new() } else { format!("X-Floe-Reason: {reason}\r\n") };
    let text = format!("HTTP/1.1 {status}\r\n{reason}Content-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

#[tokio::test]
async fn lost_and_in_doubt_writes_retry_with_same_token() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = ApiClient::new(&listener.local_addr().unwrap().to_string(), None, None).unwrap();
    let agent = tokio::spawn(async move {
        let mut tokens = Vec::new();
        let (mut lost, _) = listener.accept().await.unwrap();
        tokens.push(read_token(&mut lost).await.unwrap());
        drop(lost);
        let (mut in_doubt, _) = listener.accept().await.unwrap();
        tokens.push(read_token(&mut in_doubt).await.unwrap());
        respond_with_reason(in_doubt, "500 Internal Server Error", "in-doubt", "the leader was lost meanwhile").await;
        let (mut done, _) = listener.accept().await.unwrap();
        tokens.push(read_token(&mut done).await.unwrap());
        respond(done, "200 OK", "{\"EvalID\": \"e\", \"Index\": 7}").await;
        tokens
    });
    let response = client.register_job(&JobRegisterRequest::default()).await.unwrap();
    assert_eq!(response.index, 7);
    let tokens = agent.await.unwrap();
    assert!(tokens.iter().all(|token| token.len() == 36 && *token == tokens[0]), "{tokens:?}");
}

#[tokio::test]
async fn error_message_alone_does_not_cause_retry() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = ApiClient::new(&listener.local_addr().unwrap().to_string(), None, None).unwrap();
    let agent = tokio::spawn(async move {
        let (mut first, _) = listener.accept().await.unwrap();
        assert!(read_token(&mut first).await.is_some());
        respond(first, "500 Internal Server Error", "job x: it may still be carried out, and needs cluster version 2").await;
    });
    let error = client.register_job(&JobRegisterRequest::default()).await.unwrap_err();
    assert!(matches!(&error, ApiError::Refused { status: 500, reason: None, .. }), "{error:?}");
    agent.await.unwrap();
}

#[tokio::test]
async fn connection_failure_is_not_retried() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = ApiClient::new(&listener.local_addr().unwrap().to_string(), None, None).unwrap();
    drop(listener);
    let start = std::time::Instant::now();
    let error = client.register_job(&JobRegisterRequest::default()).await.unwrap_err();
    assert!(matches!(error, ApiError::Unreachable { .. }) && start.elapsed().as_millis() < 500, "{error}");
}

#[tokio::test]
async fn a_connection_is_not_reused_when_the_agent_may_be_closing_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = ApiClient::new(&listener.local_addr().unwrap().to_string(), None, None).unwrap();
    let agent = async {
        let (mut idle, _) = listener.accept().await.unwrap();
        read_token(&mut idle).await;
        idle.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await.unwrap();
        let (mut second, _) = listener.accept().await.unwrap();
        read_token(&mut second).await;
        respond(second, "200 OK", "{}").await;
    };
    let caller = async {
        client.register_job(&JobRegisterRequest::default()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5_500)).await;
        let second = tokio::time::timeout(Duration::from_secs(20), client.register_job(&JobRegisterRequest::default())).await;
        assert!(matches!(second, Ok(Ok(_))), "{second:?}");
    };
    tokio::join!(agent, caller);
}
