//! Stages: copies of an app, such as staging or a preview, that share no namespace, host name or data with the original.

pub mod filled;

use crate::{
    Job, Task, TaskGroup, Value,
    bind_mount::BindMount,
    container::{
        blocks, config_strings,
        network_volume::{NetworkVolume, is_writable, network_mounts},
    },
    container_network::cni_networks,
    data_volume::{DataVolume, mounted_named_volumes},
    ids::{DEFAULT_NAMESPACE, alloc_name},
    network::{NetworkMode, NetworkResource},
    service::{Service, ServiceCheck, ingress::claimed_hostnames, requirements::group_services, routes::services},
    validate::runs_images,
    volume::HOST_VOLUME,
};
use std::collections::{BTreeMap, BTreeSet};

/// The metadata key that marks a namespace as a stage.
pub const STAGE_KEY: &str = "floe.stage";
/// The metadata key of a stage whose backups expire after its removal.
pub const TEMPORARY_BACKUPS_KEY: &str = "floe.temporary_backups";
/// The environment variable with the stage's name.
pub const STAGE_VARIABLE: &str = "FLOE_STAGE";
/// The environment variable with the URL of the app's first host name.
pub const URL_VARIABLE: &str = "FLOE_APP_URL";
/// Ends the name of a Compose project's file for the stages that have none of their own.
pub const ALL_STAGES_SUFFIX: &str = "stages";
/// Maximum length of a stage's name.
pub const MAX_STAGE_BYTES: usize = 40;

/// Validates a stage's name, which becomes a namespace and a label of host names.
///
/// # Errors
/// If it could not be both.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_label = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') && name.trim_matches('-') == name;
    let is_valid = is_label && (1..=MAX_STAGE_BYTES).contains(&name.len()) && name != DEFAULT_NAMESPACE;
    is_valid
        .then_some(())
        .ok_or_else(|| format!("write 1 to {MAX_STAGE_BYTES} lower-case letters, digits and inner dashes, and not \"default\""))
}

/// What a stage puts before the name of a host volume. A node has one volume of each name, whatever its namespace.
pub fn volume_prefix(stage: &str) -> String {
    format!("{stage}_")
}

/// The host volumes and named volumes that the jobs write.
pub fn written_volumes<'j>(jobs: impl IntoIterator<Item = &'j Job>) -> Vec<DataVolume> {
    let groups = jobs.into_iter().flat_map(|job| job.task_groups.iter().map(move |group| (job, group)));
    let mut all: Vec<_> =
        groups.flat_map(|(job, group)| DataVolume::written(group, &alloc_name(&job.id, &group.name, 0))).map(|(v, _)| v).collect();
    all.sort_by_key(|volume| (volume.is_named, volume.name.clone()));
    all.dedup();
    all
}

