//! Output and prompts of `floe cluster apply`. Output is text, or one JSON object per line.

use crate::output::{self, Progress, row, table};
use anyhow::{bail, ensure};
use floe_inventory::{
    deploy::{Machine, Step},
    machine::DiskReport,
};
use serde_json::json;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::{IsTerminal, Write},
};

/// The disks of each host that is to be installed.
pub(super) type Disks<'a> = BTreeMap<&'a str, Vec<DiskReport>>;

pub(super) struct Reporter {
    is_json: bool,
    skips_hosts: bool,
    /// The current step's spinner and its last waiting message.
    current: RefCell<Option<(Progress, String)>>,
    /// The steps that have succeeded.
    pub(super) done: RefCell<Vec<Step>>,
}

impl Reporter {
    pub(super) fn new(args: &super::ApplyArgs) -> Self {
        Self { is_json: args.json, skips_hosts: !args.skip.is_empty(), current: RefCell::default(), done: RefCell::default() }
    }

    /// Prints an event. Write errors are ignored so that a closed stdout does not abort the deployment.
    fn print(&self, event: &serde_json::Value, text: &str) {
        let _ = writeln!(anstream::stdout(), "{}", if self.is_json { event.to_string() } else { output::for_terminal(text) });
    }

    /// Reports work done before the first step, such as `building`.
    pub(super) fn preparing(&self, host: &str, message: &str) {
        self.print(&json!({ "Event": "preparing", "Host": host, "Message": message }), &format!("{host}: {message}"));
    }

    pub(super) fn plan(&self, machines: &BTreeMap<String, Machine>, steps: &[Step], disks: &Disks<'_>, is_first_start: bool) {
        let (mut rows, mut hosts) = (Vec::new(), Vec::new());
        for (name, Machine { facts, target }) in machines {
            let reboot = facts.is_installed && facts.needs_reboot(target);
            let state = match facts.is_installed {
                true if facts.runs(target) => "current",
                true => "outdated",
                false => "not NixOS",
            };
            let generation = facts.generation.map_or_else(|| "-".to_owned(), |number| number.to_string());
            rows.push(row![name, generation, state, if reboot { "required" } else { "-" }]);
            let target = &target.system.path;
            hosts
                .push(json!({ "Name": name, "Generation": facts.generation, "System": state, "Target": target, "RebootRequired": reboot }));
        }
        let title = match (steps.is_empty(), is_first_start) {
            (true, _) if self.skips_hosts => "Skipped hosts were not compared. The rest matches the inventory: there is nothing to do",
            (true, _) => "The cluster matches the inventory: there is nothing to do",
            (false, true) => "Plan for a new cluster:",
            _ if matches!(steps, [Step::Repair { .. }, ..]) => {
                "The cluster has no leader. Plan for its repair, after which apply plans again:"
            }
            (false, false) => "Plan:",
        };
        let is_stopped = |host: &str| machines.get(host).is_some_and(|machine| machine.facts.has_joined && !machine.facts.is_agent_active);
        let details = |step: &Step| match step {
            Step::Install { host } => disk_lines(disks, host),
            Step::Activate(activation) if is_stopped(&activation.host) => "\n       its agent is not running".to_owned(),
            _ => String::new(),
        };
        let list: String = steps.iter().zip(1..).map(|(step, n)| format!("\n{n:>3}. {step}{}", details(step))).collect();
        let event = json!({ "Event": "plan", "FirstStart": is_first_start, "Hosts": hosts, "Steps": steps, "Disks": disks });
        let hosts = table(["Host", "Generation", "System", "Reboot"], rows, |row| row).into_lines().concat();
        self.print(&event, &format!("\n{hosts}\n\n{}{list}\n", output::bold(title)));
    }

    /// Emits the volumes of a host that is to be removed as a JSON event. Warnings on standard error name them in either mode.
    pub(super) fn volumes(&self, host: &str, claimed: &[String], others: &[String]) {
        if self.is_json && claimed.len() + others.len() > 0 {
            self.print(&json!({ "Event": "volumes", "Host": host, "Claimed": claimed, "Others": others }), "");
        }
    }

    pub(super) fn start_step(&self, step: &Step, number: usize, total: usize) {
        self.print(&json!({ "Event": "started", "Step": step }), &format!("[{number}/{total}] {step}"));
        self.current.replace(Some((Progress::new(), String::new())));
    }

