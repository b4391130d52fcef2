//! What a release would take from other apps. Sharing that exists goes on. Host names are guarded when a job is registered.

use super::{Gravity, Intent, Objection, Permit, current, data::is_written};
use floe_model::{
    Job, TaskGroup,
    app::{mounts, pinned_node},
    data_volume::DataVolume,
    declared::owner_of,
    host_network,
    host_volume::AccessMode,
    network::Port,
    release::ReleaseAction,
    service::routes::services,
};
use floe_scheduler::feasibility_filter;
use floe_state::{State, apps::App};
use std::collections::BTreeSet;

/// Checks that a named app can have its namespace to itself.
///
/// # Errors
/// If the namespace has another use.
pub fn check_new_app(state: &State, app: &App, take_over: &[String]) -> Result<(), String> {
    let App { namespace, name, .. } = app;
    if state.named_app(namespace).is_some() || state.namespace(namespace).is_none() {
        return Ok(());
    }
    if !app.stage.is_empty() || state.stage_of(namespace).is_some() {
        return Err(format!("the namespace {namespace:?} has another use: choose another name"));
    }
    match state.jobs_in(namespace).find(|job| !job.stop && job.parent_id.is_empty() && job.app() != Some(name)) {
        Some(other) if !take_over.contains(name) => Err(format!(
            "the namespace {namespace:?} has other jobs, such as {:?}: choose another name, or make them the app's with floe deploy \
             -take-over {name}",
            other.id
        )),
        _ => Ok(()),
    }
}

fn ports_of_group(group: &TaskGroup) -> impl Iterator<Item = &Port> {
    group.networks.iter().flat_map(|network| network.ports()).filter(|port| port.value > 0 && !port.ignore_collision)
}

fn static_ports(job: &Job) -> impl Iterator<Item = &Port> {
    job.task_groups.iter().flat_map(ports_of_group)
}

fn is_same_port(a: &Port, b: &Port) -> bool {
    let are_default = host_network::is_default(&a.host_network) && host_network::is_default(&b.host_network);
    a.value == b.value && (are_default || a.host_network == b.host_network)
}

fn has_port(job: &Job, port: &Port) -> bool {
    static_ports(job).any(|own| is_same_port(own, port))
}

fn groups_with_port<'j>(job: &'j Job, port: &Port) -> impl Iterator<Item = &'j TaskGroup> {
    job.task_groups.iter().filter(|group| ports_of_group(group).any(|own| is_same_port(own, port)))
}

/// Whether both jobs could get the port on one node. A node that is down or ineligible counts, because it can return.
fn compete_for_port(state: &State, a: &Job, b: &Job, port: &Port) -> bool {
    groups_with_port(a, port).any(|first| {
        groups_with_port(b, port).any(|second| {
            let (mut fits_first, mut fits_second) = (feasibility_filter(a, first), feasibility_filter(b, second));
            state.nodes().any(|node| fits_first(node) && fits_second(node))
        })
    })
}

/// Pools and constraints do not keep two jobs off one volume, because a node's volume may be storage that other nodes mount too.
fn may_share_volumes(a: &Job, b: &Job) -> bool {
    pinned_node(a).zip(pinned_node(b)).is_none_or(|(a, b)| a == b)
}

/// Whether the service's callers would reach different data by chance, as when two apps each call their database `db`. Blue and green
/// have no data behind the name, or the same.
fn splits_data(a: &Job, b: &Job, service: &str) -> bool {
    volumes_behind(a, service) != volumes_behind(b, service)
}

fn volumes_behind(job: &Job, service: &str) -> BTreeSet<(String, bool)> {
    let served = mounts(job).into_iter().filter(|mount| !mount.has_files && mount.services.iter().any(|name| name == service));
    served.map(|mount| (mount.volume, mount.is_named)).collect()
}

/// Checks a job of a stage of `app`.
///
/// # Errors
/// If it gains a static port of the original on a node that both could get, which it would take as soon as that stops.
pub fn check_stage_ports(state: &State, app: &str, job: &Job) -> Result<(), String> {
    let stored = state.job(&job.key()).filter(|stored| !stored.stop);
    for port in static_ports(job).filter(|port| !job.stop && !stored.is_some_and(|stored| has_port(stored, port))) {
        let is_original = |other: &Job| (other.id == job.id || other.app() == Some(app)) && state.stage_of(&other.namespace).is_none();
        if let Some(other) = state.jobs().find(|other| is_original(other) && compete_for_port(state, other, job, port)) {
            return Err(format!(
                "the stage would take port {} from job {:?} in namespace {:?}: make the port a variable, and set it in STAGE.vars.json or \
                 .env.STAGE",
                port.value, other.id, other.namespace
            ));
        }
    }
    Ok(())
}

