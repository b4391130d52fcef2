//! Builders for jobs in the API's JSON format.

use serde_json::{Value, json};

/// A job that can be edited and resubmitted. By default it is a service with one group "g" and one task "t".
#[derive(Clone, Debug)]
pub(crate) struct Job(Value);

/// A service whose task runs a shell script in a container.
pub(crate) fn service(id: &str, script: &str) -> Job {
    Job(json!({
        "ID": id,
        "Name": id,
        "Type": "service",
        "Datacenters": ["*"],
        "TaskGroups": [{
            "Name": "g",
            "Count": 1,
            "EphemeralDisk": { "SizeMB": 10 },
            "RestartPolicy": { "Attempts": 0, "Mode": "fail", "Interval": seconds(60), "Delay": 1_000_000 },
            "ReschedulePolicy": { "Attempts": 0, "Unlimited": false },
            "Tasks": [{
                "Name": "t",
                "Driver": "exec",
                "Config": { "command": "/bin/sh", "args": ["-c", script] },
                "LogConfig": { "MaxFiles": 2, "MaxFileSizeMB": 1 },
                "KillTimeout": seconds(5),
                "Resources": { "CPU": 20, "MemoryMB": 32 },
            }],
        }],
    }))
    .set(|j| {
        let fast =
            json!({ "MaxParallel": 1, "MinHealthyTime": 100_000_000, "HealthyDeadline": seconds(60), "ProgressDeadline": seconds(90) });
        j["Update"] = fast;
    })
}

/// A service that serves its allocation ID on port `http`, in bridge mode.
pub(crate) fn web(id: &str) -> Job {
    let script = "mkdir -p /local/www && echo \"$NOMAD_ALLOC_ID\" >/local/www/index.html && exec busybox httpd -f -p \"$NOMAD_PORT_http\" -h /local/www";
    service(id, script).network("bridge").dynamic_port("http", 8080)
}

/// A batch job whose task runs a shell script in a container.
pub(crate) fn batch(id: &str, script: &str) -> Job {
    service(id, script).kind("batch")
}

/// Converts seconds to the API's nanoseconds.
pub(crate) fn seconds(n: u64) -> u64 {
    n * 1_000_000_000
}

impl Job {
    /// Edits the job's JSON.
    pub(crate) fn set(mut self, change: impl FnOnce(&mut Value)) -> Self {
        change(&mut self.0);
        self
    }
    /// Edits the first group.
    pub(crate) fn group(self, change: impl FnOnce(&mut Value)) -> Self {
        self.set(|j| change(&mut j["TaskGroups"][0]))
    }
    /// Edits the first task.
    pub(crate) fn task(self, change: impl FnOnce(&mut Value)) -> Self {
        self.group(|g| change(&mut g["Tasks"][0]))
    }

    pub(crate) fn kind(self, kind: &str) -> Self {
        self.set(|j| {
            j["Type"] = json!(kind);
            if kind != "service" {
                j.as_object_mut().unwrap().remove("Update");
            }
            if kind.starts_with("sys") {
                j["TaskGroups"][0].as_object_mut().unwrap().remove("ReschedulePolicy");
            }
        })
    }
    pub(crate) fn copies(self, count: usize) -> Self {
        self.group(|g| g["Count"] = json!(count))
    }
    pub(crate) fn script(self, script: &str) -> Self {
        self.task(|t| t["Config"]["args"] = json!(["-c", script]))
    }
    pub(crate) fn driver(self, driver: &str) -> Self {
        self.task(|t| t["Driver"] = json!(driver))
    }
    pub(crate) fn network(self, mode: &str) -> Self {
        self.group(|g| g["Networks"] = json!([{ "Mode": mode }]))
    }
    /// Adds a dynamic port. `to` is the port inside the allocation, or 0 to use the host port.
    pub(crate) fn dynamic_port(self, label: &str, to: u16) -> Self {
        self.port("DynamicPorts", json!({ "Label": label, "To": to }))
    }
    pub(crate) fn static_port(self, label: &str, value: u16, to: u16) -> Self {
        self.port("ReservedPorts", json!({ "Label": label, "Value": value, "To": to }))
    }
    /// Opens the first dynamic port to the world's outside, whose address is public.
    pub(crate) fn published(self) -> Self {
        self.group(|g| g["Networks"][0]["DynamicPorts"][0]["HostNetwork"] = json!("public"))
    }
    fn port(self, kind: &str, port: Value) -> Self {
        self.group(|g| {
            let ports = &mut g["Networks"][0][kind];
            match ports.as_array_mut() {
                Some(ports) => ports.push(port),
                None => *ports = json!([port]),
            }
        })
    }
    /// Registers port `http` as a service with these tags.
    pub(crate) fn with_service(self, name: &str, tags: &[&str]) -> Self {
        self.group(|g| g["Services"] = json!([{ "Name": name, "Provider": "nomad", "PortLabel": "http", "Tags": tags }]))
    }
    /// Sets the restart policy: up to `attempts` restarts, each after `delay_ms`, before the task fails.
    pub(crate) fn restarts(self, attempts: u64, delay_ms: u64) -> Self {
        self.group(|g| {
            g["RestartPolicy"] = json!({ "Attempts": attempts, "Delay": delay_ms * 1_000_000, "Interval": seconds(600), "Mode": "fail" });
        })
    }
    pub(crate) fn template(self, source: &str, destination: &str) -> Self {
        self.task(|t| {
            let template = json!({ "EmbeddedTmpl": source, "DestPath": destination, "ChangeMode": "noop" });
            match t["Templates"].as_array_mut() {
                Some(templates) => templates.push(template),
                None => t["Templates"] = json!([template]),
            }
        })
    }

    pub(crate) fn json(&self) -> &Value {
        &self.0
    }
    pub(crate) fn id(&self) -> &str {
        self.0["ID"].as_str().unwrap()
    }
    /// The total allocation count of all groups.
    pub(crate) fn count(&self) -> usize {
        let counts = self.0["TaskGroups"].as_array().unwrap().iter().map(|g| g["Count"].as_u64().unwrap_or(1));
        usize::try_from(counts.sum::<u64>()).unwrap()
    }
    /// The job's API path, followed by `suffix`.
    pub(crate) fn path(&self, suffix: &str) -> String {
        format!("/v1/job/{}{suffix}", self.id().replace('/', "%2F"))
    }
}
