//! Reads the output of an operation while it runs.

use super::Remote;
use anyhow::Context;
use std::{
    io::{BufRead, BufReader},
    process::Child,
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    time::{Duration, Instant},
};

/// With this many unread lines, the operation has to wait.
const MAX_QUEUED_LINES: usize = 1024;

/// A running operation. Dropping it closes the connection.
pub(crate) struct Stream {
    ssh: Child,
    lines: Receiver<String>,
}

impl Remote<'_> {
    pub(crate) fn stream(self, operation: &[&str]) -> anyhow::Result<Stream> {
        let mut ssh = self.login().start(operation)?;
        let stdout = ssh.stdout.take().context("invariant: the output of ssh is piped")?;
        let (sender, lines) = sync_channel(MAX_QUEUED_LINES);
        std::thread::spawn(move || {
            BufReader::new(stdout)
                .split(b'\n')
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(String::from_utf8_lossy(&line).into_owned()))
        });
        Ok(Stream { ssh, lines })
    }
}

impl Stream {
    /// Passes on the lines that arrive within `time`. Returns false once the operation has ended.
    pub(crate) fn read_for(&self, time: Duration, show: impl Fn(&str)) -> bool {
        let started = Instant::now();
        while let Some(left) = time.checked_sub(started.elapsed()) {
            match self.lines.recv_timeout(left) {
                Ok(line) => show(&line),
                Err(error) => return error == RecvTimeoutError::Timeout,
            }
        }
        true
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // Ignore errors: ssh may have exited already.
        let _ = self.ssh.kill();
        let _ = self.ssh.wait();
    }
}
