//! Validation of a [`TaskSpec`].

use std::path::{Component, Path};

use super::{
    Driver, ID_RANGE_SIZE, MAX_HOSTNAME_BYTES, MAX_ID_BYTES, MAX_IMAGE_LAYERS, MAX_LOG_FILES, MAX_OOM_SCORE_ADJ, MAX_STORE_PATHS,
    SHIMS_CGROUP, SpecError, TaskSpec,
};

impl TaskSpec {
    /// Rejects settings that cannot be honoured.
    ///
    /// # Errors
    /// For the first field that is out of bounds, or that the driver does not support.
    pub fn validate(&self) -> Result<(), SpecError> {
        self.validate_names()?;
        self.validate_paths()?;
        self.validate_limits()?;
        match self.driver {
            Driver::Exec if !self.no_new_privs => Err(self.invalid("no_new_privs", "cannot be false in an exec task")),
            Driver::Image if !self.no_new_privs && !self.is_privileged() && !self.has_user_namespace() => {
                Err(self.invalid("no_new_privs", "cannot be false with the host's user IDs: a setuid program would be the host's root"))
            }
            Driver::Exec => Ok(()),
            Driver::RawExec => self.validate_raw_exec(),
            Driver::Image => Ok(()),
            Driver::External => self.validate_external(),
        }?;
        if self.external.is_some() != (self.driver == Driver::External) {
            return Err(self.invalid("external", "is only for the external driver"));
        }
        self.validate_image()
    }

    fn validate_image(&self) -> Result<(), SpecError> {
        let image = match (&self.image, self.driver) {
            (Some(image), Driver::Image) => image,
            (None, Driver::Exec | Driver::RawExec | Driver::External) => return Ok(()),
            _ => return Err(self.invalid("image", "is required for the image driver and not allowed for others")),
        };
        if !self.store_paths.is_empty() {
            return Err(self.invalid("store_paths", "are for the exec driver: an image brings its programs itself"));
        }
        if image.layers.len() > MAX_IMAGE_LAYERS {
            return Err(self.invalid("image.layers", format!("are {}, and at most {MAX_IMAGE_LAYERS} are allowed", image.layers.len())));
        }
        if let Some(path) = image.layers.iter().chain([&image.scratch]).find(|path| !is_normalized_absolute(path)) {
            return Err(self.invalid("image", format!("{} must be an absolute path without '..'", path.display())));
        }
        if image.shm_bytes == 0 || image.tmpfs.iter().any(|t| t.bytes == Some(0) || t.mode > 0o1777) {
            return Err(self.invalid("image", "must have shm_bytes and tmpfs of at least one byte, and modes up to 1777"));
        }
        for tmpfs in &image.tmpfs {
            self.validate_destination("tmpfs", &tmpfs.destination)?;
            let mut mounted = self.binds.iter().map(|b| &b.destination).chain(self.volumes.iter().map(|v| &v.destination));
            if let Some(hidden) = mounted.find(|at| at.starts_with(&tmpfs.destination)) {
                return Err(self.invalid("tmpfs", format!("would hide what is mounted at {}: mount that elsewhere", hidden.display())));
            }
        }
        let affects_host = |name: &&String| !name.starts_with("net.") && self.host_namespaces.ipc;
        if let Some(name) = image.sysctls.keys().find(affects_host) {
            return Err(
                self.invalid("sysctl", format!("{name:?} would change the host's setting: the task is in the node's IPC namespace"))
            );
        }
        match image.sysctls.iter().find(|(name, value)| !is_namespaced_sysctl(name) || has_nul(value)) {
            Some((name, _)) => Err(self.invalid(
                "sysctl",
                format!("{name:?} must be one of a task's own namespaces: net.*, kernel.shm*, kernel.msg*, kernel.sem or fs.mqueue.*"),
            )),
            None => match image.sysctls.keys().find(|name| name.starts_with("net.") && self.netns.is_none()) {
                Some(name) => Err(self.invalid(
                    "sysctl",
                    format!("{name:?} would change the node's own network: give the group a network of mode \"bridge\""),
                )),
                None => Ok(()),
            },
        }
    }

    fn invalid(&self, field: &'static str, problem: impl Into<String>) -> SpecError {
        SpecError::Invalid { id: self.id.chars().take(MAX_ID_BYTES).collect(), field, problem: problem.into() }
    }

