//! A task's environment variables, and `${...}` interpolation in its configuration.
//!
//! Later entries win: the cluster's own variables, then `meta`, then the job's `env`, then templates with `env = true`.

use floe_model::stage::{STAGE_VARIABLE, URL_VARIABLE};
use floe_model::{
    Allocation, Job, Node, StringMap, Task, TaskGroup, canonical, container_network::is_isolated, node::format_core_list,
    resources::AllocatedTaskResources,
};

/// The maximum length of an interpolated string, so that nested references cannot blow up.
pub const MAX_INTERPOLATED_BYTES: usize = 256 * 1024;

/// The task's directories as it sees them. Inside a container these are `/alloc`, `/local` and `/secrets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// The directory shared by the allocation's tasks.
    pub alloc: String,
    /// The task's local directory.
    pub local: String,
    /// The task's secrets directory.
    pub secrets: String,
}

/// The task API's socket, in the secrets directory.
pub const API_SOCKET: &str = "api.sock";

/// The inputs of a task's environment.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The node that the task runs on.
    pub node: &'a Node,
    /// The allocation, with its job.
    pub alloc: &'a Allocation,
    /// The job of the allocation.
    pub job: &'a Job,
    /// The group.
    pub group: &'a TaskGroup,
    /// The task.
    pub task: &'a Task,
    /// The region of the cluster.
    pub region: &'a str,
    /// The driver's default `PATH`.
    pub path: &'a str,
}

/// A task's environment variables and interpolation values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskEnv {
    vars: StringMap,
    node: std::sync::Arc<StringMap>,
    secrets: StringMap,
}

/// Tokens and secrets that the client obtained for a task before its start. It does not implement `Debug`, so that it cannot be logged.
#[derive(Clone, Default)]
pub struct Injected {
    /// Variables with tokens. The task's `env` may use and override them.
    pub vars: StringMap,
    /// The values of `${secret.NAME.KEY}`, by that name.
    pub secrets: StringMap,
}

/// Characters outside of `[A-Za-z0-9_]` become `_`.
fn sanitize(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' }).collect()
}

/// The name under which Nomad exports a variable. Nomad sanitizes only names with these prefixes, and keeps their dots.
fn nomad_name(name: &str) -> String {
    const SANITIZED_PREFIXES: [&str; 5] = ["NOMAD_ADDR_", "NOMAD_IP_", "NOMAD_PORT_", "NOMAD_HOST_PORT_", "NOMAD_META_"];
    if !SANITIZED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return name.replace(['=', '\0'], "_");
    }
    name.bytes().map(|b| if b.is_ascii_alphanumeric() || b == b'.' { char::from(b) } else { '_' }).collect()
}

impl TaskEnv {
    /// The environment of a task.
    pub fn new(source: Source<'_>, paths: &Paths) -> Self {
        Self::with_injected(source, paths, Injected::default())
    }

    /// The environment of a task that has tokens or `secret` blocks.
    pub fn with_injected(source: Source<'_>, paths: &Paths, Injected { vars, secrets }: Injected) -> Self {
        let mut env = TaskEnv { vars, node: node_values(source.node, source.region).into(), secrets };
        env.set_identity(source);
        env.set_dirs(paths);
        env.set_limits(source);
        env.set_ports(source);
        env.set_upstreams(source.group);
        for key in source.job.parameterized_job.iter().flat_map(|config| &config.meta_optional) {
            env.set_labelled("META", &key.to_uppercase(), "");
            env.set_labelled("META", key, "");
        }
        for (key, value) in canonical::combined_meta(source.job, source.group, source.task) {
            let value = env.substitute(&value);
            env.set_labelled("META", &key.to_uppercase(), &value);
            env.set_labelled("META", &env.substitute(&key), &value);
        }
        env.set("PATH", source.path);
        // The app's own variables refer to these, whatever their names.
        let (given, own): (Vec<_>, Vec<_>) =
            source.task.env.iter().partition(|(key, _)| [STAGE_VARIABLE, URL_VARIABLE].contains(&key.as_str()));
        for (key, value) in given.into_iter().chain(own) {
            let value = env.substitute(value);
            env.vars.insert(key.clone(), value);
        }
        env
    }

    /// The values for a template's `env` function: the variables, and the node's `node.*`, `attr.*` and `meta.*`.
    pub fn with_node(&self) -> StringMap {
        StringMap::clone(&self.node).into_iter().chain(self.vars.clone()).collect()
    }

