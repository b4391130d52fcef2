//! A row's app on its cluster. The witness looks on during every command and every wait.

use super::{
    axes::{Action, Data, Row, Writers},
    cluster::Cluster,
    programs::Programs,
    project::Project,
    witness::{self, Ack, Witness},
};
use crate::{
    api::text,
    command::{Outcome, Running},
    world::{WAIT_TIMEOUT, World},
};
use serde_json::Value;
use std::{
    cell::RefCell,
    fs, thread,
    time::{Duration, Instant},
};

/// The app's namespace.
pub(super) const SHOP: &str = "shop";
/// Two servers overlap for at least a second, the `min_healthy_time`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Trial<'w> {
    pub(super) world: &'w World,
    pub(super) row: Row,
    pub(crate) cluster: Cluster,
    pub(super) project: Project<'w>,
    /// The binary of the commands.
    pub(crate) binary: String,
    pub(super) witness: RefCell<Witness>,
    /// The acknowledgements that a restore has taken back, as it should.
    pub(super) withdrawn: RefCell<Vec<Ack>>,
    /// The commands and their output, for a failure.
    transcript: RefCell<Vec<String>>,
    began: Instant,
}

impl<'w> Trial<'w> {
    /// Returns once all writers write.
    pub(crate) fn start(world: &'w World, row: Row, programs: &'w Programs, binary: &str) -> Self {
        let trial = Self {
            began: Instant::now(),
            world,
            row,
            cluster: Cluster::start(world, row, programs, binary),
            project: Project::create(world, row, programs),
            binary: binary.to_owned(),
            witness: RefCell::default(),
            withdrawn: RefCell::default(),
            transcript: RefCell::default(),
        };
        if matches!(row.action, Action::Restart | Action::Replace) {
            world.expect_errors(&[""]);
        }
        if row.has_spare_node() {
            trial.sh("floe node eligibility -disable n1");
        }
        trial.sh(trial.project.release());
        if let Some(command) = trial.project.start_batch() {
            trial.sh(command);
        }
        trial.await_members();
        trial.await_writes(SHOP, "site");
        if row.writers != Writers::None {
            trial.await_writes(SHOP, row.writers.word());
        }
        if row.has_spare_node() {
            trial.sh("floe node eligibility -enable n1");
        }
        trial
    }

    fn note(&self, text: &str) {
        self.transcript.borrow_mut().push(format!("[{:.0?}] {text}", self.began.elapsed()));
    }

    pub(crate) fn wait<T>(&self, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            self.witness.borrow_mut().look(self.world);
            if let Some(found) = poll() {
                return found;
            }
            assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?}: {what}");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Runs a shell line in the project, and calls `meanwhile` until it has ended.
    pub(super) fn attempt_with(&self, line: &str, mut meanwhile: impl FnMut()) -> Outcome {
        self.note(&format!("$ {line}"));
        let command = self.project.command(&format!("floe() {{ '{}' \"$@\"; }}\n{line}", self.binary));
        let running = self.cluster.nodes[0].host.run(|| Running::start(command));
        let mut shown = 0;
        self.wait(line, || {
            meanwhile();
            let has_exited = running.has_exited();
            // The output of `rows.sh read` has only rows.
            let output = if line.contains("rows.sh") { String::new() } else { running.stdout() };
            if let Some(new) = output.get(shown..).filter(|new| !new.is_empty()) {
                self.note(new.trim_end());
                shown = output.len();
            }
            has_exited.then_some(())
        });
        let outcome = Outcome { code: running.wait().code(), stdout: running.stdout(), stderr: running.stderr() };
        self.note(&format!("{}exit {:?}", outcome.stderr, outcome.code));
        outcome
    }

    pub(super) fn attempt(&self, line: &str) -> Outcome {
        self.attempt_with(line, || {})
    }

    /// Runs a shell line that has no reason to fail, and returns its output.
    pub(crate) fn sh(&self, line: &str) -> String {
        succeeded(line, self.attempt(line))
    }

    /// The number of acknowledgements so far, which marks this moment.
    pub(super) fn mark(&self) -> usize {
        let mut witness = self.witness.borrow_mut();
        witness.look(self.world);
        witness.acks.len()
    }

    pub(super) fn count_since(&self, mark: usize, accepts: impl Fn(&Ack) -> bool) -> usize {
        self.witness.borrow().acks[mark..].iter().filter(|ack| accepts(ack)).count()
    }

    /// Waits for three rows, since the first may have been stored before this call.
    pub(super) fn await_acks(&self, what: &str, accepts: impl Fn(&Ack) -> bool) {
        let mark = self.mark();
        self.wait(what, || (self.count_since(mark, &accepts) >= 3).then_some(()));
    }

    pub(super) fn await_writes(&self, namespace: &str, role: &str) {
        self.await_acks(&format!("the {role} of {namespace} writes"), |ack| ack.namespace == namespace && ack.role == role);
    }

    /// Ends the present runs of the cron and the batch job.
    pub(super) fn finish_runs(&self) {
        for alloc in witness::allocations(self.world) {
            // The allocation may be gone, or not yet have the directory.
            fs::write(alloc.join("finish"), "").ok();
        }
    }

    /// Reads an endpoint in the app's namespace.
    pub(super) fn get(&self, path: &str) -> Value {
        self.wait(path, || self.cluster.api().try_get(&format!("{path}?namespace={SHOP}")))
    }

    pub(super) fn list(&self, path: &str) -> Vec<Value> {
        self.get(path).as_array().cloned().unwrap_or_default()
    }

    /// The allocations of a job that run, and are meant to.
    pub(super) fn running(&self, job: &str) -> Vec<Value> {
        let all = self.list(&format!("/v1/job/{job}/allocations"));
        all.into_iter().filter(|alloc| alloc["ClientStatus"] == "running" && alloc["DesiredStatus"] == "run").collect()
    }

    /// Waits until a replicated database has a primary and two standbys, and returns the primary's node.
    pub(super) fn await_members(&self) -> Option<String> {
        (self.row.data == Data::Replicated).then(|| {
            self.wait("the database has a primary and two standbys", || {
                let status = self.get(&format!("/v1/failover/{}", self.project.owner()));
                let members = status[0]["Members"].as_array()?;
                let primary = members.iter().find(|member| member["Role"] == "primary")?;
                (members.iter().filter(|member| member["Role"] == "standby").count() == 2).then(|| text(&primary["NodeName"]).to_owned())
            })
        })
    }
}

pub(super) fn succeeded(line: &str, outcome: Outcome) -> String {
    // A release reports its failure as progress.
    let error: String =
        outcome.stdout.split_inclusive('\n').filter(|line| line.starts_with('✗')).chain([outcome.stderr.as_str()]).collect();
    assert!(outcome.code == Some(0), "`{line}` has failed: {}", error.trim_end());
    outcome.stdout
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let mut report = self.transcript.take();
        for file in witness::logs(self.world) {
            let log = String::from_utf8_lossy(&fs::read(&file).unwrap_or_default()).into_owned();
            let lines: Vec<_> = log.lines().filter(|line| !line.starts_with("ack ")).collect();
            if !lines.is_empty() {
                report.push(format!("--- end of {}:\n{}", file.display(), lines[lines.len().saturating_sub(12)..].join("\n")));
            }
        }
        eprintln!("--- row {}:\n{}", self.row, report.join("\n"));
    }
}
