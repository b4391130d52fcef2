//! Queries NVIDIA's management library (NVML) for the model, attributes, health and statistics of the GPUs in the CDI files. The library
//! ships with the driver and is loaded at run time. Without it, only the information in the files is available.

use floe_api::node::{DeviceGroupStats, DeviceStats, StatObject, StatValue};
use floe_cdi::Device;
use floe_model::{Timestamp, node::Attribute, resources::AllocatedDeviceResource};
use nvml_wrapper::{
    Nvml,
    enum_wrappers::device::{Clock, TemperatureSensor},
    error::NvmlError,
};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, ffi::OsStr, sync::Arc, time::Duration};

/// Library locations: the system search path, then the NixOS driver directory.
const LIBRARIES: [&str; 2] = ["libnvidia-ml.so.1", "/run/opengl-driver/lib/libnvidia-ml.so.1"];
/// The vendor and class of NVIDIA GPUs, in CDI files and in node fingerprints.
const CDI_KIND: (&str, &str) = ("nvidia.com", "gpu");
const NODE_KIND: (&str, &str) = ("nvidia", "gpu");
const MIB: u64 = 1 << 20;
/// How long to wait for the library lock. After that the driver is considered hung, as can happen when a GPU fails.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Handle to the lazily loaded library. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Nvidia(Arc<Mutex<Option<Nvml>>>);

/// What the driver reports about a GPU.
#[derive(Debug, Default)]
pub(super) struct GpuInfo {
    pub(super) model: String,
    pub(super) attributes: BTreeMap<String, Attribute>,
    /// For example `0000:3b:00.0`.
    pub(super) pci_bus_id: String,
}

impl Nvidia {
    /// Queries the driver for a device. Returns `None` if it is not an NVIDIA GPU or the library is missing. Blocks on the driver.
    ///
    /// # Errors
    /// A description of the driver's failure.
    pub(super) fn gpu_info(&self, device: &Device) -> Option<Result<GpuInfo, String>> {
        if (device.kind.vendor.as_str(), device.kind.class.as_str()) != CDI_KIND {
            return None;
        }
        self.query(&device.name, |nvml, gpu| {
            let int =
                |value: u64, unit: &str| Attribute { int_val: i64::try_from(value).ok(), unit: unit.to_owned(), ..Attribute::default() };
            let text = |value: String| Attribute { string_val: Some(value), ..Attribute::default() };
            let flag = |value: bool| Attribute { bool_val: Some(value), ..Attribute::default() };
            // Not every GPU supports every query.
            let readings = [
                ("memory", gpu.memory_info().map(|m| int(m.total / MIB, "MiB"))),
                ("bar1", gpu.bar1_memory_info().map(|m| int(m.total / MIB, "MiB"))),
                ("power", gpu.enforced_power_limit().map(|milliwatts| int(u64::from(milliwatts / 1000), "W"))),
                ("cores_clock", gpu.max_clock_info(Clock::Graphics).map(|mhz| int(mhz.into(), "MHz"))),
                ("memory_clock", gpu.max_clock_info(Clock::Memory).map(|mhz| int(mhz.into(), "MHz"))),
                ("persistence_mode", gpu.is_in_persistent_mode().map(flag)),
                ("driver_version", nvml.sys_driver_version().map(text)),
            ];
            let attributes = readings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.ok()?))).collect();
            let pci_bus_id = gpu.pci_info().map(|pci| short_address(&pci.bus_id)).unwrap_or_default();
            Ok(GpuInfo { model: gpu.name()?, attributes, pci_bus_id })
        })
    }

    /// Current statistics for the NVIDIA GPUs among these devices. Blocks on the driver.
    pub(crate) fn usage(&self, devices: &[AllocatedDeviceResource], now: Timestamp) -> Vec<DeviceGroupStats> {
        let gpus = devices.iter().filter(|d| (d.vendor.as_str(), d.device_type.as_str()) == NODE_KIND);
        let group = |group: &AllocatedDeviceResource| {
            let stats = group.device_ids.iter().filter_map(|id| Some((id.clone(), self.device_stats(id, now)?)));
            let stats = DeviceGroupStats {
                vendor: group.vendor.clone(),
                device_type: group.device_type.clone(),
                name: group.name.clone(),
                instance_stats: stats.collect(),
            };
            Some(stats).filter(|stats| !stats.instance_stats.is_empty())
        };
        gpus.filter_map(group).collect()
    }

    fn device_stats(&self, id: &str, now: Timestamp) -> Option<DeviceStats> {
        let result = self.query(id, |_, gpu| {
            let stat = |value: u64, total: Option<u64>, unit: &str, description: &str| StatValue {
                int_numerator_val: i64::try_from(value).ok(),
                int_denominator_val: total.and_then(|total| i64::try_from(total).ok()),
                unit: unit.to_owned(),
                description: description.to_owned(),
                ..StatValue::default()
            };
            let percent = |value: u32, description: &str| stat(value.into(), None, "%", description);
            let memory = gpu.memory_info()?;
            let memory = stat(memory.used / MIB, Some(memory.total / MIB), "MiB", "memory used / total memory");
            let utilization = || gpu.utilization_rates();
            let watts = |milliwatts: u32| u64::from(milliwatts / 1000);
            let power =
                gpu.power_usage().map(|now| stat(watts(now), gpu.enforced_power_limit().ok().map(watts), "W", "power draw / power limit"));
            let readings = [
                ("Memory", Ok(memory.clone())),
                ("GPU utilization", utilization().map(|b| percent(b.gpu, "share of time the GPU was busy"))),
                ("Memory utilization", utilization().map(|b| percent(b.memory, "share of time GPU memory was being read or written"))),
                ("Temperature", gpu.temperature(TemperatureSensor::Gpu).map(|degrees| stat(degrees.into(), None, "C", "temperature"))),
                ("Power", power),
                ("Encoder utilization", gpu.encoder_utilization().map(|u| percent(u.utilization, "use of the video encoder"))),
                ("Decoder utilization", gpu.decoder_utilization().map(|u| percent(u.utilization, "use of the video decoder"))),
            ];
            let attributes = readings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.ok()?))).collect();
            let stats = StatObject { nested: BTreeMap::new(), attributes };
            Ok(DeviceStats { summary: memory, stats, timestamp: now.to_string() })
        });
        result?.ok()
    }

    /// Locks the library. Returns `None` if an earlier query is still stuck in the driver.
    fn library(&self) -> Option<MutexGuard<'_, Option<Nvml>>> {
        self.0.try_lock_for(LOCK_TIMEOUT)
    }

    /// Runs a query for one GPU. Returns `None` if the library is missing or the name does not identify one GPU, such as `all`.
    fn query<T>(
        &self,
        id: &str,
        operation: impl FnOnce(&Nvml, &nvml_wrapper::Device<'_>) -> Result<T, NvmlError>,
    ) -> Option<Result<T, String>> {
        let index = parse_indexes(id);
        if index.is_none() && !["GPU-", "MIG-"].iter().any(|kind| id.starts_with(kind)) {
            return None;
        }
        let Some(mut library) = self.library() else { return Some(Err("its driver does not respond".to_owned())) };
        if library.is_none() {
            *library = LIBRARIES.iter().find_map(|path| Nvml::builder().lib_path(OsStr::new(path)).init().ok());
        }
        let nvml = library.as_ref()?;
        let gpu = match index {
            Some((gpu, None)) => nvml.device_by_index(gpu),
            Some((gpu, Some(mig))) => nvml.device_by_index(gpu).and_then(|gpu| gpu.mig_device_by_index(mig)),
            None => nvml.device_by_uuid(id),
        };
        let result = gpu.and_then(|gpu| operation(nvml, &gpu));
        // A driver that is replaced while the agent runs comes with a different library, which must be loaded again.
        let is_stale = matches!(result, Err(NvmlError::Uninitialized | NvmlError::DriverNotLoaded | NvmlError::LibRmVersionMismatch));
        let result = result.map_err(|error| format!("its driver reports: {error}"));
        if is_stale {
            *library = None;
        }
        Some(result)
    }
}

