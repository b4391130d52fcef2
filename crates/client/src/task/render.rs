//! One render pass over a task's templates: renders them from the known data, and writes the files that need updating.

use super::{dirs::Dirs, error::LaunchError};
use crate::interfaces;
use floe_model::{
    Allocation, Timestamp,
    task::{ChangeMode, ChangeScript, Template},
};
use floe_node::{crash, files::Attributes};
use floe_tasks::env::TaskEnv;
use floe_template::{Delimiters, Dependency, Found, MAX_FILE_BYTES, MAX_SOURCE_BYTES, Machine, RenderOptions, Rendered, Store, Values};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The digest of each template's last rendered output, by destination.
pub(crate) type RenderRecord = BTreeMap<String, String>;

/// The [`RenderRecord`] key that marks a template's first-render script as run. No path contains a NUL byte.
pub(crate) fn script_ran_key(template: &Template) -> String {
    format!("{}\0ran", template.dest_path)
}

/// The [`RenderRecord`] key that lists the keys which were missing when a template's file was rendered.
fn missing_keys_key(template: &Template) -> String {
    format!("{}\0missing", template.dest_path)
}

/// How many missing keys of one template are named.
const MAX_NAMED_KEYS: usize = 8;

/// How many files one template may read.
const MAX_FILES: usize = 64;

/// What happens to template files that an earlier start of the task wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FilePolicy {
    /// Write them again.
    Rewrite,
    /// Keep them unless the output has changed, because the task may have modified them.
    Keep,
}

impl FilePolicy {
    /// The policy for this start, from the task's `restart.render_templates`.
    pub(crate) fn for_task(alloc: &Allocation, task: &str, is_restart: bool) -> FilePolicy {
        let task = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group)).and_then(|g| g.task(task));
        let rewrite = task.and_then(|t| t.restart_policy.as_ref()).and_then(|p| p.render_templates).unwrap_or(false);
        if is_restart && !rewrite { FilePolicy::Keep } else { FilePolicy::Rewrite }
    }
}

/// When a pass runs, which determines the files that it may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RenderMode {
    /// Before the task starts. Files written by an earlier pass of the same start are in the record, and are kept.
    Start(FilePolicy),
    /// The task is running, and only templates with `change_mode = "noop"` are written.
    NoopOnly,
    /// The task is running, and only changes that cannot stop it are written. They need no permission from the servers (a rolling change
    /// slot).
    NonDisruptive,
    /// The task is running, and every change is written.
    AllChanges,
}

impl RenderMode {
    pub(crate) fn is_start(self) -> bool {
        matches!(self, RenderMode::Start(_))
    }
}

/// A task's templates and all their inputs, except the data that they read from the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Renderer {
    /// The environment without the variables that templates add.
    pub(crate) env: TaskEnv,
    pub(crate) templates: Vec<Template>,
    pub(crate) dirs: Dirs,
    /// The secrets directory was recreated and not populated since, so the files of earlier starts are gone.
    pub(crate) secrets_were_reset: bool,
    /// Whether the task logs in to Vault.
    pub(crate) has_vault_token: bool,
    /// Whether keys come from variables even if the node has Consul.
    pub(crate) prefers_variable_keys: bool,
    /// The path prefixes that the task may read in each external store.
    pub(crate) stores: BTreeMap<Store, Vec<String>>,
}

/// The result of a render pass.
#[derive(Debug)]
pub(crate) struct RenderPass {
    /// The environment including the variables that templates add.
    pub(crate) env: TaskEnv,
    /// The digests of the files after the pass.
    pub(crate) record: RenderRecord,
    /// The dependencies that were read.
    pub(crate) reads: BTreeSet<Dependency>,
    /// The dependencies that were missing. A template with a missing dependency is left unchanged.
    pub(crate) missing: BTreeSet<Dependency>,
    /// The indexes of the templates whose files changed while the task was running.
    pub(crate) changed: Vec<usize>,
    /// The indexes of the templates whose new output is withheld until the task may apply it.
    pub(crate) withheld: Vec<usize>,
    /// The errors that left templates of a running task unchanged.
    pub(crate) failures: Vec<String>,
}

