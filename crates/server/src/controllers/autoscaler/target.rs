//! The targets that create and delete machines, and the protocol of the `exec` target.

use super::{HcloudConfig, hcloud::Hcloud};
use crate::core::Environment;
use floe_control::autoscaler::machines::ListedServer;
use floe_model::scaling::{self, PoolPolicy};
use serde_json::json;
use std::{process::Stdio, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
};

/// Timeout for the `exec` target's program. Must stay below `CREATE_GRACE`.
const EXEC_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// How many trailing lines of standard error go into an event.
const MAX_ERROR_LINES: usize = 3;

/// The name and join parameters of a new machine.
pub(super) struct CreateRequest {
    pub(super) name: String,
    pub(super) join_token: String,
    pub(super) servers: Vec<String>,
}

pub(super) struct Created {
    pub(super) id: String,
    /// IDs of the asynchronous Hetzner actions that set up the server. They can still fail.
    pub(super) actions: Vec<u64>,
    /// Extra text for the event message.
    pub(super) detail: String,
}

pub(super) enum CreateError {
    /// The request finished without a usable machine.
    Failed(String),
    /// The outcome is unknown: a machine may still appear.
    Unknown(String),
}

pub(super) enum Target {
    Hcloud(Box<Hcloud>),
    Exec(Program),
}

impl Target {
    pub(super) fn new(policy: &PoolPolicy, hcloud: Option<&HcloudConfig>, env: Arc<dyn Environment>) -> Result<Self, String> {
        Ok(match &policy.target {
            scaling::Target::Hcloud(target) => {
                Self::Hcloud(Box::new(Hcloud::new(hcloud.ok_or("autoscaler.hcloud is missing")?, &policy.pool, target)?))
            }
            scaling::Target::Exec { command, args } => {
                Self::Exec(Program { command: command.clone(), args: args.clone(), pool: policy.pool.clone(), env })
            }
        })
    }

    pub(super) async fn list(&self) -> Result<Vec<ListedServer>, String> {
        match self {
            Self::Hcloud(api) => api.list().await,
            Self::Exec(program) => {
                let output = program.run("list", None, "").await.map_err(CreateError::into_message)?;
                Ok(output
                    .split_whitespace()
                    .map(|name| ListedServer { id: name.to_owned(), machine: name.to_owned(), is_foreign: false })
                    .collect())
            }
        }
    }

    pub(super) async fn create(&self, request: &CreateRequest, may_send: impl Fn() -> bool) -> Result<Created, CreateError> {
        match self {
            Self::Hcloud(api) => api.create(request, may_send).await,
            Self::Exec(_) if !may_send() => Err(CreateError::Failed("the program was not started in time".to_owned())),
            Self::Exec(program) => {
                let input = json!({ "name": request.name, "node_pool": program.pool, "join_token": request.join_token, "servers": request.servers });
                program.run("create", Some(&request.name), &input.to_string()).await?;
                Ok(Created { id: request.name.clone(), actions: Vec::new(), detail: String::new() })
            }
        }
    }

    pub(super) async fn delete(&self, server: &ListedServer) -> Result<(), String> {
        match self {
            Self::Hcloud(api) => api.delete(server).await,
            Self::Exec(program) => program.run("delete", Some(&server.id), "").await.map(drop).map_err(CreateError::into_message),
        }
    }
}

impl CreateError {
    fn into_message(self) -> String {
        let (Self::Failed(message) | Self::Unknown(message)) = self;
        message
    }
}

/// The operator's program: `COMMAND ARGS... OPERATION POOL [MACHINE]`.
pub(super) struct Program {
    command: String,
    args: Vec<String>,
    pool: String,
    env: Arc<dyn Environment>,
}

impl Program {
    /// Runs the program and returns its standard output.
    async fn run(&self, operation: &str, machine: Option<&str>, input: &str) -> Result<String, CreateError> {
        if let Some(output) = self.env.simulate_target(operation, machine.unwrap_or_default(), input) {
            return output.await.map_err(CreateError::Failed);
        }
        let describe = |reason: String| format!("{} {operation}: {reason}", self.command);
        let mut command = Command::new(&self.command);
        command.args(&self.args).args([operation, &self.pool]).args(machine).kill_on_drop(true);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(|e| CreateError::Failed(describe(e.to_string())))?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let write_input = async {
            if let Some(mut stdin) = stdin {
                // Ignore write errors, because the program need not read its input.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
            Ok(())
        };
        let result =
            tokio::time::timeout(EXEC_TIMEOUT, async { tokio::try_join!(write_input, read(stdout), read(stderr), child.wait()) }).await;
        match result {
            Err(_) => Err(CreateError::Unknown(describe(format!("did not finish within {} s", EXEC_TIMEOUT.as_secs())))),
            Ok(Err(error)) => Err(CreateError::Unknown(describe(error.to_string()))),
            Ok(Ok(((), output, _, status))) if status.success() => Ok(output),
            Ok(Ok(((), _, errors, status))) => {
                let lines: Vec<&str> = errors.lines().collect();
                let last = lines.get(lines.len().saturating_sub(MAX_ERROR_LINES)..).unwrap_or_default();
                Err(CreateError::Failed(describe(format!("{status}: {}", last.join(" ")))))
            }
        }
    }
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(MAX_OUTPUT_BYTES as u64 + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() > MAX_OUTPUT_BYTES {
        return Err(std::io::Error::other(format!("it printed more than {} KiB", MAX_OUTPUT_BYTES >> 10)));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
