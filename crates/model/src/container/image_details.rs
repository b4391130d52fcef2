//! The defaults of an image that Docker applies by itself, and that a job has to state.

use crate::{Nanos, Value};

wire! {
    /// What an image declares.
    pub struct ImageDetails {
        /// The reference, with its digest if it is in a registry or was pushed.
        "Image" image: String,
        "Volumes" volumes: Vec<String>,
        /// The exposed TCP ports, lowest first.
        "Ports" ports: Vec<u16>,
        /// The `HEALTHCHECK`, starting with `CMD`, `CMD-SHELL` or `NONE`. Its unset numbers are zero.
        "Test" test: Vec<String>,
        "Interval" interval: Nanos,
        "Timeout" timeout: Nanos,
        "StartPeriod" start_period: Nanos,
        "Retries" retries: i64,
    }
}

impl ImageDetails {
    /// Reads the configuration of `image`.
    ///
    /// # Errors
    /// If it is not JSON.
    pub fn parse(image: String, config: &[u8]) -> Result<Self, String> {
        let config: Value = serde_json::from_slice(config).map_err(|error| format!("read the configuration of {image}: {error}"))?;
        let at = |path: &str| config.pointer(&format!("/config/{path}"));
        let keys = |path: &str| at(path).and_then(Value::as_object).into_iter().flat_map(|map| map.keys());
        let number = |key: &str| at(&format!("Healthcheck/{key}")).and_then(Value::as_i64).unwrap_or(0);
        let mut ports: Vec<u16> = keys("ExposedPorts").filter_map(|port| port.trim_end_matches("/tcp").parse().ok()).collect();
        ports.sort_unstable();
        let test = at("Healthcheck/Test").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        Ok(Self {
            image,
            volumes: keys("Volumes").cloned().collect(),
            ports,
            test: test.map(str::to_owned).collect(),
            interval: Nanos(number("Interval")),
            timeout: Nanos(number("Timeout")),
            start_period: Nanos(number("StartPeriod")),
            retries: number("Retries"),
        })
    }
}
