//! `floe config user-data`, reading from files and from an HTTP server on loopback.

use crate::world::world;
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    thread,
};

/// Serves a single HTTP request on loopback and returns the URL.
fn serve_once(status: u16, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/v1/userdata", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "GET /v1/userdata HTTP/1.1");
        write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    });
    url
}

#[test]
fn user_data_becomes_configuration_and_invalid_data_is_explained() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let token = crate::files::floe(world, &server, &["server", "token", "-client"]).ok().trim().to_owned();
        let good = json!({ "name": "workers-1", "node_pool": "workers", "join_token": token, "servers": [server.rpc()] });
        let out = world.dir().join("user-data");
        let run = |source: &str| world.floe(&["config", "user-data", "-out", out.to_str().unwrap(), source]);
        let with = |field: &str, value: Value| {
            let mut data = good.clone();
            data[field] = value;
            data.to_string()
        };
        for (content, reason) in [
            (String::new(), "it is empty"),
            (format!("#cloud-config\ntoken: {token}"), "invalid JSON at line 1"),
            (json!(token).to_string(), "expected a JSON object"),
            (with("servers", json!(token)), "servers is missing, or is not a list"),
            (with("name", json!("{{name}}")), "name: "),
            (with("join_token", json!(token[..token.len() - 1])), "join_token: "),
            (with("node_pool", Value::Null), "node_pool is missing"),
            (with("raw_exec", json!(true)), "unknown field \"raw_exec\""),
            (" ".repeat((32 << 10) + 1), "32768"),
        ] {
            let file = world.file("data", content);
            let output = run(file.to_str().unwrap()).fails(1, &[file.to_str().unwrap(), reason]);
            assert!(!output.contains(&token[..token.len() - 1]) && !out.exists(), "{output}");
        }
        run(&serve_once(204, String::new())).fails(1, &["it is empty"]);
        run(&serve_once(503, String::new())).fails(1, &["status 503"]);

        run(&serve_once(200, good.to_string())).ok();
        let (config, token_file) = (out.join("agent.json"), out.join("join-token"));
        let client = json!({ "node_pool": "workers", "servers": [server.rpc()] });
        let written: Value = serde_json::from_slice(&fs::read(&config).unwrap()).unwrap();
        assert_eq!(written, json!({ "name": "workers-1", "join_token_file": token_file, "client": client }));
        assert_eq!((fs::read_to_string(&token_file).unwrap(), fs::metadata(&token_file).unwrap().permissions().mode() & 0o77), (token, 0));

        let later = run(&serve_once(503, String::new()));
        assert!(later.stderr.contains("status 503; keeping") && later.ok().contains("workers-1"));
    });
}