    fn validate_names(&self) -> Result<(), SpecError> {
        if !is_valid_name(&self.id) || self.id == SHIMS_CGROUP {
            return Err(
                self.invalid("id", format!("must be 1 to {MAX_ID_BYTES} of letters, digits, '.', '_' and '-', not {SHIMS_CGROUP:?}"))
            );
        }
        if !is_valid_name(&self.cgroup_parent) {
            return Err(self.invalid("cgroup_parent", "must be one path component such as \"floe.slice\""));
        }
        if !is_valid_name(&self.logs.stem) {
            return Err(self.invalid("logs.stem", "must be the task's name"));
        }
        if let Some(hostname) = &self.hostname
            && (!is_valid_name(hostname) || hostname.len() > MAX_HOSTNAME_BYTES)
        {
            return Err(self.invalid("hostname", format!("must be 1 to {MAX_HOSTNAME_BYTES} of letters, digits, '.' and '-'")));
        }
        if self.hostname.is_some() && self.host_namespaces.uts {
            return Err(self.invalid("hostname", "cannot be set for a task that shares the host's"));
        }
        if (self.command.is_empty() && self.driver != Driver::External)
            || has_nul(&self.command)
            || self.args.iter().any(|arg| has_nul(arg))
        {
            return Err(self.invalid("command", "must not be empty, and neither it nor its arguments may contain a NUL byte"));
        }
        match self.env.iter().find(|(key, value)| key.is_empty() || key.contains('=') || has_nul(key) || has_nul(value)) {
            Some((key, _)) => {
                Err(self.invalid("env", format!("has the key {key:?}: a key must not be empty or hold '=', and no NUL byte is allowed")))
            }
            None => Ok(()),
        }
    }

    fn validate_paths(&self) -> Result<(), SpecError> {
        let dirs = &self.dirs;
        let host_paths = [
            ("dirs.alloc", &dirs.alloc),
            ("dirs.local", &dirs.local),
            ("dirs.secrets", &dirs.secrets),
            ("dirs.tmp", &dirs.tmp),
            ("logs.dir", &self.logs.dir),
        ];
        for (field, path) in host_paths {
            if !is_normalized_absolute(path) {
                return Err(self.invalid(field, format!("{} must be an absolute path without '..'", path.display())));
            }
        }
        if let Some(dir) = self.work_dir.as_ref().filter(|dir| !is_normalized_absolute(dir)) {
            return Err(self.invalid("work_dir", format!("{} must be an absolute path without '..'", dir.display())));
        }
        for bind in &self.binds {
            // Allow a `/sys` path to be bound at the same path, because monitoring agents mount parts of the host's sysfs that way.
            if !(bind.source == bind.destination && bind.source.starts_with("/sys") && is_normalized_absolute(&bind.source)) {
                self.validate_destination("binds", &bind.destination)?;
            }
            if !bind.source.is_absolute() && bind.below.is_none() {
                return Err(self.invalid("binds", format!("source {} must be absolute", bind.source.display())));
            }
        }
        for volume in &self.volumes {
            self.validate_destination("volumes", &volume.destination)?;
            if !is_normalized_absolute(&volume.source) {
                return Err(self.invalid("volumes", format!("source {} must be an absolute path without '..'", volume.source.display())));
            }
        }
        if let Some(problem) = self.devices.problem(is_normalized_absolute) {
            return Err(self.invalid("devices", problem));
        }
        for entry in &self.host_view {
            self.validate_destination("host_view", &entry.container)?;
        }
        if self.store_paths.len() > MAX_STORE_PATHS {
            return Err(self.invalid("store_paths", format!("are {}, and at most {MAX_STORE_PATHS} are allowed", self.store_paths.len())));
        }
        for path in &self.store_paths {
            self.validate_destination("store_paths", path)?;
        }
        Ok(())
    }

    fn validate_destination(&self, field: &'static str, path: &Path) -> Result<(), SpecError> {
        let reserved = ["/proc", "/sys", "/dev"].iter().any(|prefix| path.starts_with(prefix)) && path != Path::new(super::SHM_DIR);
        if !is_normalized_absolute(path) || path == Path::new("/") || reserved {
            let rule = "must be absolute, without '..', and neither / nor in /proc, /sys or /dev (except /dev/shm itself)";
            return Err(self.invalid(field, format!("destination {} {rule}", path.display())));
        }
        Ok(())
    }