/// Checks jobs, each with the namespace that its file gives it, that go into one stage. A stage has one namespace, so the volumes `db`
/// of two namespaces would become one volume there.
///
/// # Errors
/// If two namespaces have a named volume or a service of the same name.
pub fn check_distinct<'j>(jobs: impl IntoIterator<Item = (&'j str, &'j Job)>) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for (namespace, job) in jobs {
        let namespace = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
        // That fills in a service's name, such as `${TASK}`.
        let mut job = job.clone();
        crate::canonical::canonicalize(&mut job);
        for group in &job.task_groups {
            let volumes = group.tasks.iter().flat_map(|task| mounted_named_volumes(task, &alloc_name(&job.id, &group.name, 0)));
            // Only the node knows the other names.
            let services = group_services(group).map(|service| service.name.clone()).filter(|name| !name.contains('$'));
            for (kind, name) in volumes.map(|name| ("volume", name)).chain(services.map(|name| ("service", name))) {
                let other = *seen.entry((kind, name.clone())).or_insert(namespace);
                if other != namespace {
                    return Err(format!(
                        "the namespaces {other:?} and {namespace:?} each have a {kind} {name:?}, and a stage has one namespace: rename one, \
                         or give each namespace a file and a stage of its own"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Moves the jobs of one file, which may name its app, into a stage.
///
/// # Errors
/// If a job would still share data with the original.
pub fn apply_to_app(app: Option<&str>, stage: &str, jobs: &mut [&mut Job]) -> Result<(), String> {
    let namespace = crate::app::namespace_of(app, Some(stage)).unwrap_or_default();
    let requests = jobs.iter_mut().flat_map(|job| &mut job.task_groups).flat_map(|group| group.volumes.values_mut());
    requests.filter(|volume| volume.volume_type.is_empty()).for_each(|volume| volume.volume_type = HOST_VOLUME.to_owned());
    let written: BTreeSet<_> = written_volumes(jobs.iter().map(|job| &**job)).into_iter().filter(|v| !v.is_named).map(|v| v.name).collect();
    let hosts: BTreeSet<_> = jobs.iter().flat_map(|job| claimed_hostnames(job)).map(|(host, _)| host.to_ascii_lowercase()).collect();
    let variables = variables(stage, jobs);
    for job in jobs {
        obstacle(stage, job).map_or(Ok(()), |reason| Err(format!("job {:?} cannot be staged: {reason}", job.id)))?;
        job.namespace = namespace.as_str().into();
        for group in &mut job.task_groups {
            crate::failover::reduce_to_one(group);
            group.tasks.iter_mut().for_each(|task| task.env.extend(variables.clone()));
            for volume in group.volumes.values_mut().filter(|volume| volume.volume_type == HOST_VOLUME && written.contains(&volume.source))
            {
                volume.source.insert_str(0, &volume_prefix(&namespace));
            }
            services_mut(group).for_each(|service| rename_hosts(stage, service, &hosts));
        }
    }
    Ok(())
}

/// The variables that name the stage, which is empty in production, and the app's URL there.
fn variables(stage: &str, jobs: &[&mut Job]) -> Vec<(String, String)> {
    let first_host = jobs.iter().flat_map(|job| services(job)).flat_map(|service| &service.hostnames).find(|host| !host.starts_with('*'));
    let host = first_host.map(|host| if stage.is_empty() { host.clone() } else { staged_host(stage, host) });
    let url = host.map(|host| (URL_VARIABLE.to_owned(), format!("https://{host}")));
    url.into_iter().chain([(STAGE_VARIABLE.to_owned(), stage.to_owned())]).collect()
}

/// Gives production's tasks those variables, if they name them. The others are left alone, so that a new host name restarts no database.
pub fn define_named_variables(jobs: &mut [&mut Job]) {
    let variables = variables("", jobs);
    for task in jobs.iter_mut().flat_map(|job| &mut job.task_groups).flat_map(|group| &mut group.tasks) {
        let text = serde_json::json!([task.env, task.config, task.templates]).to_string();
        for (name, value) in variables.iter().filter(|(name, _)| text.contains(name)) {
            task.env.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Why a task would get the text `${FLOE_APP_URL}` in place of a URL.
pub fn undefined_url(task: &Task) -> Option<String> {
    let reference = format!("${{{URL_VARIABLE}}}");
    let (name, _) = task.env.iter().find(|(_, value)| value.contains(&reference) && !task.env.contains_key(URL_VARIABLE))?;
    Some(format!("env: {name} uses {reference}, which needs a service with a host name in the same file; or set {URL_VARIABLE} in env"))
}

fn services_mut(group: &mut TaskGroup) -> impl Iterator<Item = &mut Service> {
    group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.services))
}

/// Checks a job in a stage's namespace, however it was submitted.
///
/// # Errors
/// If it could have the original's data, host names or keys.
pub fn check(job: &Job) -> Result<(), String> {
    check_in(job.namespace.as_str(), job)
}

/// Like [`check`], for a stage whose namespace may have another name.
///
/// # Errors
/// As [`check`].
pub fn check_in(stage: &str, job: &Job) -> Result<(), String> {
    let namespace = job.namespace.as_str();
    let volume = written_volumes([job]).into_iter().find(|volume| !volume.is_named && !volume.name.starts_with(&volume_prefix(namespace)));
    let host = claimed_hostnames(job).find(|(host, _)| !has_part(host, stage)).map(|(host, _)| format!("it has the host name {host}"));
    // Its task would get the key of the store that has production's archives.
    let archive = job.task_groups.iter().find(|group| group.has_archive()).map(|group| format!("group {:?} has an archive", group.name));
    let reason = volume.map(|volume| format!("it writes {volume}")).or(host).or(archive).or_else(|| obstacle(stage, job));
    reason.map_or(Ok(()), |reason| Err(format!("namespace {namespace:?} is a stage, so submit the job with -stage {stage}: {reason}")))?;
    let way_out = job.task_groups.iter().find_map(|group| Some(format!("group {:?} {}", group.name, way_around_filter(group)?)));
    way_out.map_or(Ok(()), |reason| Err(format!("a stage reaches only itself, but {reason}")))
}

/// How the group could reach production although its tasks' connections are filtered.
fn way_around_filter(group: &TaskGroup) -> Option<&'static str> {
    let is_bridged = group.network().is_some_and(|network| network.network_mode() == NetworkMode::Bridge);
    // The agent makes a check's request, and shows the response.
    let leaves_allocation = |service: &Service, check: &ServiceCheck| {
        let label = if check.port_label.is_empty() { &service.port_label } else { &check.port_label };
        let mode = if check.address_mode.is_empty() { &service.address_mode } else { &check.address_mode };
        let is_number = label.parse::<i64>().is_ok() || label.contains('$');
        let is_inside = is_bridged && ["alloc", "alloc_ipv6", "driver"].contains(&mode.as_str());
        check.check_type != "script" && (!service.address.is_empty() || (is_number && !is_inside))
    };
    if group_services(group).any(|service| service.checks.iter().any(|check| leaves_allocation(service, check))) {
        Some("has a check of another address than its own; give the service the label of a port, and no address")
    } else if group.networks.iter().flat_map(NetworkResource::ports).any(|port| port.ignore_collision) {
        Some("has a port that another job may have too; remove ignore_collision")
    } else {
        (!cni_networks(group).is_empty()).then_some("is in a CNI network, which floe cannot filter; use the bridge")
    }
}

fn obstacle(stage: &str, job: &Job) -> Option<String> {
    let mut paths = job.task_groups.iter().flat_map(|group| &group.tasks).flat_map(written_host_paths);
    if let Some(path) = paths.find(|path| !has_part(path, stage)) {
        return Some(format!("it writes the host path or share {path}; use a volume, or put the variable `stage` into the path"));
    }
    let mut volumes = job.task_groups.iter().flat_map(|group| group.volumes.values());
    match () {
        () if job.multiregion.is_some() => Some("it has several regions".to_owned()),
        () if volumes.any(|v| v.volume_type == HOST_VOLUME && v.per_alloc && !v.read_only) => {
            Some("it writes a per_alloc volume".to_owned())
        }
        () => None,
    }
}

fn written_host_paths(task: &Task) -> Vec<String> {
    let short = config_strings(task, "volumes").into_iter().filter_map(|text| BindMount::parse(text).ok()).filter(|mount| !mount.read_only);
    let long = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    let long = long.filter(|mount| mount.get("readonly") != Some(&Value::Bool(true))).filter_map(|mount| mount.get("source")?.as_str());
    let is_on_host = |source: &String| source.starts_with(['/', '$']) && !source.starts_with("${NOMAD_");
    let shares = network_mounts(task).filter(|mount| is_writable(mount)).filter_map(|mount| Some(NetworkVolume::of(mount).ok()?.device));
    short
        .map(|mount| mount.source)
        .chain(long.map(str::to_owned))
        .filter(|source| runs_images(&task.driver) && is_on_host(source))
        .chain(shares)
        .collect()
}

/// The variables of staged jobs that still have one of the original's host names, each with its job and that name. With such a value, an
/// app sends the stage's visitors to production.
pub fn original_hosts<'j>(stage: &str, jobs: &[&'j Job]) -> Vec<(&'j Job, &'j str, String)> {
    let original = |host: &str| Some(host.trim_start_matches("*.").strip_prefix(stage)?.strip_prefix('.')?.to_ascii_lowercase());
    let hosts: BTreeSet<_> = jobs.iter().flat_map(|job| claimed_hostnames(job)).filter_map(|(host, _)| original(host)).collect();
    // A mail address leads no visitor anywhere.
    let named = |value: &str| {
        let mut words = value.split(|c: char| !c.is_ascii_alphanumeric() && !"-.@".contains(c)).map(str::to_ascii_lowercase);
        words.find(|word| hosts.contains(word))
    };
    let variables = jobs
        .iter()
        .flat_map(|job| job.task_groups.iter().flat_map(|group| &group.tasks).flat_map(|task| &task.env).map(move |own| (*job, own)));
    variables.filter_map(|(job, (name, value))| Some((job, name.as_str(), named(value)?))).collect()
}

/// Whether `part` occurs in `text` between separators.
fn has_part(text: &str, part: &str) -> bool {
    format!("-{}-", text.replace(['.', '/', '_'], "-")).contains(&format!("-{part}-"))
}

/// `shop.example.com` becomes `STAGE.shop.example.com`, unless the file has put the stage into the name's subdomains itself.
fn staged_host(stage: &str, host: &str) -> String {
    match host.strip_prefix("*.") {
        _ if host.rsplitn(3, '.').nth(2).is_some_and(|subdomains| has_part(subdomains, stage)) => host.to_owned(),
        Some(domain) => format!("*.{stage}.{domain}"),
        None => format!("{stage}.{host}"),
    }
}

fn rename_hosts(stage: &str, service: &mut Service, own: &BTreeSet<String>) {
    let rename = |host: &mut String| *host = staged_host(stage, host);
    service.hostnames.iter_mut().for_each(rename);
    // An app that knows only production's name fails the stage's visitors, and must fail its check too.
    let headers = service.checks.iter_mut().flat_map(|check| &mut check.header).filter(|(name, _)| name.eq_ignore_ascii_case("host"));
    let is_own = |host: &&mut String| host.split(':').next().is_some_and(|name| own.contains(&name.to_ascii_lowercase()));
    headers.flat_map(|(_, values)| values).filter(is_own).for_each(rename);
    let Some(ingress) = &mut service.ingress else { return };
    ingress.canary_hostnames.iter_mut().for_each(rename);
    for redirect in &mut ingress.redirects {
        Some(&mut redirect.host).filter(|host| !host.is_empty()).into_iter().for_each(rename);
        let target = redirect.to.split_once("://").and_then(|(_, rest)| rest.split(['/', ':', '?']).next());
        if let Some(host) = target.filter(|host| own.contains(&host.to_ascii_lowercase())) {
            redirect.to = redirect.to.replacen(host, &staged_host(stage, host), 1);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    fn job(group: Value) -> Job {
        crate::wire::from_value(json!({ "ID": "shop", "Namespace": "prod", "TaskGroups": [group] })).unwrap().value
    }

    fn apply(stage: &str, jobs: &mut [&mut Job]) -> Result<(), String> {
        apply_to_app(None, stage, jobs)
    }

    #[test]
    fn two_namespaces_bring_no_name_twice() {
        let mount = json!({ "type": "volume", "source": "db", "target": "/db" });
        let volume = job(json!({ "Tasks": [{ "Driver": "docker", "Config": { "mount": [mount] } }] }));
        let [service, own] = ["db", "${JOB}"].map(|name| job(json!({ "Services": [{ "Name": name }] })));
        let accepts = |one, two| check_distinct([one, two]).is_ok();
        assert!(!accepts(("a", &volume), ("b", &volume)) && !accepts(("a", &service), ("b", &service)));
        assert!(accepts(("", &volume), ("default", &volume)) && accepts(("a", &volume), ("b", &service)));
        let other = Job { id: "blog".into(), name: "blog".to_owned(), ..own.clone() };
        assert!(accepts(("a", &own), ("b", &other)) && !accepts(("a", &own), ("b", &own)));
    }

    #[test]
    fn a_stage_shares_no_host_name_and_no_written_volume() {
        let redirects = json!([{ "Host": "www.a.com", "To": "https://a.com/x" }, { "To": "https://b.com" }]);
        let service =
            json!({ "Hostnames": ["a.com", "*.a.com", "pr-1.b.com", "pr-12.b.com", "pr-1.com"], "Ingress": { "Redirects": redirects } });
        let mut writer = job(json!({ "Services": [service], "Volumes": { "v": { "Type": "host", "Source": "data" } } }));
        let read = |source| json!({ "Type": "host", "Source": source, "ReadOnly": true });
        let mut reader = job(json!({ "Volumes": { "v": read("data"), "m": read("models") } }));
        apply("pr-1", &mut [&mut writer, &mut reader]).unwrap();
        assert_eq!(check(&writer), Ok(()));
        assert!(check(&job(json!({ "Services": [{ "Hostnames": ["a.com"] }] }))).is_err());
        let service = &writer.task_groups[0].services[0];
        assert_eq!(service.hostnames, ["pr-1.a.com", "*.pr-1.a.com", "pr-1.b.com", "pr-1.pr-12.b.com", "pr-1.pr-1.com"]);
        let redirects: Vec<_> = service.ingress.iter().flat_map(|i| &i.redirects).map(|r| format!("{} {}", r.host, r.to)).collect();
        assert_eq!(redirects, ["pr-1.www.a.com https://pr-1.a.com/x", " https://b.com"]);
        let sources: Vec<_> = [&writer, &reader].iter().flat_map(|job| job.task_groups[0].volumes.values()).map(|v| &*v.source).collect();
        assert_eq!((sources, writer.namespace.as_str()), (vec!["pr-1_data", "models", "pr-1_data"], "pr-1"));
    }

    #[test]
    fn a_check_sends_the_stages_host_name() {
        let checks = ["a.com", "a.com:443", "localhost"].map(|host| json!({ "Header": { "host": [host] } }));
        let mut site = job(json!({ "Services": [{ "Hostnames": ["a.com"], "Checks": checks }] }));
        apply("qa", &mut [&mut site]).unwrap();
        let sent: Vec<_> = site.task_groups[0].services[0].checks.iter().map(|check| &*check.header["host"][0]).collect();
        assert_eq!(sent, ["qa.a.com", "qa.a.com:443", "localhost"]);
    }

    #[test]
    fn a_stage_knows_its_url_and_names_the_values_that_have_productions() {
        let env = json!({ "SITE": "https://A.com/x", "MAIL": "shop@a.com", "CDN": "cdn.a.com", URL_VARIABLE: "https://a.com" });
        let mut site = job(json!({ "Services": [{ "Hostnames": ["*.a.com", "a.com"] }], "Tasks": [{ "Env": env }] }));
        apply("qa", &mut [&mut site]).unwrap();
        let env = &site.task_groups[0].tasks[0].env;
        assert_eq!([&env[URL_VARIABLE], &env[STAGE_VARIABLE]], ["https://qa.a.com", "qa"]);
        assert_eq!(original_hosts("qa", &[&site]), [(&site, "SITE", "a.com".to_owned())]);
    }

    #[test]
    fn production_gets_the_variables_that_it_names() {
        let tasks = json!([{ "Env": { "SITE": "${FLOE_APP_URL}/x" } }, { "Config": { "args": ["echo $FLOE_STAGE"] } }, {}]);
        let mut site = job(json!({ "Services": [{ "Hostnames": ["a.com"] }], "Tasks": tasks }));
        assert!(undefined_url(&site.task_groups[0].tasks[0]).is_some());
        define_named_variables(&mut [&mut site]);
        let tasks = &site.task_groups[0].tasks;
        let expected = json!([{ URL_VARIABLE: "https://a.com", "SITE": "${FLOE_APP_URL}/x" }, { STAGE_VARIABLE: "" }, {}]);
        assert_eq!((json!(Vec::from_iter(tasks.iter().map(|task| &task.env))), undefined_url(&tasks[0])), (expected, None));
    }

    #[test]
    fn a_stage_has_no_archive() {
        let mut database = job(json!({ "Name": "db", "Backup": { "Archive": true } }));
        assert!(check_in("qa", &database).unwrap_err().contains("group \"db\" has an archive"));
        apply("qa", &mut [&mut database]).unwrap();
        assert_eq!(check(&database), Ok(()));
    }

    #[test]
    fn a_stage_has_no_way_around_the_filter() {
        let checked = |mode: &str, mut service: Value| {
            service["Checks"] = json!([{ "Type": "http" }]);
            json!({ "Networks": [{ "Mode": mode }], "Services": [service] })
        };
        for (group, is_accepted) in [
            (checked("host", json!({ "PortLabel": "http" })), true),
            (checked("bridge", json!({ "PortLabel": "80", "AddressMode": "alloc" })), true),
            (checked("none", json!({ "PortLabel": "80", "AddressMode": "alloc" })), false),
            (checked("bridge", json!({ "PortLabel": "20000" })), false),
            (checked("bridge", json!({ "PortLabel": "http", "Address": "10.0.0.2" })), false),
            (json!({ "Networks": [{ "ReservedPorts": [{ "Value": 20000, "IgnoreCollision": true }] }] }), false),
            (json!({ "Networks": [{ "Mode": "cni/lan" }] }), false),
        ] {
            assert_eq!(check(&job(group.clone())).is_ok(), is_accepted, "{group}");
        }
    }

    #[test]
    fn a_shared_host_path_is_refused() {
        let accepts =
            |mount| apply("qa", &mut [&mut job(json!({ "Tasks": [{ "Driver": "docker", "Config": { "volumes": [mount] } }] }))]).is_ok();
        assert_eq!(
            ["/srv/db:/d", "/srv/aqa:/d", "/srv/db:/d:ro", "/srv/qa/db:/d", "local/x:/d"].map(accepts),
            [false, false, true, true, true]
        );
    }

    #[test]
    fn a_written_share_is_refused() {
        let accepts = |device| {
            let options = json!({ "driver_config": { "options": { "type": "nfs", "device": device, "o": "addr=10.0.0.1" } } });
            let mount = json!({ "type": "volume", "source": "films", "target": "/f", "volume_options": options });
            apply("qa", &mut [&mut job(json!({ "Tasks": [{ "Driver": "docker", "Config": { "mount": [mount] } }] }))]).is_ok()
        };
        assert_eq!([":/films", ":/qa/films"].map(accepts), [false, true]);
    }

    #[test]
    fn a_name_is_one_label() {
        assert!(check_name("pr-1").is_ok() && check_name(&"a".repeat(MAX_STAGE_BYTES)).is_ok());
        assert!(["", "default", "A", "a.b", "-a", "*", &"a".repeat(MAX_STAGE_BYTES + 1)].iter().all(|name| check_name(name).is_err()));
    }
}
