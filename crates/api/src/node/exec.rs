//! The request and the frames of an exec session, which runs a command in a task.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_model::AllocId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum size of a JSON frame in bytes. A larger frame ends the session.
pub const MAX_EXEC_FRAME_BYTES: usize = 1 << 20;

/// The command to run and its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecRequest {
    /// The allocation.
    pub alloc: AllocId,
    /// The task. May be `None` if the allocation has only one.
    pub task: Option<String>,
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// Whether to allocate a TTY.
    pub terminal: bool,
    /// The caller, for logging.
    pub asked_by: String,
}

/// An input frame. An empty frame is a keepalive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecInput {
    /// Data for standard input, or its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin: Option<ExecData>,
    /// The new terminal size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tty_size: Option<TerminalSize>,
}

/// Stream data, the end of the stream, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecData {
    /// The bytes: base64 in JSON.
    #[serde(default, skip_serializing_if = "Bytes::is_empty", serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub data: Bytes,
    /// Marks the end of the stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub close: bool,
}

/// The size of a terminal in characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Rows.
    pub height: u16,
    /// Columns.
    pub width: u16,
}

/// An output frame.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecOutput {
    /// Standard output. With a TTY, all output arrives here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdout: Option<ExecData>,
    /// Standard error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stderr: Option<ExecData>,
    /// The process has exited; this is the last frame.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exited: bool,
    /// The exit result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<ExecResult>,
}

/// The exit result of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecResult {
    /// The exit code, or 128 plus the signal number, as in a shell.
    pub exit_code: i32,
}

impl ExecInput {
    /// Bytes for standard input.
    pub fn stdin(data: impl Into<Bytes>) -> Self {
        Self { stdin: Some(ExecData { data: data.into(), close: false }), tty_size: None }
    }
    /// The end of standard input.
    pub fn end() -> Self {
        Self { stdin: Some(ExecData { data: Bytes::new(), close: true }), tty_size: None }
    }
}

impl ExecOutput {
    /// The last frame.
    pub fn exited(exit_code: i32) -> Self {
        Self { exited: true, result: Some(ExecResult { exit_code }), ..Self::default() }
    }
}

fn to_base64<S: Serializer>(data: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(data))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    STANDARD.decode(text).map(Bytes::from).map_err(de::Error::custom)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn frames_match_nomad_format() {
        let json = |value: &ExecOutput| serde_json::to_string(value).unwrap();
        assert_eq!(serde_json::to_string(&ExecInput::stdin("hi")).unwrap(), r#"{"stdin":{"data":"aGk="}}"#);
        assert_eq!(serde_json::to_string(&ExecInput::end()).unwrap(), r#"{"stdin":{"close":true}}"#);
        assert_eq!(json(&ExecOutput::exited(3)), r#"{"exited":true,"result":{"exit_code":3}}"#);
        assert_eq!(json(&ExecOutput::exited(0)), r#"{"exited":true,"result":{"exit_code":0}}"#);
        let read = |text: &str| serde_json::from_str::<ExecInput>(text).unwrap();
        assert_eq!(read("{}"), ExecInput::default());
        assert_eq!(read(r#"{"stdin":{"data":"aGk=","close":false}}"#), ExecInput::stdin("hi"));
        assert_eq!(read(r#"{"stdin":{"data":null,"close":true},"tty_size":null}"#), ExecInput::end());
        assert_eq!(read(r#"{"tty_size":{"height":3,"width":4}}"#).tty_size, Some(TerminalSize { height: 3, width: 4 }));
        assert!(serde_json::from_str::<ExecInput>(r#"{"stdin":{"data":"?"}}"#).is_err());
    }
}