    fn validate_limits(&self) -> Result<(), SpecError> {
        if self.logs.max_files == 0 || self.logs.max_files > MAX_LOG_FILES || self.logs.max_file_bytes == 0 {
            return Err(self.invalid("logs", format!("must keep 1 to {MAX_LOG_FILES} files of at least one byte")));
        }
        let resources = &self.resources;
        if resources.cpu_shares == 0 || resources.memory_bytes == 0 || resources.pids == 0 {
            return Err(self.invalid("resources", "must have cpu_shares, memory_bytes and pids of at least 1"));
        }
        if resources.memory_max_bytes.is_some_and(|max| max < resources.memory_bytes) {
            return Err(self.invalid("resources.memory_max_bytes", "must not be below memory_bytes"));
        }
        if resources.memory_max_bytes.unwrap_or(resources.memory_bytes) > i64::MAX as u64 {
            return Err(self.invalid("resources.memory_bytes", "is larger than any machine"));
        }
        if resources.cpu_quota.is_some_and(|quota| !(1_000..=1_000_000).contains(&quota.period_us) || quota.quota_us < 1_000) {
            return Err(
                self.invalid("resources.cpu_quota", "must have a period of 1,000 to 1,000,000 and a quota of at least 1,000 microseconds")
            );
        }
        if let Some(limit) = self.ulimits.iter().find(|limit| limit.soft > limit.hard || !is_valid_name(&limit.name)) {
            return Err(self.invalid("ulimit", format!("{:?} must have a soft limit that is not above the hard one", limit.name)));
        }
        if resources.oom_score_adj > MAX_OOM_SCORE_ADJ {
            return Err(self.invalid("oom_score_adj", format!("must be 0 to {MAX_OOM_SCORE_ADJ}")));
        }
        // The host's own IDs must not be mapped into any container.
        if self.id_range_start < ID_RANGE_SIZE || self.id_range_start.checked_add(ID_RANGE_SIZE).is_none() {
            return Err(self.invalid("id_range_start", format!("must be at least {ID_RANGE_SIZE} and leave room for {ID_RANGE_SIZE} ids")));
        }
        Ok(())
    }

    /// Rejects fields that are not passed to external drivers.
    fn validate_external(&self) -> Result<(), SpecError> {
        let unsupported = [
            ("command", !self.command.is_empty()),
            ("binds", !self.binds.is_empty()),
            ("devices", !self.devices.is_empty()),
            ("store_paths", !self.store_paths.is_empty()),
            ("capabilities", !self.capabilities.is_empty()),
            ("ulimits", !self.ulimits.is_empty()),
            ("host_namespaces", !self.host_namespaces.is_none()),
        ];
        let given = unsupported.into_iter().find(|(_, set)| *set);
        given.map_or(Ok(()), |(field, _)| Err(self.invalid(field, "is not passed to external drivers: set it in config")))
    }

    fn validate_raw_exec(&self) -> Result<(), SpecError> {
        let unsupported = [
            ("hostname", self.hostname.is_some()),
            ("binds", !self.binds.is_empty()),
            ("volumes", !self.volumes.is_empty()),
            ("devices", !self.devices.is_empty()),
            ("resolv_conf", self.resolv_conf.is_some()),
            ("hosts", self.hosts.is_some()),
            ("store_paths", !self.store_paths.is_empty()),
            ("capabilities", !self.capabilities.is_empty()),
            ("ulimits", !self.ulimits.is_empty()),
            ("host_namespaces", !self.host_namespaces.is_none()),
            ("resources.cpu_quota", self.resources.cpu_quota.is_some()),
            ("options", !self.options.is_default()),
        ];
        match unsupported.into_iter().find(|(_, set)| *set) {
            Some((field, _)) => Err(SpecError::NotForRawExec { id: self.id.clone(), field }),
            None => Ok(()),
        }
    }
}

/// Whether a sysctl name is well-formed and belongs to the network or IPC namespace.
fn is_namespaced_sysctl(name: &str) -> bool {
    let is_well_formed =
        name.split('.').all(|part| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b)));
    let is_namespaced =
        ["net.", "kernel.shm", "kernel.msg", "fs.mqueue."].iter().any(|prefix| name.starts_with(prefix)) || name == "kernel.sem";
    is_well_formed && is_namespaced && name.len() <= MAX_ID_BYTES
}

fn is_valid_name(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= MAX_ID_BYTES
        && text != "."
        && text != ".."
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
}

fn is_normalized_absolute(path: &Path) -> bool {
    path.is_absolute()
        && path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)))
        && !has_nul(&path.to_string_lossy())
}

fn has_nul(text: &str) -> bool {
    text.contains('\0')
}