impl Renderer {
    /// The templates at these indexes.
    pub(crate) fn select<'a>(&'a self, indexes: &'a [usize]) -> impl Iterator<Item = &'a Template> {
        indexes.iter().filter_map(|index| self.templates.get(*index))
    }

    /// Describes the keys that the recorded files lack, if any.
    pub(crate) fn missing_keys(&self, record: &RenderRecord) -> Option<String> {
        let describe = |t: &Template| Some(format!("{} in {}", record.get(&missing_keys_key(t))?, t.dest_path));
        let lacking: Vec<String> = self.templates.iter().filter_map(describe).collect();
        (!lacking.is_empty()).then(|| format!("Rendered without a value for the missing key {}", lacking.join("; ")))
    }

    /// Interpolates a `change_script` with the task's variables.
    pub(crate) fn script(&self, script: &ChangeScript) -> ChangeScript {
        let substitute = |arg: &String| self.env.substitute(arg);
        ChangeScript { command: substitute(&script.command), args: script.args.iter().map(substitute).collect(), ..script.clone() }
    }

    /// Renders all templates in order, so that each can read the files of earlier ones.
    ///
    /// # Errors
    /// If a template cannot be rendered or written before the task starts. While it runs, errors go into [`RenderPass::failures`].
    pub(crate) fn pass(
        &self,
        known: &RenderRecord,
        found: &BTreeMap<Dependency, Found>,
        mode: RenderMode,
    ) -> Result<RenderPass, LaunchError> {
        let mut pass = RenderPass {
            env: self.env.clone(),
            record: known.clone(),
            reads: BTreeSet::new(),
            missing: BTreeSet::new(),
            changed: Vec::new(),
            withheld: Vec::new(),
            failures: Vec::new(),
        };
        for (index, template) in self.templates.iter().enumerate() {
            let Err(LaunchError { message, fatal }) = self.render_one(index, template, found, mode, &mut pass) else { continue };
            let message = format!("template {:?}: {message}", template.dest_path);
            match mode {
                RenderMode::NoopOnly | RenderMode::NonDisruptive | RenderMode::AllChanges => pass.failures.push(message),
                // Ignore the error for now: this template may depend on the file or the variables of a template that is still waiting for
                // data.
                RenderMode::Start(_) if !pass.missing.is_empty() => {}
                RenderMode::Start(_) => return Err(LaunchError { message, fatal }),
            }
        }
        if !pass.failures.is_empty() {
            // A failed rendering does not report what it read. Keep watching everything, since any change may fix it.
            pass.reads.extend(found.keys().cloned());
        }
        Ok(pass)
    }