    /// Sets a variable unless its value is empty, as the task name and directories are in a group's environment.
    fn set(&mut self, key: &str, value: impl Into<String>) {
        self.vars.extend(Some(value.into()).filter(|value| !value.is_empty()).map(|value| (key.to_owned(), value)));
    }

    /// Sets `NOMAD_<kind>_<label>` under Nomad's name for it, and under one that a shell can read.
    fn set_labelled(&mut self, kind: &str, label: &str, value: &str) {
        let name = format!("NOMAD_{kind}_{label}");
        self.vars.extend([nomad_name(&name), sanitize(&name)].map(|name| (name, value.to_owned())));
    }

    fn set_identity(&mut self, s: Source<'_>) {
        self.set("NOMAD_ALLOC_ID", s.alloc.id.as_str());
        self.set("NOMAD_SHORT_ALLOC_ID", s.alloc.id.short());
        self.set("NOMAD_ALLOC_NAME", s.alloc.name.as_str());
        self.set("NOMAD_ALLOC_INDEX", s.alloc.index().unwrap_or(0).to_string());
        self.set("NOMAD_TASK_NAME", s.task.name.as_str());
        self.set("NOMAD_GROUP_NAME", s.group.name.as_str());
        self.set("NOMAD_JOB_ID", s.job.id.as_str());
        self.set("NOMAD_JOB_NAME", s.job.name.as_str());
        if !s.job.parent_id.is_empty() {
            self.set("NOMAD_JOB_PARENT_ID", s.job.parent_id.as_str());
        }
        self.set("NOMAD_DC", s.node.datacenter.as_str());
        self.set("NOMAD_REGION", s.region);
        self.set("NOMAD_NAMESPACE", s.alloc.namespace.as_str());
    }

    fn set_dirs(&mut self, paths: &Paths) {
        self.set("NOMAD_ALLOC_DIR", paths.alloc.as_str());
        self.set("NOMAD_TASK_DIR", paths.local.as_str());
        self.set("NOMAD_SECRETS_DIR", paths.secrets.as_str());
        if !paths.secrets.is_empty() {
            self.set("NOMAD_UNIX_ADDR", format!("unix://{}/{API_SOCKET}", paths.secrets));
        }
    }

    fn set_limits(&mut self, s: Source<'_>) {
        let none = AllocatedTaskResources::default();
        let allocated = s.alloc.allocated_resources.tasks.get(&s.task.name).unwrap_or(&none);
        for (name, limit) in [
            ("NOMAD_CPU_LIMIT", allocated.cpu.cpu_shares),
            ("NOMAD_MEMORY_LIMIT", allocated.memory.memory_mb),
            ("NOMAD_MEMORY_MAX_LIMIT", allocated.memory.memory_max_mb),
        ] {
            if limit != 0 {
                self.set(name, limit.to_string());
            }
        }
        self.set("NOMAD_CPU_CORES", format_core_list(&allocated.cpu.reserved_cores));
        if !s.node.cgroup_parent.is_empty() {
            self.set("NOMAD_PARENT_CGROUP", s.node.cgroup_parent.as_str());
        }
    }

    /// Sets the port variables. `IP` and `ADDR` are the host side of a port in every network mode; `PORT` is the port that the task binds.
    fn set_ports(&mut self, s: Source<'_>) {
        let own_network = s.alloc.network_status.as_ref().filter(|network| !network.address.is_empty() && is_isolated(s.group, s.task));
        for port in &s.alloc.allocated_resources.shared.ports {
            let mut set = |kinds: &[&str], value: &str| kinds.iter().for_each(|kind| self.set_labelled(kind, &port.label, value));
            let inside = port.inner_port();
            set(&["IP", "HOST_IP", if port.host_ip.contains(':') { "IPv6" } else { "IPv4" }], &port.host_ip);
            set(&["ADDR", "HOST_ADDR"], &host_and_port(&port.host_ip, port.value));
            set(&["HOST_PORT"], &port.value.to_string());
            set(&["PORT", "ALLOC_PORT"], &inside.to_string());
            if let Some(network) = own_network {
                set(&["ALLOC_IP"], &network.address);
                set(&["ALLOC_ADDR"], &host_and_port(&network.address, inside));
                set(&["ALLOC_INTERFACE"], &network.interface_name);
            }
        }
    }

    fn set_upstreams(&mut self, group: &TaskGroup) {
        for upstream in floe_model::service::connect::upstreams(group) {
            let Some(address) = upstream.local_address() else { continue };
            for (kind, value) in [("IP", address.ip().to_string()), ("PORT", address.port().to_string()), ("ADDR", address.to_string())] {
                self.set_labelled(&format!("UPSTREAM_{kind}"), &upstream.destination_name, &value);
            }
        }
    }

