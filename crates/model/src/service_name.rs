//! Service names. An unnamed group service is called `JOB-GROUP`, or `JOB-GROUP-group` (the legacy name) up to cluster version 12. A lookup
//! of either name also finds the other.

const LEGACY_SUFFIX: &str = "-group";
/// From this cluster version on, a service whose interpolated name is invalid is not registered.
const CHECKED_NAMES_SINCE: u32 = 14;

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