    fn render_one(
        &self,
        index: usize,
        template: &Template,
        found: &BTreeMap<Dependency, Found>,
        mode: RenderMode,
        pass: &mut RenderPass,
    ) -> Result<(), LaunchError> {
        let is_once = template.once == Some(true);
        let is_env = template.envvars == Some(true);
        if !mode.is_start() && is_once && !is_env {
            return Ok(());
        }
        let (rendered, timeless_digest) = self.render(template, found, &pass.env)?;
        let reads_cluster = rendered.reads.iter().any(|d| !matches!(d, Dependency::File(_)));
        pass.reads.extend(rendered.reads);
        let Some(text) = rendered.text else {
            let only_files = rendered.missing.iter().all(|d| matches!(d, Dependency::File(_)));
            if let Some(file) = rendered.missing.first().filter(|_| only_files && pass.missing.is_empty()) {
                // Fail instead of waiting, because nothing else will create the file.
                return Err(format!("{file} does not exist").into());
            }
            pass.missing.extend(rendered.missing);
            return Ok(());
        };
        if is_env && rendered.binary.is_some() {
            return Err("the output is not UTF-8, which env = true requires".to_owned().into());
        }
        let bytes = rendered.binary.as_deref().unwrap_or(text.as_bytes());
        let digest = timeless_digest.unwrap_or_else(|| digest(bytes));
        let before = pass.record.get(&template.dest_path);
        let is_new = before != Some(&digest);
        let write = match mode {
            RenderMode::Start(FilePolicy::Rewrite) => is_new,
            RenderMode::Start(FilePolicy::Keep) if self.is_lost(template) => is_new,
            RenderMode::Start(FilePolicy::Keep) => is_new && before.is_some() && !is_once,
            RenderMode::NoopOnly | RenderMode::NonDisruptive | RenderMode::AllChanges => is_new && reads_cluster && !is_once,
        };
        let must_wait = match mode {
            RenderMode::NoopOnly => template.change_mode != Some(ChangeMode::Noop),
            RenderMode::NonDisruptive => is_disruptive(template),
            RenderMode::Start(_) | RenderMode::AllChanges => false,
        };
        if is_env {
            pass.env.extend(floe_template::parse_env_file(&text)?);
        }
        if write && must_wait {
            pass.withheld.push(index);
            return Ok(());
        }
        if write {
            let path = self.env.substitute(&template.dest_path);
            let written = self.dirs.write(&path, bytes, attributes(template));
            written.map_err(|e| LaunchError { message: e.to_string(), fatal: !e.is_out_of_space() })?;
            crash::point("start: a template is written");
            if !mode.is_start() {
                pass.changed.push(index);
            }
        }
        if write || before.is_none() || !is_new {
            pass.record.insert(template.dest_path.clone(), digest);
            let keys: Vec<String> = rendered.missing_keys.iter().take(MAX_NAMED_KEYS).map(|key| format!("{key:?}")).collect();
            pass.record.remove(&missing_keys_key(template));
            pass.record.extend((!keys.is_empty()).then(|| (missing_keys_key(template), keys.join(", "))));
        }
        Ok(())
    }

    /// Whether the file that an earlier start wrote is gone.
    fn is_lost(&self, template: &Template) -> bool {
        self.secrets_were_reset && self.dirs.is_secret(&self.env.substitute(&template.dest_path))
    }

    /// Removes the entries for lost files from the record before a start.
    pub(crate) fn remove_lost_entries(&self, mut record: RenderRecord) -> RenderRecord {
        for template in self.templates.iter().filter(|t| self.is_lost(t)) {
            record.remove(&template.dest_path);
            record.remove(&script_ran_key(template));
        }
        record
    }

    /// Renders a template. If it may call `timestamp`, also returns the digest of its output at a fixed time, so that the passing of
    /// time alone never counts as a change.
    fn render(
        &self,
        template: &Template,
        found: &BTreeMap<Dependency, Found>,
        env: &TaskEnv,
    ) -> Result<(Rendered, Option<String>), String> {
        let source = if template.source_path.is_empty() {
            template.embedded_tmpl.clone()
        } else {
            let path = self.env.substitute(&template.source_path);
            let source = self.dirs.read(&path, MAX_SOURCE_BYTES).map_err(|e| e.to_string())?;
            source.ok_or_else(|| format!("source {path:?} does not exist"))?
        };
        let delimiters = Delimiters { left: template.left_delim.clone(), right: template.right_delim.clone() };
        let options = RenderOptions { delimiters, error_on_missing_key: template.err_missing_key == Some(true) };
        let mut values = Values {
            env: env.with_node(),
            has_vault_token: self.has_vault_token,
            prefers_variable_keys: self.prefers_variable_keys,
            stores: self.stores.clone(),
            found: found.clone(),
        };
        let (machine, mut files) = (machine(&source), 0);
        loop {
            let rendered = floe_template::render_on(&machine, &source, &options, &values).map_err(|e| e.to_string())?;
            let unread = |d: &Dependency| matches!(d, Dependency::File(_)) && !values.found.contains_key(d);
            let wanted: Vec<Dependency> = rendered.missing.iter().filter(|d| unread(d)).cloned().collect();
            if wanted.is_empty() {
                let fixed = Machine { now: Timestamp::default(), ..machine };
                let timeless = source.contains("timestamp").then(|| floe_template::render_on(&fixed, &source, &options, &values));
                // If the output needs the real time, its own digest applies.
                let bytes = timeless.and_then(Result::ok).and_then(|output| output.binary.or(output.text.map(String::into_bytes)));
                return Ok((rendered, bytes.map(digest)));
            }
            files += wanted.len();
            if files > MAX_FILES {
                return Err(format!("it reads more than {MAX_FILES} files"));
            }
            for dependency in wanted {
                let Dependency::File(path) = &dependency else { continue };
                let text = self.dirs.read(path, MAX_FILE_BYTES).map_err(|e| e.to_string())?;
                values.found.insert(dependency, text.map_or(Found::Absent, |t| Found::File(t.into())));
            }
        }
    }
}

