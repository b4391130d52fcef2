//! The image, the command, and the settings that have a counterpart in the task's `config`.

use super::Service;
use crate::{
    Error,
    dotenv::Environment,
    hcl::{Block, config_string, list, string},
    node::{Node, Text, Value},
    secret,
};
use floe_model::Nanos;

/// Compose keys that are booleans, and their keys in `config`.
const FLAGS: &[(&str, &str)] = &[("read_only", "readonly_rootfs"), ("tty", "tty"), ("stdin_open", "interactive"), ("init", "init")];
/// Compose keys that are lists of strings, and their keys in `config`.
const LISTS: &[(&str, &str)] = &[("cap_add", "cap_add"), ("cap_drop", "cap_drop"), ("group_add", "group_add")];
/// Compose keys that are carried over with the value `host`, and their keys in `config`.
const NAMESPACES: &[(&str, &str)] =
    &[("pid", "pid_mode"), ("ipc", "ipc_mode"), ("uts", "uts_mode"), ("userns_mode", "userns_mode"), ("cgroup", "cgroupns")];
/// Compose's default `stop_grace_period`.
const STOP_GRACE_PERIOD: Nanos = Nanos::from_secs(10);
/// The default of `client.max_kill_timeout`.
pub const MAX_KILL_TIMEOUT: Nanos = Nanos::from_secs(30);

impl Service<'_> {
    pub(super) fn image(&mut self) -> Result<(), Error> {
        let image = &self.outline.image;
        self.config.set("image", config_string(&self.project.pinned(image)));
        let policy = self.fields.string("pull_policy")?.unwrap_or_default();
        if self.outline.build_context.is_none() {
            let wants_newest = !["", "missing", "if_not_present", "never", "build"].contains(&policy.as_str());
            *self.out.images.entry(image.clone()).or_default() |= wants_newest;
            if wants_newest && !self.project.input.options.pins_images {
                self.config.set("force_pull", true);
            }
        }
        if self.image_details().is_none() && !self.project.input.options.pins_images {
            self.out.skip(
                &format!("{}.image", self.fields.path),
                "its VOLUME and HEALTHCHECK, because the cluster could not read the image; convert again when it can",
            );
        }
        Ok(())
    }

    pub(super) fn labels(&mut self, labels: Vec<(String, Node)>) {
        let (routes, mut labels): (Vec<_>, Vec<_>) = labels.into_iter().partition(|(key, _)| key.starts_with("caddy"));
        if !routes.is_empty() {
            self.out.skip(&format!("{}.labels", self.fields.path), "the routes for Caddy; x-floe.hostnames gives the service a name");
        }
        for (_, node) in
            labels.extract_if(.., |(key, node)| node.text().is_ok_and(|text| text.is_secret || secret::is_secret(key, &text.value)))
        {
            self.out.skip(&node.path, "the job would show this secret");
        }
        let labels: std::collections::BTreeMap<_, _> =
            labels.into_iter().map(|(key, node)| (key, config_string(node.str().unwrap_or_default()))).collect();
        self.config.push(Block::map("labels", labels.into_iter().collect()));
    }

    fn logging(&mut self) -> Result<(), Error> {
        let mut fields = self.fields.map("logging")?;
        let driver = fields.string("driver")?.unwrap_or_else(|| "json-file".to_owned());
        if !["json-file", "local", "none"].contains(&driver.as_str()) {
            self.out.skip(&fields.path, "floe keeps the logs, and the node can forward them");
        } else if !fields.path.is_empty() {
            let (mut options, mut limits, mut block) =
                (fields.map("options")?, Vec::new(), Block::new("logging").with("type", string(&driver)));
            for key in ["max-size", "max-file"] {
                limits.extend(options.string(key)?.map(|value| (key.to_owned(), config_string(&value))));
            }
            block.push(Block::map("config", limits));
            self.config.push(block);
            [fields, options].into_iter().for_each(|fields| self.out.skip_rest(fields));
        }
        Ok(())
    }

    pub(super) fn commands(&mut self) -> Result<(), Error> {
        for (key, config_key) in [("entrypoint", "entrypoint"), ("command", "args")] {
            let Some(node) = self.fields.take(key) else { continue };
            let path = node.path.clone();
            let words: Vec<String> = words(node, &self.project.environment)?
                .into_iter()
                .zip(1..)
                .map(|(word, n)| self.argument(&format!("{key}_{n}"), word))
                .collect();
            match (words.is_empty(), key) {
                (false, _) => self.config.set(config_key, list(words)),
                (true, "entrypoint") => self.config.set(config_key, list([string("")])),
                (true, _) => self.out.skip(&path, "the image's command applies, unless entrypoint is set"),
            }
        }
        if let Some(directory) = self.fields.string("working_dir")? {
            self.config.set("work_dir", config_string(&directory));
        }
        for (key, task_key) in [("user", "user"), ("stop_signal", "kill_signal")] {
            self.fields.string(key)?.into_iter().for_each(|value| self.task.set(task_key, string(&value)));
        }
        let grace = self.fields.parse("stop_grace_period", Node::duration)?.unwrap_or(STOP_GRACE_PERIOD);
        if grace > MAX_KILL_TIMEOUT {
            self.out
                .needs(&format!("{}.stop_grace_period", self.fields.path), "the node limits it to client.max_kill_timeout (default 30s)");
        }
        self.task.set("kill_timeout", string(&grace.to_string()));
        Ok(())
    }

    fn argument(&mut self, key: &str, word: Text) -> String {
        if word.is_secret { self.secret_reference(key, word.value) } else { config_string(&word.value) }
    }

    pub(super) fn container_settings(&mut self) -> Result<(), Error> {
        let path = self.fields.path.clone();
        for (key, config_key) in FLAGS {
            self.fields.parse(key, Node::bool)?.into_iter().for_each(|value| self.config.set(config_key, value));
        }
        if self.fields.has("cap_add") {
            self.out.needs(&format!("{path}.cap_add"), "capabilities beyond Docker's defaults need client.images.allow_caps on the node");
        }
        for (key, config_key) in LISTS {
            let values = self.fields.strings(key)?;
            self.set_list(config_key, &values);
        }
        if self.fields.flag("privileged")? {
            self.config.set("privileged", true);
            self.out.needs(&format!("{path}.privileged"), "the node needs client.images.privileged");
        }
        for (key, config_key) in NAMESPACES {
            match self.fields.take(key) {
                Some(node) if node.str()? == "host" => {
                    self.config.set(config_key, string("host"));
                    self.out.needs(&node.path, "the node needs client.host_namespaces");
                }
                Some(node) => self.out.skip(&node.path, "only host is carried over"),
                None => {}
            }
        }
        self.fields.parse("shm_size", Node::bytes)?.into_iter().for_each(|bytes| self.config.set("shm_size", bytes));
        // These depend on the node, which only a release checks.
        if self.project.input.options.checks_node {
            for (key, config_key) in [("runtime", "runtime"), ("cpuset", "cpuset_cpus")] {
                self.fields.string(key)?.into_iter().for_each(|value| self.config.set(config_key, config_string(&value)));
            }
        }
        self.logging()?;
        self.security_options()?;
        self.devices()?;
        self.kernel_limits()
    }

    pub(super) fn set_list(&mut self, key: &str, values: &[String]) {
        if !values.is_empty() {
            self.config.set(key, list(values.iter().map(|value| config_string(value))));
        }
    }

    fn security_options(&mut self) -> Result<(), Error> {
        let mut options = Vec::new();
        for node in self.fields.list("security_opt") {
            match node.str()?.replacen(':', "=", 1).as_str() {
                "no-new-privileges" | "no-new-privileges=true" => options.push("no-new-privileges".to_owned()),
                // These hold for every task.
                "apparmor=unconfined" | "label=disable" => {}
                option @ ("seccomp=unconfined" | "systempaths=unconfined") => {
                    options.push(option.to_owned());
                    self.out.needs(&node.path, "the node needs client.images.allow_unconfined");
                }
                _ => self.out.skip(&node.path, ""),
            }
        }
        self.set_list("security_opt", &options);
        Ok(())
    }

    fn devices(&mut self) -> Result<(), Error> {
        for node in self.fields.list("devices") {
            let Some(text) = node.str().ok().filter(|text| text.starts_with('/')) else {
                self.out.refuse(&node.path, "write the device's path, or use gpus");
                continue;
            };
            let parts = ["host_path", "container_path", "cgroup_permissions"].into_iter().zip(text.splitn(3, ':'));
            self.config.push(parts.fold(Block::new("devices"), |block, (key, value)| block.with(key, config_string(value))));
            self.out.needs(&node.path, "the node needs client.images.host_paths");
        }
        Ok(())
    }

    fn kernel_limits(&mut self) -> Result<(), Error> {
        let sysctl = |(key, node): (String, Node)| Ok((key, config_string(node.str()?)));
        let sysctls = self.fields.pairs("sysctls")?.into_iter().map(sysctl).collect::<Result<_, Error>>()?;
        self.config.push(Block::map("sysctl", sysctls));
        let mut ulimits = Vec::new();
        for (key, node) in self.fields.map("ulimits")?.into_entries() {
            let value = if node.is_map() {
                let mut fields = node.fields()?;
                let value = format!("{}:{}", fields.required("soft")?, fields.required("hard")?);
                self.out.skip_rest(fields);
                value
            } else {
                node.number::<i64>()?.to_string()
            };
            ulimits.push((key, config_string(&value)));
        }
        self.config.push(Block::map("ulimit", ulimits));
        Ok(())
    }
}

