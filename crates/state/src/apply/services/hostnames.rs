//! Enforces host name ownership. Checked in `apply` because submissions can race.
//!
//! A host name belongs to one namespace, and each of its paths to one service, which several jobs may provide.

use crate::versions;
use crate::{State, apply::writer::Writer, rollout::RolloutRefusal};
use floe_model::{
    AllocDesiredStatus, Job,
    service::{
        Service,
        ingress::{self, wildcard_of},
        requirements::group_services,
        routes::{self, route_name},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Why another job's routes are reserved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reservation {
    /// The job's newest version declares the routes.
    Declared,
    /// One of the job's allocations serves the routes, or is about to.
    Served,
    /// `auto_revert` may roll the job back to a version that declares the routes.
    Revertible,
}

/// The routes of a submitted job.
#[derive(Default)]
struct RequestedRoutes<'a> {
    routes: BTreeMap<(&'a str, &'a str), &'a Service>,
    hosts: BTreeSet<&'a str>,
    /// The wildcards that cover `hosts`.
    wildcards: BTreeSet<String>,
}

fn hostname_taken(name: &str, owner: &Job) -> RolloutRefusal {
    RolloutRefusal::HostnameTaken(name.to_owned(), owner.id.clone(), owner.namespace.clone())
}

fn settings_conflict(name: &str, owner: &Job) -> RolloutRefusal {
    let id = &owner.id;
    RolloutRefusal::Route(format!(
        "job {id:?} also declares {name:?}, with another ingress block; make the blocks equal, or remove one route"
    ))
}

impl<'a> RequestedRoutes<'a> {
    fn of(job: &'a Job) -> Result<Self, RolloutRefusal> {
        let mut requested = Self::default();
        for service in routes::services(job).filter(|_| !job.stop) {
            for (host, path) in service.routes() {
                match requested.routes.insert((host, path), service) {
                    Some(other) if other.name != service.name => return Err(hostname_taken(&route_name(host, path), job)),
                    Some(other) if !other.has_same_settings(service) => return Err(settings_conflict(&route_name(host, path), job)),
                    _ => {}
                }
                requested.hosts.insert(host);
                requested.wildcards.extend(wildcard_of(host));
            }
        }
        Ok(requested)
    }

    fn overlaps(&self, host: &str) -> bool {
        self.hosts.contains(host) || self.wildcards.contains(host) || wildcard_of(host).is_some_and(|all| self.hosts.contains(all.as_str()))
    }

    /// Checks these routes against one service of another job.
    fn check(&self, job: &Job, (owner, service, reservation): (&Job, &Service, Reservation)) -> Result<(), RolloutRefusal> {
        let reserved_error = |name: &str, reason: &str| {
            let (id, namespace, version) = (&owner.id, &owner.namespace, owner.version);
            RolloutRefusal::Route(format!(
                "host name {name:?} belongs to version {version} of job {id:?} in namespace {namespace:?}, {reason}; \
                 wait until that job is updated or has stopped"
            ))
        };
        let refuse = |name: &str| match reservation {
            Reservation::Declared => Err(hostname_taken(name, owner)),
            Reservation::Served => Err(reserved_error(name, "which still runs")),
            Reservation::Revertible => Err(reserved_error(name, "to which auto_revert may return")),
        };
        if owner.namespace != job.namespace {
            return service.all_hostnames().find(|host| self.overlaps(host)).map_or(Ok(()), refuse);
        }
        for (host, path) in service.routes() {
            match self.routes.get(&(host, path)) {
                Some(own) if own.name != service.name => return refuse(&route_name(host, path)),
                Some(own) if reservation == Reservation::Declared && !own.has_same_settings(service) => {
                    return Err(settings_conflict(&route_name(host, path), owner));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The job version that `auto_revert` would roll back to if the job's deployment failed.
fn revert_target(state: &State, job: &Job) -> Option<std::sync::Arc<Job>> {
    let reverts = job.task_groups.iter().any(|group| group.auto_reverts());
    if job.stable || !reverts {
        return None;
    }
    state.job_versions(&job.key()).into_iter().find(|old| old.stable && !old.stop && old.version < job.version)
}

impl Writer<'_> {
    /// Refuses a job that declares a route reserved by another job.
    pub(in crate::apply) fn refuse_claimed_hostname(&self, job: &Job) -> Result<(), RolloutRefusal> {
        if self.state.cluster_version() < versions::INGRESS_ROUTES_SINCE {
            return self.refuse_claimed_hostname_legacy(job);
        }
        let requested = RequestedRoutes::of(job)?;
        if requested.routes.is_empty() {
            return Ok(());
        }
        let is_other = |other: &Job| (&other.id, &other.namespace) != (&job.id, &job.namespace);
        let check =
            |owner: &Job, reservation| routes::services(owner).try_for_each(|service| requested.check(job, (owner, service, reservation)));
        let subsets = &self.state.derived.subsets;
        let others = || subsets.site_jobs.iter().filter_map(|key| self.state.job(key)).filter(|other| is_other(other));
        others().try_for_each(|other| check(other, Reservation::Declared))?;
        let mut checked = std::collections::BTreeSet::new();
        for alloc in subsets.site_allocs.iter().filter_map(|id| self.state.alloc(id)) {
            let Some(owner) = alloc.job.as_deref().filter(|owner| is_other(owner)) else { continue };
            let is_serving = alloc.desired_status == AllocDesiredStatus::Run || self.state.awaits_successor(alloc);
            // A release stops a job, and submits it under its new name, in one entry.
            let is_replaced = self.state.cluster_version() >= versions::APPS_SINCE
                && owner.namespace == job.namespace
                && self.state.job(&owner.key()).is_some_and(|stored| stored.stop && stored.app().is_some());
            if is_serving && !is_replaced && checked.insert((std::ptr::from_ref(owner), &alloc.task_group)) {
                let mut services = owner.group(&alloc.task_group).into_iter().flat_map(group_services);
                services.try_for_each(|service| requested.check(job, (owner, service, Reservation::Served)))?;
            }
        }
        others().filter_map(|other| revert_target(self.state, other)).try_for_each(|old| check(&old, Reservation::Revertible))
    }

    /// The check used before cluster version [`INGRESS_ROUTES_SINCE`]. It considers only each job's newest version.
    fn refuse_claimed_hostname_legacy(&self, job: &Job) -> Result<(), RolloutRefusal> {
        let mut requested = BTreeMap::new();
        for (host, service) in ingress::claimed_hostnames(job).filter(|_| !job.stop) {
            if requested.insert(host, service).is_some_and(|other| other != service) {
                return Err(hostname_taken(host, job));
            }
        }
        if requested.is_empty() {
            return Ok(());
        }
        for other in self.state.jobs().filter(|other| !other.stop && (&other.id, &other.namespace) != (&job.id, &job.namespace)) {
            let differs = |service: &str, own: &str| service != own || other.namespace != job.namespace;
            if let Some((host, _)) =
                ingress::claimed_hostnames(other).find(|(host, service)| requested.get(host).is_some_and(|own| differs(service, own)))
            {
                return Err(hostname_taken(host, other));
            }
        }
        Ok(())
    }
}
