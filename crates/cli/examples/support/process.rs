//! Restartable server processes.

use std::{
    process::{Child, Command, Stdio},
    sync::Mutex,
};

/// A server's command line and, while it runs, its process. The process is killed on drop.
pub(crate) struct Process {
    program: String,
    args: Vec<String>,
    child: Mutex<Option<Child>>,
}

impl Process {
    pub(crate) fn start(program: impl Into<String>, args: Vec<String>) -> Self {
        let process = Self { program: program.into(), args, child: Mutex::default() };
        process.spawn();
        process
    }

    pub(crate) fn spawn(&self) {
        let child = Command::new(&self.program).args(&self.args).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        *self.child.lock().unwrap() = Some(child.expect("the program is installed"));
    }

    #[allow(dead_code, reason = "not every benchmark inspects its processes")]
    pub(crate) fn pid(&self) -> u32 {
        self.child.lock().unwrap().as_ref().expect("the process is running").id()
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&self) {
        if let Some(mut child) = self.child.lock().unwrap().take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
