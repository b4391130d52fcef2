//! The keys that need `job convert -full`. They can change a job's groups and variable paths, or what it needs from the cluster, and
//! scripts around `job convert` depend on those.

use crate::{
    Conversion, Input,
    node::{Fields, Node},
};

pub(crate) const ADVICE: &str = "add -full, or use floe deploy";
pub(crate) const PROJECT_KEYS: &[&str] = &[crate::extension::KEY, "networks"];
const SERVICE_KEYS: &[&str] = &[crate::extension::KEY, "labels", "logging", "volumes_from"];
const DEPLOY_KEYS: &[&str] = &["labels", "update_config"];

/// Takes and reports the keys without reading their values.
pub(crate) fn skip(input: &Input<'_>, fields: &mut Fields, keys: &[&str], out: &mut Conversion) {
    if !input.options.all_keys {
        keys.iter().filter_map(|key| fields.take(key)).for_each(|node| out.skip(&node.path, ADVICE));
    }
}

pub(crate) fn skip_in_service(input: &Input<'_>, fields: &mut Fields, deploy: &mut Fields, out: &mut Conversion) {
    skip(input, fields, SERVICE_KEYS, out);
    skip(input, deploy, DEPLOY_KEYS, out);
    let is_shared = |mode: Node| mode.str().is_ok_and(|mode| mode.contains(':'));
    if fields.clone().take("network_mode").is_some_and(is_shared) {
        skip(input, fields, &["network_mode"], out);
    }
}