/// The node's clock and, if the template may call `sockaddr`, its addresses.
fn machine(source: &str) -> Machine {
    let mut machine = Machine { now: floe_node::clock::now(), ..Machine::default() };
    if source.contains("sockaddr") {
        let all = interfaces::ipv4_addresses().into_iter().chain(interfaces::ipv6_addresses());
        machine.addresses = all.filter_map(|address| Some((address.device, address.ip.parse().ok()?))).collect();
        machine.default_interface = interfaces::default_interface();
    }
    machine
}

/// Whether a change of this template can stop its task. Other changes never wait for a rolling change slot, because a proxy would keep
/// routing to dead upstreams in the meantime.
pub(crate) fn is_disruptive(template: &Template) -> bool {
    match template.change_mode.unwrap_or_default() {
        ChangeMode::Restart => true,
        ChangeMode::Script => template.change_script.as_ref().is_some_and(|script| script.fail_on_error == Some(true)),
        ChangeMode::Signal | ChangeMode::Noop => false,
    }
}

fn attributes(template: &Template) -> Attributes {
    let id = |n: Option<i64>| n.and_then(|n| u32::try_from(n).ok());
    let mode = u32::from_str_radix(template.perms.trim_start_matches("0o"), 8).unwrap_or(0o644);
    Attributes { mode, uid: id(template.uid), gid: id(template.gid) }
}