    /// Adds variables from a template. They override all others.
    pub fn extend(&mut self, vars: impl IntoIterator<Item = (String, String)>) {
        self.vars.extend(vars);
    }

    /// The variables, in order of name.
    pub fn vars(&self) -> &StringMap {
        &self.vars
    }

    /// The port at which traffic for this label arrives in the task's network. In host network mode this is the host port, because `to`
    /// maps nothing there.
    pub fn port(&self, label: &str) -> Option<&str> {
        let get = |kind: &str| self.vars.get(&sanitize(&format!("NOMAD_{kind}_{label}"))).map(String::as_str);
        get("HOST_PORT").filter(|_| get("ALLOC_IP").is_none()).or_else(|| get("PORT"))
    }

    /// Looks up a variable (also as `env.X`), or the node's `node.*`, `attr.*` or `meta.*`. `a["b"]` is the same as `a.b`.
    pub fn lookup(&self, name: &str) -> Option<&str> {
        let name = name.trim().replace("[\"", ".").replace("\"]", "");
        let variable = |name: &str| self.vars.get(name).or_else(|| self.vars.get(&nomad_name(name)));
        let prefixed = || match name.split_once('.')? {
            ("env", rest) => variable(rest),
            ("node", rest) => self.node.get(rest),
            ("secret", _) => self.secrets.get(&name),
            _ => None,
        };
        variable(&name).or_else(|| self.node.get(&name)).or_else(prefixed).map(String::as_str)
    }

    /// Expands a string of a driver's `config`: as [`TaskEnv::substitute`], but `$${` is a literal `${` and `%%{` a literal `%{`.
    /// Nomad evaluates that block, and no other, as an HCL template on the client.
    pub fn interpolate(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        for (n, part) in text.replace("%%{", "%{").split("$${").enumerate() {
            if n > 0 {
                out.push_str("${");
            }
            self.substitute_into(&mut out, part);
        }
        out
    }

    /// Replaces each `${name}` with its value, and leaves unknown names as they are. Replacements are not expanded again, and those that
    /// would exceed [`MAX_INTERPOLATED_BYTES`] are skipped.
    pub fn substitute(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        self.substitute_into(&mut out, text);
        out
    }