    /// Reports what the current step is waiting for. Consecutive duplicates are not printed.
    pub(super) fn waiting(&self, message: &str) {
        let mut current = self.current.borrow_mut();
        let Some((progress, last)) = current.as_mut().filter(|(_, last)| last != message) else { return };
        message.clone_into(last);
        if output::is_terminal() && !self.is_json {
            progress.waiting(message);
        } else {
            self.print(&json!({ "Event": "waiting", "Message": message }), &format!("      {message}"));
        }
    }

    /// Prints a line of a release's output.
    pub(super) fn output(&self, line: &str) {
        let text = format!("      {}", line.replace(char::is_control, " "));
        match self.current.borrow_mut().as_mut() {
            Some((progress, _)) if output::is_terminal() && !self.is_json => progress.println(&text),
            _ => self.print(&json!({ "Event": "output", "Message": line }), &text),
        }
    }

    pub(super) fn end_step(&self, step: &Step, succeeded: bool) {
        if succeeded {
            self.done.borrow_mut().push(step.clone());
        }
        let Some((mut progress, _)) = self.current.take() else { return };
        let name = step.host().unwrap_or(if *step == Step::Finalize { "upgrade" } else { "jobs" });
        match (self.is_json, succeeded) {
            (true, _) => self.print(&json!({ "Event": if succeeded { "done" } else { "failed" }, "Step": step }), ""),
            (false, true) => progress.done(name),
            (false, false) => progress.failed(name),
        }
    }

    /// Announces the region that the following events belong to.
    pub(super) fn region(&self, region: &str) {
        self.print(&json!({ "Event": "region", "Region": region }), &format!("\n{}", output::bold(&format!("Region {region}"))));
    }

    /// Reports the state of the link from `region` to `peer`.
    pub(super) fn link(&self, region: &str, peer: &str, problem: Option<&str>) {
        let event = json!({ "Event": "link", "Region": region, "Peer": peer, "Up": problem.is_none(), "Message": problem });
        let state = problem.map_or_else(|| "up".to_owned(), |problem| format!("not up: {problem}"));
        self.print(&event, &format!("The link from {region} to {peer} is {state}"));
    }

    pub(super) fn finished(&self, clusters: &[&str]) {
        let subject = match clusters {
            [cluster] => format!("cluster {cluster} matches"),
            _ => format!("clusters {} match", clusters.join(", ")),
        };
        self.print(&json!({ "Event": "finished" }), &format!("\nThe {subject} the inventory"));
    }

    /// Emits the error as a JSON event. It is also printed as text in either mode.
    pub(super) fn error(&self, error: &anyhow::Error) {
        if self.is_json {
            self.print(&json!({ "Event": "error", "Message": format!("{error:#}") }), "");
        }
    }
}

fn disk_lines(disks: &Disks<'_>, host: &str) -> String {
    disks.get(host).into_iter().flatten().map(|disk| format!("\n       {}  {disk}", if disk.erased { "ERASE" } else { "keep " })).collect()
}

fn prompt(question: &str) -> anyhow::Result<String> {
    let mut answer = String::new();
    write!(anstream::stderr(), "{question}")?;
    std::io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}

/// Prompts to confirm the plan, unless `yes`, and then to confirm erasing each host that is not in `erasable`.
pub(super) fn confirm(steps: &[Step], disks: &Disks<'_>, yes: bool, erasable: &[String]) -> anyhow::Result<()> {
    let is_interactive = std::io::stdin().is_terminal();
    let installs = steps.iter().filter(|step| matches!(step, Step::Install { .. })).filter_map(Step::host);
    let unconfirmed: Vec<&str> = installs.filter(|host| !erasable.iter().any(|name| name == host)).collect();
    if !unconfirmed.is_empty() && (yes || !is_interactive) {
        let list = unconfirmed.join(",");
        bail!("installing NixOS erases the disks of {list}, which -yes does not confirm: add -erase {list}");
    }
    if !yes {
        ensure!(is_interactive, "no host was changed: use -yes to confirm the plan without a terminal");
        ensure!(matches!(prompt("Apply this plan? [y/N] ")?.as_str(), "y" | "Y" | "yes"), "cancelled; no host was changed");
    }
    for host in unconfirmed {
        ensure!(
            prompt(&format!("The disks of {host}:{}\nType the host's name to erase the marked disks: ", disk_lines(disks, host)))? == host,
            "cancelled; no host was changed"
        );
    }
    Ok(())
}
