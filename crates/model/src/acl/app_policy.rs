//! The policies that `floe app token` writes. Their patterns for stages, such as `shop--*`, apply only to the app's real stages.

use super::{Policy, Rules};
use crate::app::STAGE_SEPARATOR;

const PREFIX: &str = "floe-app-";

/// The name of the policy for an app. With `previews`, of the one for only those of its stages whose names start so.
pub fn name(app: &str, previews: Option<&str>) -> String {
    format!("{PREFIX}{app}{}", previews.map(|prefix| format!("{STAGE_SEPARATOR}{prefix}")).unwrap_or_default())
}

/// The app that the policy of this name is for.
pub fn app_of(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX)?.split(STAGE_SEPARATOR).next()
}

/// The policy's rules for a namespace that has the name of a stage, but is none. A rule that names it in full is meant for it.
pub fn outside_stages(policy: &Policy) -> Rules {
    let mut rules = policy.rules.clone();
    if let Some(app) = app_of(&policy.name) {
        let prefix = format!("{app}{STAGE_SEPARATOR}");
        let is_for_stages = |pattern: &str| pattern.starts_with(&prefix) && pattern.contains('*');
        rules.namespaces.retain(|pattern, _| !is_for_stages(pattern));
        rules.host_volumes.retain(|pattern, _| !is_for_stages(pattern));
    }
    rules
}