    fn substitute_into(&self, out: &mut String, text: &str) {
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            let (before, tail) = rest.split_at(start);
            out.push_str(before);
            let body = tail.strip_prefix("${").unwrap_or("");
            let end = body.find(['{', '}']).filter(|end| body.as_bytes().get(*end) == Some(&b'}'));
            let value = end.and_then(|end| body.get(..end)).and_then(|name| self.lookup(name));
            match (end, value) {
                (Some(end), Some(value)) if out.len() + value.len() <= MAX_INTERPOLATED_BYTES => {
                    out.push_str(value);
                    rest = body.get(end + 1..).unwrap_or("");
                }
                _ => {
                    out.push_str("${");
                    rest = body;
                }
            }
        }
        out.push_str(rest);
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub fn host_and_port(host: &str, port: i64) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn node_values(node: &Node, region: &str) -> StringMap {
    let mut values = StringMap::new();
    for (key, value) in [
        ("node.unique.id", node.id.as_str()),
        ("node.unique.name", &node.name),
        ("node.datacenter", &node.datacenter),
        ("node.region", region),
        ("node.class", &node.node_class),
        ("node.pool", &node.node_pool),
    ] {
        values.insert(key.to_owned(), value.to_owned());
    }
    values.extend(node.attributes.iter().map(|(k, v)| (format!("attr.{k}"), v.clone())));
    values.extend(node.meta.iter().map(|(k, v)| (format!("meta.{k}"), v.clone())));
    values
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_model::{
        alloc::AllocNetworkStatus,
        network::{NetworkResource, PortMapping},
    };

    fn env(mode: &str) -> TaskEnv {
        let task = Task {
            name: "server".to_owned(),
            env: [(
                "GREETING".to_owned(),
                "hi from ${node.unique.name} on ${NOMAD_PORT_web_ui}, ${attr.kernel.name} ${unknown}".to_owned(),
            )]
            .into(),
            meta: [("team-name".to_owned(), "blue".to_owned())].into(),
            ..Task::default()
        };
        let network = NetworkResource { mode: mode.to_owned(), ..NetworkResource::default() };
        let group = TaskGroup { name: "web".to_owned(), tasks: vec![task.clone()], networks: vec![network], ..TaskGroup::default() };
        let job = Job { id: "a/b".into(), name: "b".to_owned(), task_groups: vec![group.clone()], ..Job::default() };
        let mut alloc =
            Allocation { id: "0123456789ab".into(), name: "a/b.web[3]".to_owned(), namespace: "default".into(), ..Allocation::default() };
        alloc.allocated_resources.shared.ports =
            vec![PortMapping { label: "web-ui".to_owned(), value: 20_001, to: 80, host_ip: "10.0.0.1".to_owned() }];
        alloc.network_status = Some(AllocNetworkStatus {
            interface_name: "eth0".to_owned(),
            address: "172.26.64.2".to_owned(),
            ..AllocNetworkStatus::default()
        });
        let mut node = Node { name: "n1".to_owned(), datacenter: "dc1".to_owned(), ..Node::default() };
        node.attributes.insert("kernel.name".to_owned(), "linux".to_owned());
        let source = Source { node: &node, alloc: &alloc, job: &job, group: &group, task: &task, region: "global", path: "/bin" };
        let paths = Paths { alloc: "/alloc".to_owned(), local: "/local".to_owned(), secrets: "/secrets".to_owned() };
        TaskEnv::new(source, &paths)
    }

    #[test]
    fn bridged_task_gets_host_and_container_ports() {
        let e = env("bridge");
        let get = |k: &str| e.vars()[k].as_str();
        assert_eq!((get("NOMAD_IP_web_ui"), get("NOMAD_PORT_web_ui"), get("NOMAD_ADDR_web_ui")), ("10.0.0.1", "80", "10.0.0.1:20001"));
        assert_eq!((get("NOMAD_ALLOC_ADDR_web-ui"), get("NOMAD_ALLOC_ADDR_web_ui")), ("172.26.64.2:80", "172.26.64.2:80"));
        assert_eq!((e.port("web-ui"), e.port("other")), (Some("80"), None));
        assert_eq!(get("NOMAD_HOST_ADDR_web_ui"), "10.0.0.1:20001");
        assert_eq!((get("NOMAD_ALLOC_INTERFACE_web_ui"), get("NOMAD_IPv4_web_ui")), ("eth0", "10.0.0.1"));
        assert_eq!((get("NOMAD_ALLOC_INDEX"), get("NOMAD_SHORT_ALLOC_ID"), get("NOMAD_JOB_ID")), ("3", "01234567", "a/b"));
        assert_eq!((get("NOMAD_META_team_name"), get("NOMAD_META_TEAM_NAME")), ("blue", "blue"));
        assert_eq!(get("GREETING"), "hi from n1 on 80, linux ${unknown}");
    }

    #[test]
    fn host_mode_exports_to_port_without_mapping_it() {
        let e = env("host");
        assert_eq!(e.vars()["NOMAD_ADDR_web_ui"], "10.0.0.1:20001");
        assert!(!e.vars().contains_key("NOMAD_ALLOC_ADDR_web_ui"));
        assert_eq!(e.substitute("${NOMAD_PORT_web-ui} ${NOMAD_ALLOC_PORT_web-ui} ${NOMAD_HOST_PORT_web-ui}"), "80 80 20001");
        assert_eq!(e.port("web-ui"), Some("20001"));
    }

    #[test]
    fn only_driver_configuration_has_escapes() {
        let e = env("host");
        let text = "$${NOMAD_DC} $${x:-${NOMAD_DC}} $$ %%{a} 100%%";
        assert_eq!(e.interpolate(text), "${NOMAD_DC} ${x:-dc1} $$ %{a} 100%%");
        assert_eq!(e.substitute(text), "$dc1 $${x:-dc1} $$ %%{a} 100%%");
        assert_eq!(e.interpolate(r#"${env.NOMAD_DC} ${node.attr.kernel.name} ${attr["kernel"].name}"#), "dc1 linux linux");
    }

    #[test]
    fn interpolation_keeps_unknown_names_and_does_not_recurse() {
        let mut e = env("host");
        e.extend([("SELF".to_owned(), "${SELF}".to_owned()), ("BIG".to_owned(), "x".repeat(MAX_INTERPOLATED_BYTES))]);
        assert_eq!(e.interpolate("a ${SELF} ${"), "a ${SELF} ${");
        assert_eq!(e.interpolate("${env[\"GREETING\"]}").len(), e.vars()["GREETING"].len());
        assert_eq!(e.interpolate("${BIG}").len(), MAX_INTERPOLATED_BYTES);
        assert_eq!(e.interpolate("${BIG}${NOMAD_DC}").len(), MAX_INTERPOLATED_BYTES + "${NOMAD_DC}".len());
    }
}