/// Parses the GPU index and MIG index from a device name in nvidia-ctk's `index` (`0`, `0:1`) or `type-index` (`gpu0`, `mig0:1`) format.
fn parse_indexes(name: &str) -> Option<(u32, Option<u32>)> {
    match name.split_once(':') {
        Some((gpu, mig)) => Some((gpu.strip_prefix("mig").unwrap_or(gpu).parse().ok()?, Some(mig.parse().ok()?))),
        None => Some((name.strip_prefix("gpu").unwrap_or(name).parse().ok()?, None)),
    }
}

/// Converts NVML's eight-digit PCI domain to the kernel's four digits.
fn short_address(long: &str) -> String {
    long.strip_prefix("0000").filter(|short| short.len() == "0000:3b:00.0".len()).unwrap_or(long).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_index_name_formats_are_parsed() {
        assert_eq!(["2", "gpu2"].map(parse_indexes), [Some((2, None)); 2]);
        assert_eq!(["0:1", "mig0:1"].map(parse_indexes), [Some((0, Some(1))); 2]);
        assert_eq!(["all", "gpu", "0:", "GPU-11"].map(parse_indexes), [None; 4]);
    }

    #[test]
    fn pci_addresses_use_the_kernel_format() {
        assert_eq!(short_address("00000000:3B:00.0"), "0000:3b:00.0");
        assert_eq!(short_address("00010000:3B:00.0"), "00010000:3b:00.0");
    }

    #[test]
    fn no_stats_without_the_library() {
        let allocated = AllocatedDeviceResource {
            vendor: "nvidia".to_owned(),
            device_type: "gpu".to_owned(),
            name: "x".to_owned(),
            device_ids: vec!["0".to_owned()],
        };
        assert_eq!(Nvidia::default().usage(&[allocated], Timestamp(1)), []);
    }
}
