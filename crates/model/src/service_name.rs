//! Service names. An unnamed group service is called `JOB-GROUP`, or `JOB-GROUP-group` (the legacy name) up to cluster version 12. A lookup
//! of either name also finds the other.

use crate::{Job, behaviour::Behaviour};

const LEGACY_SUFFIX: &str = "-group";
const NOMAD_NAMES_SINCE: u32 = Behaviour::ServiceNames.since();
/// From this cluster version on, a service whose interpolated name is invalid is not registered.
const CHECKED_NAMES_SINCE: u32 = Behaviour::CheckedServiceNames.since();

/// Whether a name is valid after interpolation.
///
/// This is looser than the DNS label required in a job file, so that a service can be named after a job such as `my_app`. Unknown
/// variables, which interpolation leaves in place, are accepted.
pub fn is_valid_interpolated(name: &str) -> bool {
    let is_plain = |text: &str| text.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
    let mut parts = name.split("${");
    let is_wellformed =
        parts.next().is_some_and(is_plain) && parts.all(|part| part.split_once('}').is_some_and(|(_, rest)| is_plain(rest)));
    is_wellformed && !name.is_empty() && !name.contains(char::is_control)
}

/// Whether servers register a service under this interpolated name.
pub fn may_register(name: &str, cluster_version: u32) -> bool {
    cluster_version < CHECKED_NAMES_SINCE || is_valid_interpolated(name)
}

/// The other names under which instances of `name` may be registered.
pub fn aliases(name: &str) -> impl Iterator<Item = String> {
    [Some(format!("{name}{LEGACY_SUFFIX}")), name.strip_suffix(LEGACY_SUFFIX).map(str::to_owned)].into_iter().flatten()
}

/// Whether `name` is either default name of the group's services.
pub fn is_default(name: &str, job: &str, group: &str) -> bool {
    matches!(name.strip_prefix(&format!("{job}-{group}")), Some("" | LEGACY_SUFFIX))
}

/// Whether a group service of the job has no name.
pub fn relies_on_default(job: &Job) -> bool {
    job.task_groups.iter().flat_map(|group| &group.services).any(|service| service.name.is_empty())
}

/// Gives unnamed services the legacy name in two cases: if the stored job uses it, so that resubmitting an unchanged file changes nothing,
/// and while the cluster still has older servers.
pub fn keep_legacy(job: &mut Job, stored: Option<&Job>, cluster_version: u32) {
    for group in &mut job.task_groups {
        let has_legacy_name = stored.is_some_and(|stored| {
            let legacy = format!("{}-{}{LEGACY_SUFFIX}", stored.name, group.name);
            stored.group(&group.name).is_some_and(|group| group.services.iter().any(|service| service.name == legacy))
        });
        if has_legacy_name || (1..NOMAD_NAMES_SINCE).contains(&cluster_version) {
            group.services.iter_mut().filter(|service| service.name.is_empty()).for_each(|service| "${BASE}".clone_into(&mut service.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_interpolated_names_are_refused_from_version_14() {
        for name in ["web-1", "my_app", "web-${meta.unknown}-a"] {
            assert!(may_register(name, 14), "{name}");
        }
        for name in ["", "db.alpha", "a\nb", "a b", "${a\n}", "${a}.b", "${a"] {
            assert!(may_register(name, 13) && !may_register(name, 14), "{name:?}");
        }
    }
}
