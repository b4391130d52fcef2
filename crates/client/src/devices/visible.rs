//! The GPUs that `NVIDIA_VISIBLE_DEVICES` selects for a task with `runtime = "nvidia"`.

use super::{groups, spec_dirs};
use floe_model::resources::AllocatedDeviceResource;
use floe_runtime::TaskSpec;
use std::path::PathBuf;

/// The selected CDI devices. As with NVIDIA's runtime, a task without the variable gets none.
pub(crate) fn visible_gpus(spec: &TaskSpec, cdi_dirs: &[PathBuf]) -> Vec<AllocatedDeviceResource> {
    let device_ids = match spec.env.get("NVIDIA_VISIBLE_DEVICES").map_or("", String::as_str) {
        "" | "void" | "none" => return Vec::new(),
        "all" => {
            let registry = spec_dirs::load(cdi_dirs);
            let names: Vec<String> =
                registry.devices().filter(|d| groups::matches(d, "nvidia", "gpu", &d.name)).map(|d| d.name.clone()).collect();
            if names.is_empty() || names.iter().any(|name| name == "all") { vec!["all".to_owned()] } else { names }
        }
        list => list.split(',').map(|id| id.trim().trim_start_matches("nvidia.com/gpu=").to_owned()).collect(),
    };
    vec![AllocatedDeviceResource { vendor: "nvidia".to_owned(), device_type: "gpu".to_owned(), name: String::new(), device_ids }]
}
