//! Runs the binary under test as a user would.

use crate::world::{WAIT_TIMEOUT, World};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use std::{
    io::Read,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Condvar, Mutex},
    thread,
    time::Instant,
};

/// The binary under test.
pub(crate) const FLOE: &str = env!("CARGO_BIN_EXE_floe");

/// The binary that runs commands. `FLOE_CLI_BUILD` replaces it, but not that of the agents.
pub(crate) fn cli() -> String {
    std::env::var("FLOE_CLI_BUILD").unwrap_or_else(|_| FLOE.to_owned())
}

/// Tags a process as belonging to one test's [`World`], and removes inherited address, token, logging and proxy variables.
pub(crate) fn isolate_env(command: &mut Command, tag: &str, tmp: &Path) {
    for name in ["FLOE_ADDR", "NOMAD_ADDR", "FLOE_NAMESPACE", "NOMAD_NAMESPACE", "FLOE_TOKEN", "NOMAD_TOKEN", "FLOE_LOG", "FLOE_OUTPUT"] {
        command.env_remove(name);
    }
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        command.env_remove(name).env_remove(name.to_lowercase());
    }
    // The developer's current context may be a real cluster.
    command.env("FLOE_E2E", tag).env("TMPDIR", tmp).env("FLOE_CONTEXT", "none").env_remove("FLOE_COMPAT");
}

/// Exit code and output of a finished command.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Outcome {
    /// Asserts that the command succeeded and returns its standard output.
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:#?}");
        self.stdout
    }
    /// Asserts that the command exited with `code` and that its standard error contains all of `expected`. Returns standard error.
    pub(crate) fn fails(self, code: i32, expected: &[&str]) -> String {
        assert_eq!(self.code, Some(code), "{self:#?}");
        for fragment in expected {
            assert!(self.stderr.contains(fragment), "{fragment:?} is not in {self:#?}");
        }
        self.stderr
    }
    /// Standard output as JSON.
    pub(crate) fn json(self) -> Value {
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|e| panic!("{e} in {text}"))
    }
}

impl World {
    /// Builds a command for the binary under test.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.program(&cli(), arguments)
    }

    /// Builds a command for any executable, tagged as part of this world.
    pub(crate) fn program(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null());
        isolate_env(&mut command, self.tag(), &self.tmp());
        command
    }

    /// Runs the binary under test to completion.
    pub(crate) fn floe(&self, arguments: &[&str]) -> Outcome {
        run(self.command(arguments))
    }
}

/// Runs a command to completion.
pub(crate) fn run(mut command: Command) -> Outcome {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let running = Running::start(command);
    let status = running.wait();
    Outcome { code: status.code(), stdout: running.stdout(), stderr: running.stderr() }.assert_no_panic()
}

impl Outcome {
    fn assert_no_panic(self) -> Self {
        assert!(!self.stderr.contains("panicked"), "{self:#?}");
        self
    }
}

/// A command running in the background. It is killed on drop.
pub(crate) struct Running {
    child: Mutex<Child>,
    out: Arc<Output>,
    err: Arc<Output>,
}

#[derive(Default)]
struct Output {
    text: Mutex<(Vec<u8>, bool)>,
    changed: Condvar,
}

impl Output {
    fn collect(reader: impl Read + Send + 'static) -> Arc<Self> {
        let output = Arc::new(Output::default());
        let (sink, mut reader) = (output.clone(), reader);
        thread::spawn(move || {
            let mut chunk = [0; 8192];
            loop {
                let read = reader.read(&mut chunk).unwrap_or(0);
                let mut text = sink.text.lock().unwrap();
                text.0.extend_from_slice(&chunk[..read]);
                text.1 = read == 0;
                sink.changed.notify_all();
                if read == 0 {
                    return;
                }
            }
        });
        output
    }

    /// Waits until `is_done` returns true for the output so far, or the stream ends.
    fn wait_for(&self, is_done: impl Fn(&[u8]) -> bool) -> String {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut text = self.text.lock().unwrap();
        loop {
            let so_far = || String::from_utf8_lossy(&text.0).into_owned();
            if text.1 || is_done(&text.0) {
                return so_far();
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            assert!(!remaining.is_zero(), "timed out after {WAIT_TIMEOUT:?}; output so far:\n{}", so_far());
            text = self.changed.wait_timeout(text, remaining).unwrap().0;
        }
    }
}

impl Running {
    /// Starts a command whose output is collected.
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|e| panic!("start {command:?}: {e}"));
        let (out, err) = (Output::collect(child.stdout.take().unwrap()), Output::collect(child.stderr.take().unwrap()));
        Running { child: Mutex::new(child), out, err }
    }

    /// Standard output so far; complete once the command has exited.
    pub(crate) fn stdout(&self) -> String {
        String::from_utf8_lossy(&self.out.text.lock().unwrap().0).into_owned()
    }
    pub(crate) fn stderr(&self) -> String {
        self.err.wait_for(|_| false)
    }

    /// Waits until standard output contains `expected`.
    pub(crate) fn wait_for(&self, expected: &str) -> String {
        let text = self.out.wait_for(|t| String::from_utf8_lossy(t).contains(expected));
        assert!(text.contains(expected), "the command exited without printing {expected:?}:\n{text}\n{}", self.stderr());
        text
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.lock().unwrap().id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.id()).unwrap()), signal).expect("signal a command");
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.child.lock().unwrap().try_wait().unwrap().is_some()
    }

    /// Waits for the command to exit and for its standard output to end.
    pub(crate) fn wait(&self) -> ExitStatus {
        self.out.wait_for(|_| false);
        crate::world::eventually("the command exits", || self.child.lock().unwrap().try_wait().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let child = self.child.get_mut().unwrap();
        let _ = child.kill();
        let _ = child.wait();
    }
}
