//! Text and JSON output for inventories, diffs and plans.

use super::files::Inventory;
use crate::output::{self, row, table};
use floe_inventory::{
    DeclaredCluster, Difference, Host, Plan, Step,
    diff::{NONE, REGION},
};
use serde::Serialize;
use serde_json::{Value, json};

/// Formats the error message for an invalid inventory, listing all of its errors.
pub(super) fn invalid_message(file: &str, errors: &[String]) -> String {
    let lines: Vec<String> = errors.iter().map(|e| format!("\n- {e}")).collect();
    format!("the inventory {file} cannot be used:{}", lines.concat())
}

pub(super) fn validation(inventory: &Inventory) {
    let file = &inventory.file;
    let validation = match &inventory.validation {
        Ok(validation) => validation,
        Err(error) => return output::error(error),
    };
    validation.warnings.iter().for_each(|w| output::warning(&format!("{file}: {w}")));
    if !validation.errors.is_empty() {
        output::error(&anyhow::anyhow!(invalid_message(file, &validation.errors)));
    }
    for (n, declared) in validation.regions.iter().enumerate() {
        if n > 0 {
            output::line("");
        }
        summary(file, declared);
    }
}

fn summary(file: &str, declared: &DeclaredCluster) {
    output::line(output::bold(&format!("{file}: cluster {}", declared.cluster.name)));
    table(["Host", "Role", "Address", "Datacenter", "Pool", "Class"], declared.hosts.values(), |h| {
        row![h.name, h.role, h.address, h.datacenter, h.pool(), if h.class().is_empty() { NONE } else { h.class() }]
    })
    .print();
    output::line(format!("\n{}", describe_tolerance(declared)));
    let peers: Vec<&str> = declared.cluster.peers().map(|(region, _)| region).collect();
    if !peers.is_empty() {
        output::line(format!("Region {}, federated with {}", declared.cluster.region, peers.join(", ")));
    }
}

/// Describes the server count, the failure tolerance and the client count.
fn describe_tolerance(declared: &DeclaredCluster) -> String {
    let servers = declared.servers().count();
    let clients = declared.hosts.values().filter(|h| h.role.is_client()).count();
    let may_fail = match declared.failure_tolerance() {
        0 => "none may fail".to_owned(),
        n => format!("{n} may fail"),
    };
    format!("{}, {may_fail}; {}", pluralize(servers, "server"), pluralize(clients, "client"))
}

fn pluralize(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostJson<'a> {
    name: &'a str,
    role: String,
    address: &'a str,
    datacenter: &'a str,
    pool: &'a str,
    class: &'a str,
}

impl<'a> From<&'a Host> for HostJson<'a> {
    fn from(h: &'a Host) -> Self {
        HostJson {
            name: &h.name,
            role: h.role.to_string(),
            address: &h.address,
            datacenter: &h.datacenter,
            pool: h.pool(),
            class: h.class(),
        }
    }
}

/// An inventory of several regions has one entry for each.
pub(super) fn validation_json(inventories: &[Inventory]) -> Value {
    let to_json = |i: &Inventory, declared: Option<&DeclaredCluster>| match &i.validation {
        Err(error) => json!({ "File": i.file, "Usable": false, "Errors": [error.to_string()], "Warnings": [], "Hosts": [] }),
        Ok(validation) => {
            let hosts: Vec<HostJson<'_>> = declared.iter().flat_map(|d| d.hosts.values()).map(HostJson::from).collect();
            json!({
                "File": i.file,
                "Usable": declared.is_some(),
                "Errors": validation.errors,
                "Warnings": validation.warnings,
                "Cluster": declared.map(|d| &d.cluster.name),
                "Region": declared.map(|d| &d.cluster.region),
                "Servers": declared.map(|d| d.servers().count()),
                "MayFail": declared.map(DeclaredCluster::failure_tolerance),
                "Hosts": hosts,
            })
        }
    };
    let entries = |i: &Inventory| match i.validation.as_ref().map(|validation| validation.regions.as_slice()) {
        Ok([]) | Err(_) => vec![to_json(i, None)],
        Ok(regions) => regions.iter().map(|declared| to_json(i, Some(declared))).collect(),
    };
    json!({ "Inventories": inventories.iter().flat_map(entries).collect::<Vec<_>>() })
}

pub(super) fn diff(file: &str, address: &str, declared: &DeclaredCluster, differences: &[Difference]) {
    if differences.is_empty() {
        return output::line(format!("The cluster at {address} matches {file}: {}", describe_tolerance(declared)));
    }
    table(["Host", "What", "Declared", "Running"], differences, |d| row![d.host, d.what, d.declared, d.running]).print();
    let count = pluralize(differences.len(), "difference");
    // A plan has no steps for federation.
    let is_federation = declared.cluster.federation.is_some() && differences.iter().all(|d| d.host == NONE && d.what != REGION);
    let next = if is_federation { "deploy the inventory, and see floe region list" } else { "floe cluster plan shows the steps to apply" };
    output::note(&format!("{count} between {file} and the cluster at {address}; {next}"));
}

pub(super) fn plan(file: &str, is_first_start: bool, plan: &Plan) {
    if plan.steps.is_empty() {
        return output::line(format!("The cluster matches {file}: there is nothing to do"));
    }
    let from = match (is_first_start, &plan.leader) {
        (true, _) => "nothing".to_owned(),
        (false, leader) => format!("{} ({} leads)", plan.voters.join(", "), leader.as_deref().unwrap_or("nobody")),
    };
    output::line(format!("From {from} to {}, in {}", plan.servers.join(", "), pluralize(plan.steps.len(), "step")));
    for (n, step) in plan.steps.iter().enumerate() {
        show_step(n + 1, step);
    }
}

fn show_step(number: usize, step: &Step) {
    output::View::title(format!("{number}. {}", step.title)).print();
    if !step.why.is_empty() {
        output::line(format!("   {}", step.why));
    }
    step.commands.iter().for_each(|c| output::line(format!("       {c}")));
    if !step.wait.is_empty() {
        output::line(format!("   Continue when {}", step.wait));
    }
    if step.voters > 0 {
        let may_fail = if step.may_fail == 0 { "none".to_owned() } else { step.may_fail.to_string() };
        output::line(output::dim(&format!(
            "   then {}, {may_fail} may fail",
            if step.voters == 1 { "1 voter".to_owned() } else { format!("{} voters", step.voters) }
        )));
    }
}

pub(super) fn plan_json(file: &str, is_first_start: bool, plan: &Plan) -> Value {
    json!({
        "File": file,
        "FirstStart": is_first_start,
        "Voters": plan.voters,
        "Leader": plan.leader,
        "Servers": plan.servers,
        "Steps": plan.steps,
    })
}