/// The words of a command, which is a list or a string in shell syntax. Those that hold a secret are marked.
pub(super) fn words(node: Node, variables: &Environment) -> Result<Vec<Text>, Error> {
    let mut words: Vec<Text> = match &node.value {
        Value::Text(line) => {
            let words = split(&line.value).ok_or_else(|| node.error("a quote is not closed"))?;
            // Interpolation marks the whole line. Splitting may have cut a secret, or removed its quotes, so look for any part of one.
            let secrets = variables.0.values().filter(|text| line.is_secret && text.is_secret && !text.value.is_empty());
            let secrets = secrets.filter(|text| line.value.contains(&text.value));
            let parts: Vec<&str> = secrets.flat_map(|text| text.value.split([' ', '\t', '\r', '\n', '"', '\'', '\\'])).collect();
            let is_secret = |word: &str| parts.iter().any(|part| !part.is_empty() && word.contains(part));
            words.into_iter().map(|value| Text { is_secret: is_secret(&value), value }).collect()
        }
        _ => node.items().iter().map(|item| item.text().cloned()).collect::<Result<_, _>>()?,
    };
    let mut option = String::new();
    for word in &mut words {
        word.is_secret |= secret::has_credentials(&word.value) || secret::has_secret_option(&format!("{option} {}", word.value));
        option = if word.value.contains(['=', ' ']) { String::new() } else { word.value.clone() };
    }
    Ok(words)
}

/// Splits a line as Compose does. Unlike in a shell, `#` starts no comment, and `\n` and `\t` are escapes, also in double quotes.
fn split(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None | Some('"'), '\\') => word.get_or_insert_default().push(match chars.next()? {
                'n' => '\n',
                't' => '\t',
                other => other,
            }),
            (None, '"' | '\'') => (quote, word) = (Some(c), Some(word.unwrap_or_default())),
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            _ if quote == Some(c) => quote = None,
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
