//! `floe cluster add`: inspects a machine over SSH, and writes its entry into the inventory. It changes nothing on the machine.

use super::{
    files, init,
    recipient::recipient,
    remote::{KeyMatch, Login},
    secrets::SecretStore,
};
use crate::{
    args::{ClusterAddArgs, HostKind, HostRole},
    output,
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_inventory::{
    Role, check_data, edit,
    machine::{self, EntryOptions, Hardware, Platform, Requirements},
};
use serde_json::{Map, Value, json};
use std::{path::Path, process::ExitCode};

type Entry = Vec<(&'static str, Value)>;

/// Parts of the inventory's errors that a later step resolves, and that therefore do not stop a host from being added.
const RESOLVED_LATER: [&str; 5] =
    ["cluster.evenServers", "none is a server", ".wireguard: is missing", ".recipient: is missing", ".hetzner.ipv6: is missing"];

pub(super) fn command(args: &ClusterAddArgs) -> anyhow::Result<ExitCode> {
    let file = if args.path.is_dir() { args.path.join("hosts.nix") } else { args.path.clone() };
    let (source, mut inventory) = files::read_unchecked(&file)?;
    let examples = init::example_hosts(&file, &inventory)?;
    if let Some(hosts) = inventory.get_mut("hosts").and_then(Value::as_object_mut) {
        hosts.retain(|name, _| !examples.contains(name));
    }
    let (name, entry, hardware) = inspect(args, &file, &inventory)?;
    let (expected, has_regions) = (with_host(&inventory, &name, &entry), inventory.get("regions").is_some());
    let remaining =
        if has_regions { Vec::new() } else { validate(&inventory, &expected).with_context(|| format!("{name} was not added"))? };
    let text = examples.iter().try_fold(source.clone(), |text, name| edit::remove_host(&text, name));
    let text = text.filter(|_| !has_regions).and_then(|text| edit::add_host(&text, &name, &entry));
    // An edit counts only if the file then means exactly what was intended.
    let text = text.filter(|text| files::evaluate_as(&file, text).is_ok_and(|found| found == expected));
    output::line(edit::host_text(&name, &entry, "  "));
    machine::disk_report(&hardware, &Requirements::default()).iter().for_each(|disk| output::note(&format!("Disk: {disk}")));
    match text {
        _ if args.dry_run => {}
        None => output::warning(&format!(
            "{} was not changed, because its hosts are computed or in regions: add this entry yourself",
            file.display()
        )),
        Some(text) => {
            ensure!(std::fs::read_to_string(&file)? == source, "{} has changed meanwhile: run this command again", file.display());
            crate::commands::fmt::replace(&file, &text).with_context(|| format!("write {}", file.display()))?;
            let removed = if examples.is_empty() { String::new() } else { format!(", in place of the examples {}", examples.join(", ")) };
            output::note(&format!("Added {name} to {}{removed}. When all hosts are listed, run floe cluster apply.", file.display()));
            output::note("The manual's page \"From one machine to three\" says what a site needs to survive the loss of a machine.");
        }
    }
    let records = dns_records(&entry);
    if !records.is_empty() {
        output::note(&format!("DNS records for a name that {name} serves: {}", records.join(", ")));
    }
    remaining.iter().for_each(|error| output::warning(&format!("before you apply: {error}")));
    advice(args, &file, &entry, &hardware).iter().for_each(|text| output::warning(&format!("before you apply: {text}")));
    Ok(ExitCode::SUCCESS)
}

/// The installed host keeps the IPv6 address of its rescue system, which is not the one that Hetzner's console shows.
fn dns_records(entry: &Entry) -> Vec<String> {
    let addresses = entry.iter().filter(|(key, _)| ["publicAddress", "hetzner.ipv6"].contains(key));
    let ips = addresses.filter_map(|(_, address)| address.as_str()?.split('/').next());
    let mut records: Vec<_> = ips.map(|ip| format!("{} {ip}", if ip.contains(':') { "AAAA" } else { "A" })).collect();
    records.dedup();
    records
}

/// What the inventory's own rules cannot see.
fn advice(args: &ClusterAddArgs, file: &Path, entry: &Entry, hardware: &Hardware) -> Vec<String> {
    let is_absent = |ip: &&String| args.vlan.is_none() && hardware.addresses.iter().all(|own| ip.parse() != Ok(own.ip));
    let address = args.ip.as_ref().filter(is_absent).map(|ip| format!("check {ip}, which is on none of the machine's network interfaces"));
    let path = entry.iter().find(|(key, _)| *key == "hardware").and_then(|(_, path)| path.as_str());
    let layout = path.and_then(|path| match std::fs::read_to_string(file.with_file_name(path)) {
        Ok(text) => {
            text.contains("device = \"/dev/sda\"").then(|| format!("update {path}, which names /dev/sda and ignores hetzner.disks"))
        }
        Err(error) => Some(format!("write {path}, with the machine's file systems and boot loader ({})", error.kind())),
    });
    address.into_iter().chain(layout).collect()
}

/// Returns the host's name and entry, and its machine.
fn inspect(args: &ClusterAddArgs, file: &Path, inventory: &Value) -> anyhow::Result<(String, Entry, Hardware)> {
    let (user, target) = args.destination.rsplit_once('@').unwrap_or(("root", &args.destination));
    let target = target.trim_matches(['[', ']']);
    let is_name = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    ensure!(
        is_name(user) && (is_name(target) || target.parse::<std::net::Ipv6Addr>().is_ok()),
        "{:?} is not USER@HOST; set a port in ~/.ssh/config or NIX_SSHOPTS",
        args.destination
    );
    let regions = inventory.get("regions").and_then(Value::as_array).into_iter().flatten().chain([inventory]);
    let hosts: Map<String, Value> = regions.filter_map(|region| region.get("hosts")?.as_object().cloned()).flatten().collect();
    let login = Login { name: target, user, target, is_declared: false };
    let hardware = login.hardware(&[])?;
    let is_its_own = |address: &str| address == target || hardware.addresses.iter().any(|own| address.parse() == Ok(own.ip));
    let is_this_machine =
        |host: &Value| ["targetHost", "publicAddress", "address"].iter().find_map(|key| host.get(key)?.as_str()).is_some_and(is_its_own);
    if let Some((name, _)) = hosts.iter().find(|(_, host)| is_this_machine(host)) {
        bail!("{target} is already in {}, as {name}: remove that entry to have it written again", file.display());
    }
    let name = args.name.clone().unwrap_or_else(|| default_name(target, &hosts));
    ensure!(!hosts.contains_key(&name), "{} already has a host named {name}: choose another -name", file.display());
    let role = match args.role {
        Some(HostRole::Server) => Role::Server,
        Some(HostRole::Both) => Role::Both,
        None if hosts.is_empty() => Role::Both,
        Some(HostRole::Client) | None => Role::Client,
    };
    let is_hetzner = ["cloud.nix", "dedicated.nix"].iter().any(|layout| file.with_file_name(layout).exists());
    let is_cloud = args.kind.map(|kind| kind == HostKind::Cloud).or(is_hetzner.then_some(hardware.is_virtual));
    let platform = is_cloud.map(|is_cloud| if is_cloud { Platform::Cloud } else { Platform::Dedicated });
    let peers: Vec<&str> = hosts.values().filter_map(|host| host.get("address")?.as_str()).collect();
    let is_tunnelled =
        ["/cluster/tailnet", "/cluster/wireguard"].iter().any(|key| inventory.pointer(key).is_some_and(|value| !value.is_null()));
    let address = args.ip.as_deref();
    let options = EntryOptions {
        name: &name,
        user,
        target,
        role,
        platform,
        address,
        disks: &args.disk,
        vlan: args.vlan,
        peers: &peers,
        is_tunnelled,
    };
    let mut entry = machine::entry(&hardware, &options).map_err(|error| anyhow!("{target} was not added: {error}"))?;
    entry.extend(tunnel(args, file, inventory, &name, &entry).with_context(|| format!("{target} was not added"))?);
    let tool = inventory.pointer("/cluster/secrets").and_then(|name| serde_json::from_value(name.clone()).ok());
    entry.extend(args.ingress.then_some(("ingress", json!(true))));
    entry.extend(recipient(tool, &hardware.host_key)?.map(|key| ("recipient", json!(key))));
    if let Err(error) = warn_of_other_key(login, inventory) {
        output::warning(&format!("your SSH key was not compared with cluster.sshKeys: {error:#}"));
    }
    Ok((name, entry, hardware))
}

/// The host's WireGuard keys, if it needs a tunnel. A tailnet is one already, and each region has its own network.
fn tunnel(args: &ClusterAddArgs, file: &Path, inventory: &Value, name: &str, entry: &Entry) -> anyhow::Result<Entry> {
    if ["/cluster/tailnet", "/regions"].iter().any(|key| inventory.pointer(key).is_some_and(|value| !value.is_null())) {
        return Ok(Entry::new());
    }
    let hosts = inventory.get("hosts").and_then(Value::as_object).into_iter().flat_map(Map::values);
    let peers: Vec<_> = hosts
        .filter_map(|host| Some((host.get("address")?.as_str()?, host.pointer("/wireguard/address").and_then(Value::as_str))))
        .collect();
    let own = entry.iter().find(|(key, _)| *key == "address").and_then(|(_, address)| address.as_str()).unwrap_or_default();
    let Some(address) = machine::tunnel_address(own, &peers).map_err(|reason| anyhow!(reason))? else { return Ok(Entry::new()) };
    let cluster = inventory.pointer("/cluster/name").and_then(Value::as_str).context("the inventory has no cluster.name")?;
    let flake = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let key = SecretStore::locate(args.secrets_dir.as_deref(), cluster, flake)?.wireguard_public_key(name, !args.dry_run)?;
    Ok(vec![("wireguard.address", json!(address.to_string())), ("wireguard.publicKey", json!(key))])
}

/// `apply` decides, because it also sees the keys of the modules.
fn warn_of_other_key(login: Login<'_>, inventory: &Value) -> anyhow::Result<()> {
    let listed = inventory.pointer("/cluster/sshKeys").and_then(Value::as_array).into_iter().flatten();
    let keys: Vec<String> = listed.filter_map(Value::as_str).map(str::to_owned).collect();
    if login.user == "root"
        && !keys.is_empty()
        && let KeyMatch::Other(key) = login.match_keys(&keys)?
    {
        output::warning(&format!("before you apply: you log in with the SSH key {key:?}, so add its public key to cluster.sshKeys"));
    }
    Ok(())
}

/// The first label of a DNS name, or the first free `host-N`.
fn default_name(target: &str, hosts: &Map<String, Value>) -> String {
    match target.parse::<std::net::IpAddr>() {
        Ok(_) => (1..=hosts.len() + 1).map(|n| format!("host-{n}")).find(|name| !hosts.contains_key(name)).unwrap_or_default(),
        Err(_) => target.split('.').next().unwrap_or(target).to_ascii_lowercase(),
    }
}

fn with_host(inventory: &Value, name: &str, entry: &Entry) -> Value {
    let mut inventory = inventory.clone();
    for (key, value) in entry {
        let mut path = ["hosts", name].into_iter().chain(key.split('.'));
        if let Some(slot) = path.try_fold(&mut inventory, |set, key| Some(set.as_object_mut()?.entry(key).or_insert_with(|| json!({})))) {
            slot.clone_from(value);
        }
    }
    inventory
}

/// Fails if the host adds an error to the inventory. Returns the errors that remain.
fn validate(before: &Value, after: &Value) -> anyhow::Result<Vec<String>> {
    let (known, errors) = (check_data(&before.to_string())?.errors, check_data(&after.to_string())?.errors);
    let is_fatal = |error: &&String| !known.contains(error) && !RESOLVED_LATER.iter().any(|part| error.contains(part));
    let fatal: Vec<&str> = errors.iter().filter(is_fatal).map(String::as_str).collect();
    ensure!(fatal.is_empty(), "{}", fatal.join("\n"));
    Ok(errors)
}