fn digest(text: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::StringMap;
    use floe_template::VariableItems;
    use std::{os::unix::fs::MetadataExt, sync::Arc};

    fn template(source: &str, path: &str) -> Template {
        Template { embedded_tmpl: source.to_owned(), dest_path: path.to_owned(), ..Template::default() }
    }

    fn renderer(root: &std::path::Path, templates: Vec<Template>) -> Renderer {
        let task_dir = root.join("t");
        std::fs::create_dir_all(task_dir.join("local")).unwrap();
        let dirs = Dirs { root: root.to_owned(), task_dir, task_view: floe_tasks::env::Paths::default() };
        Renderer {
            env: TaskEnv::default(),
            templates,
            dirs,
            secrets_were_reset: false,
            has_vault_token: false,
            prefers_variable_keys: false,
            stores: BTreeMap::new(),
        }
    }

    fn variable_data(value: Option<&str>) -> BTreeMap<Dependency, Found> {
        let items: StringMap = value.into_iter().map(|v| ("k".to_owned(), v.to_owned())).collect();
        let variable = VariableItems { namespace: "default".into(), create_index: 1, modify_index: 1, items };
        let found = if value.is_some() { Found::Variable(Arc::new(variable)) } else { Found::Absent };
        [(Dependency::Variable("nomad/jobs/j".to_owned()), found)].into()
    }

    const READS_VARIABLE: &str = "{{ with nomadVar \"nomad/jobs/j\" }}{{ .k }}{{ end }}";

    #[test]
    fn time_alone_changes_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let renderer =
            renderer(dir.path(), vec![template(&format!("{READS_VARIABLE} {{{{ timestamp \"2006 05.000000000\" }}}}"), "local/a")]);
        let first = renderer.pass(&RenderRecord::new(), &variable_data(Some("1")), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        assert!(std::fs::read_to_string(dir.path().join("t/local/a")).unwrap().starts_with("1 2"));
        let changed = |value| renderer.pass(&first.record, &variable_data(Some(value)), RenderMode::AllChanges).unwrap().changed.len();
        assert_eq!((changed("1"), changed("2")), (0, 1));
    }

    #[test]
    fn start_skips_templates_with_missing_data_and_writes_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let renderer = renderer(
            dir.path(),
            vec![template(READS_VARIABLE, "local/a"), template("fixed", "local/b"), template("{{ file \"local/a\" }}!", "local/c")],
        );
        let read = |name: &str| std::fs::read_to_string(dir.path().join("t/local").join(name)).ok();
        let pass = renderer.pass(&RenderRecord::new(), &BTreeMap::new(), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        assert_eq!((pass.missing.len(), read("a"), read("b").as_deref()), (2, None, Some("fixed")));
        std::fs::write(dir.path().join("t/local/b"), "the task was here").unwrap();
        let pass = renderer.pass(&pass.record, &variable_data(Some("one")), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        assert!(pass.missing.is_empty() && pass.record.len() == 3);
        assert_eq!(
            (read("a").as_deref(), read("b").as_deref(), read("c").as_deref()),
            (Some("one"), Some("the task was here"), Some("one!"))
        );
    }

    #[test]
    fn changes_are_written_and_missing_data_keeps_the_last_file() {
        let dir = tempfile::tempdir().unwrap();
        let once = Template { once: Some(true), ..template(READS_VARIABLE, "local/once") };
        let renderer = renderer(dir.path(), vec![template(READS_VARIABLE, "local/a"), once, template("fixed", "local/b")]);
        let read = |name: &str| std::fs::read_to_string(dir.path().join("t/local").join(name)).unwrap();
        let first = renderer.pass(&RenderRecord::new(), &variable_data(Some("one")), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        let same = renderer.pass(&first.record, &variable_data(Some("one")), RenderMode::AllChanges).unwrap();
        assert!(same.changed.is_empty() && same.record == first.record);
        let second = renderer.pass(&first.record, &variable_data(Some("two")), RenderMode::AllChanges).unwrap();
        assert_eq!((second.changed.as_slice(), read("a").as_str(), read("once").as_str()), ([0].as_slice(), "two", "one"));
        for found in [variable_data(None), BTreeMap::new()] {
            let gone = renderer.pass(&second.record, &found, RenderMode::AllChanges).unwrap();
            assert!(gone.changed.is_empty() && gone.missing.len() == 1 && gone.record == second.record);
        }
        assert_eq!(read("a"), "two");
        // A restart keeps the task's modifications, and writes only output that has changed.
        std::fs::write(dir.path().join("t/local/a"), "the task was here").unwrap();
        renderer.pass(&second.record, &variable_data(Some("two")), RenderMode::Start(FilePolicy::Keep)).unwrap();
        assert_eq!(read("a"), "the task was here");
        renderer.pass(&second.record, &variable_data(Some("three")), RenderMode::Start(FilePolicy::Keep)).unwrap();
        assert_eq!((read("a").as_str(), read("once").as_str()), ("three", "one"));
    }

    #[test]
    fn file_has_the_templates_owner_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let owned = Template { uid: Some(4711), gid: Some(4712), perms: "0640".to_owned(), ..template("x", "local/a") };
        renderer(dir.path(), vec![owned, template("y", "local/b")])
            .pass(&RenderRecord::new(), &BTreeMap::new(), RenderMode::Start(FilePolicy::Rewrite))
            .unwrap();
        let ownership =
            |name: &str| std::fs::metadata(dir.path().join("t/local").join(name)).map(|m| (m.uid(), m.gid(), m.mode() & 0o777)).unwrap();
        assert_eq!((ownership("a"), ownership("b")), ((4711, 4712, 0o640), (0, 0, 0o644)));
    }

    /// Simulates a reboot, which loses the in-memory directory.
    #[test]
    fn only_lost_secrets_are_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let mut renderer = renderer(dir.path(), vec![template("secret", "secrets/a"), template("plain", "local/b")]);
        std::fs::create_dir_all(dir.path().join("t/secrets")).unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join("t").join(name)).ok();
        let first = renderer.pass(&RenderRecord::new(), &BTreeMap::new(), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        std::fs::remove_file(dir.path().join("t/secrets/a")).unwrap();
        std::fs::write(dir.path().join("t/local/b"), "the task was here").unwrap();
        let keep = RenderMode::Start(FilePolicy::Keep);
        renderer.pass(&renderer.remove_lost_entries(first.record.clone()), &BTreeMap::new(), keep).unwrap();
        assert_eq!(read("secrets/a"), None);
        renderer.secrets_were_reset = true;
        let again = renderer.pass(&renderer.remove_lost_entries(first.record.clone()), &BTreeMap::new(), keep).unwrap();
        assert_eq!((read("secrets/a").as_deref(), read("local/b").as_deref()), (Some("secret"), Some("the task was here")));
        assert_eq!(again.record, first.record);
    }

    #[test]
    fn errors_fail_the_start_but_only_warn_later() {
        let dir = tempfile::tempdir().unwrap();
        let renderer = renderer(dir.path(), vec![template("{{ with nomadVar \"nomad/jobs/j\" }}{{ parseInt .k }}{{ end }}", "local/a")]);
        let pass = renderer.pass(&RenderRecord::new(), &variable_data(Some("1")), RenderMode::Start(FilePolicy::Rewrite)).unwrap();
        let failed = renderer.pass(&pass.record, &variable_data(Some("hush")), RenderMode::AllChanges).unwrap();
        assert!(failed.changed.is_empty() && failed.failures.len() == 1 && !failed.failures.concat().contains("hush"), "{failed:?}");
        assert!(renderer.pass(&RenderRecord::new(), &variable_data(Some("hush")), RenderMode::Start(FilePolicy::Rewrite)).is_err());
    }

    #[test]
    fn env_is_built_in_order_and_sources_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let env = Template { envvars: Some(true), ..template("A={{ with nomadVar \"nomad/jobs/j\" }}{{ .k }}{{ end }}", "local/env") };
        let source = Template { source_path: "local/source".to_owned(), ..template("", "local/a") };
        let mut renderer = renderer(dir.path(), vec![env, source]);
        std::fs::write(dir.path().join("t/local/source"), "<{{ mustEnv \"A\" }}>").unwrap();
        let start = RenderMode::Start(FilePolicy::Rewrite);
        assert_eq!(
            renderer.pass(&RenderRecord::new(), &BTreeMap::new(), start).unwrap().missing.len(),
            1,
            "a template that needs the pending variable also waits"
        );
        let pass = renderer.pass(&RenderRecord::new(), &variable_data(Some("one")), start).unwrap();
        assert_eq!(pass.env.vars().get("A").map(String::as_str), Some("one"));
        assert_eq!(std::fs::read_to_string(dir.path().join("t/local/a")).unwrap(), "<one>");
        renderer.templates = vec![Template { source_path: "local/none".to_owned(), ..template("", "local/a") }];
        assert!(renderer.pass(&RenderRecord::new(), &BTreeMap::new(), start).unwrap_err().message.contains("does not exist"));
        renderer.templates = vec![template("{{ file \"local/none\" }}{{ file \"local/nor\" }}", "local/a")];
        assert!(
            renderer.pass(&RenderRecord::new(), &BTreeMap::new(), start).unwrap_err().message.contains("file local/none does not exist")
        );
        renderer.templates = vec![template("{{ file \"../../etc/passwd\" }}", "local/a")];
        assert!(
            renderer.pass(&RenderRecord::new(), &BTreeMap::new(), start).unwrap_err().message.contains("not below the task's directory")
        );
        let many = (0..=MAX_FILES).map(|n| format!("{{{{ file \"f{n}\" }}}}")).collect::<String>();
        renderer.templates = vec![template(&many, "local/a")];
        assert!(renderer.pass(&RenderRecord::new(), &BTreeMap::new(), start).unwrap_err().message.contains("more than 64 files"));
    }
}