/// Something that one app has to itself.
enum Resource<'a> {
    Job,
    Service(&'a str),
    Port(&'a Port),
    Volume(floe_model::app::Mount),
}

/// What `job` has, and its app does not have yet.
fn gained<'j>(state: &State, app: &App, job: &'j Job) -> Vec<Resource<'j>> {
    let members = state.members(app);
    // A job that joins an app keeps what it shares, unless it is stopped.
    let stored = state.job(&job.key()).map(|stored| &**stored);
    let own = || members.iter().copied().chain(stored.filter(|stored| !stored.stop));
    let mut found = Vec::new();
    if !app.is_named && stored.and_then(Job::app).is_some_and(|owner| owner != app.name) {
        found.push(Resource::Job);
    }
    let names = services(job).map(|service| service.name.as_str()).filter(|name| !name.contains("${"));
    found.extend(names.filter(|name| !own().flat_map(services).any(|service| service.name == *name)).map(Resource::Service));
    found.extend(static_ports(job).filter(|port| !own().any(|old| has_port(old, port))).map(Resource::Port));
    let written: Vec<_> = job.task_groups.iter().flat_map(|group| DataVolume::written(group, "")).collect();
    let known: Vec<_> = own().flat_map(mounts).chain(app.data.iter().map(|used| used.mount.clone())).collect();
    for mount in mounts(job) {
        let is_shareable = written.iter().any(|(volume, mode)| volume.name == mount.volume && *mode == AccessMode::MultiWriter);
        if !is_shareable && !known.iter().any(|old| old.has_volume_of(&mount)) {
            found.push(Resource::Volume(mount));
        }
    }
    found
}

pub(super) fn conflicts(state: &State, app: &App, intent: &Intent<'_>) -> Vec<Objection> {
    let wanted: Vec<_> = intent.jobs.iter().flat_map(|job| gained(state, app, job).into_iter().map(move |new| (*job, new))).collect();
    if wanted.is_empty() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for other in state.apps().iter().filter(|other| other.key() != app.key()) {
        let is_neighbour = other.namespace == app.namespace;
        let mut jobs = state.members(other);
        // One inventory may regroup its unnamed apps, and lets them share.
        let has_same_author =
            !other.is_named && intent.inventory().is_some() && jobs.iter().any(|job| owner_of(&job.meta) == intent.inventory());
        // A job that was stopped by hand is still the app's.
        let latest = state.latest_release(&other.namespace, &other.name);
        let is_listed =
            |job: &Job| latest.and_then(|release| release.job(job.id.as_str())).is_some_and(|own| own.action != ReleaseAction::Stop);
        // So is the migration of a removed app, which tells what its data has.
        let is_removed = latest.is_some_and(|release| release.is_removal());
        jobs.retain(|job| is_listed(job) || (is_removed && job.is_migration()));
        for (job, resource) in &wanted {
            let mut gravity = Gravity::Fact;
            let taken = match resource {
                Resource::Service(name) => {
                    let stays = |own: &Job| !own.stop && (!has_same_author || intent.kept.contains(&own.id));
                    let providers: Vec<_> =
                        jobs.iter().filter(|own| stays(own) && services(own).any(|service| service.name == *name)).collect();
                    let is_fault = other.is_named || providers.iter().any(|own| splits_data(own, job, name));
                    gravity = if is_fault { Gravity::Fact } else { Gravity::Guess };
                    (is_neighbour && !providers.is_empty()).then(|| format!("service {name:?}"))
                }
                _ if has_same_author => None,
                Resource::Job => (is_neighbour && jobs.iter().any(|own| own.id == job.id)).then(|| format!("job {:?}", job.id)),
                Resource::Port(port) => {
                    jobs.iter().any(|own| compete_for_port(state, own, job, port)).then(|| format!("port {}", port.value))
                }
                Resource::Volume(mount) if is_neighbour || !mount.is_named => {
                    let mut data = current(state, other).data.into_iter().map(|used| used.mount).filter(|old| old.has_volume_of(mount));
                    let is_taken = data.any(|old| match jobs.iter().find(|own| own.id == old.job) {
                        Some(own) => may_share_volumes(own, job),
                        None => is_written(state, &other.namespace, &old),
                    });
                    is_taken.then(|| format!("volume {:?}", mount.volume))
                }
                Resource::Volume(_) => None,
            };
            let Some(taken) = taken else { continue };
            let rest = if is_neighbour && !matches!(resource, Resource::Port(_)) {
                "; a file that names its app has names of its own".to_owned()
            } else {
                format!(" in namespace {:?}", other.namespace)
            };
            let is_shared = matches!((&resource, gravity), (Resource::Service(_), Gravity::Guess));
            let effect = if is_shared { " too, so its callers reach both apps" } else { "" };
            found.push(Objection {
                text: format!("{taken} belongs to app {:?}{effect}{rest}", other.name),
                permit: Permit::TakeOver(other.name.clone()),
                gravity,
            });
        }
    }
    found
}
