//! One render pass over a task's templates: renders them from the known data, and writes the files that are due.

use super::{folders::Folders, launch::LaunchError};
use crate::{crash, files::Attributes};
use floe_model::{
    Allocation,
    task::{ChangeMode, ChangeScript, Template},
};
use floe_tasks::env::TaskEnv;
use floe_template::{Delimiters, Dependency, Found, MAX_FILE_BYTES, MAX_SOURCE_BYTES, Rendered, Store, Style, Values};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The digest of each template's last rendered output, by destination.
pub(crate) type Record = BTreeMap<String, String>;

/// The [`Record`] key that marks a template's first-render script as run. No path contains a NUL byte.
pub(super) fn script_ran(template: &Template) -> String {
    format!("{}\0ran", template.dest_path)
}

/// How many files one template may read.
const MAX_FILES: usize = 64;

/// What happens to template files that an earlier start of the task wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Files {
    /// Write them again.
    Anew,
    /// Keep them unless the output has changed, because the task may have modified them.
    Keep,
}

impl Files {
    /// The policy for this start, from the task's `restart.render_templates`.
    pub(super) fn of(alloc: &Allocation, task: &str, is_restart: bool) -> Files {
        let task = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group)).and_then(|g| g.task(task));
        let anew = task.and_then(|t| t.restart_policy.as_ref()).and_then(|p| p.render_templates).unwrap_or(false);
        if is_restart && !anew { Files::Keep } else { Files::Anew }
    }
}

/// The situation in which a pass runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum When {
    /// Before the task starts. Files written by an earlier pass of the same start are in the record, and are kept.
    Start(Files),
    /// While the task runs: only templates with `change_mode = "noop"` are written.
    Running,
    /// While the task runs without a rolling change slot: changes that cannot stop it are written.
    Reloading,
    /// While the task runs and may apply every change.
    Acting,
}

impl When {
    pub(super) fn is_start(self) -> bool {
        matches!(self, When::Start(_))
    }
}

/// A task's templates and all their inputs, except the data that they read from the cluster.
#[derive(Clone, Debug)]
pub(super) struct Stencil {
    /// The environment without the variables that templates add.
    pub(super) env: TaskEnv,
    pub(super) templates: Vec<Template>,
    pub(super) folders: Folders,
    /// The secrets directory was recreated and not populated since, so the files of earlier starts are gone.
    pub(super) secrets_are_new: bool,
    /// Whether the task logs in to Vault.
    pub(super) has_vault_token: bool,
    /// The path prefixes that the task may read in each external store.
    pub(super) stores: BTreeMap<Store, Vec<String>>,
}

/// The result of a render pass.
#[derive(Debug)]
pub(super) struct Pass {
    /// The environment including the variables that templates add.
    pub(super) env: TaskEnv,
    /// The digests of the files after the pass.
    pub(super) record: Record,
    /// The dependencies that were read.
    pub(super) reads: BTreeSet<Dependency>,
    /// The dependencies that were missing. A template with a missing dependency is left unchanged.
    pub(super) missing: BTreeSet<Dependency>,
    /// The indexes of the templates whose files changed while the task was running.
    pub(super) changed: Vec<usize>,
    /// The indexes of the templates whose new output is withheld until the task may apply it.
    pub(super) due: Vec<usize>,
    /// The errors that left templates of a running task unchanged.
    pub(super) failures: Vec<String>,
}

impl Stencil {
    /// The templates at these indexes.
    pub(super) fn of<'a>(&'a self, places: &'a [usize]) -> impl Iterator<Item = &'a Template> {
        places.iter().filter_map(|place| self.templates.get(*place))
    }

    /// Interpolates a `change_script` with the task's variables.
    pub(super) fn script(&self, script: &ChangeScript) -> ChangeScript {
        let fill = |word: &String| self.env.substitute(word);
        ChangeScript { command: fill(&script.command), args: script.args.iter().map(fill).collect(), ..script.clone() }
    }

    /// Renders all templates in order, so that each can read the files of earlier ones.
    ///
    /// # Errors
    /// If a template cannot be rendered or written before the task starts. While it runs, errors go into [`Pass::failures`].
    pub(super) fn pass(&self, known: &Record, found: &BTreeMap<Dependency, Found>, when: When) -> Result<Pass, LaunchError> {
        let mut pass = Pass {
            env: self.env.clone(),
            record: known.clone(),
            reads: BTreeSet::new(),
            missing: BTreeSet::new(),
            changed: Vec::new(),
            due: Vec::new(),
            failures: Vec::new(),
        };
        for (place, template) in self.templates.iter().enumerate() {
            let Err(LaunchError { words, fatal }) = self.one(place, template, found, when, &mut pass) else { continue };
            let words = format!("template {:?}: {words}", template.dest_path);
            match when {
                When::Running | When::Reloading | When::Acting => pass.failures.push(words),
                // It may depend on the file or the variables of a template that is still waiting.
                When::Start(_) if !pass.missing.is_empty() => {}
                When::Start(_) => return Err(LaunchError { words, fatal }),
            }
        }
        Ok(pass)
    }

    fn one(
        &self,
        place: usize,
        template: &Template,
        found: &BTreeMap<Dependency, Found>,
        when: When,
        pass: &mut Pass,
    ) -> Result<(), LaunchError> {
        let is_once = template.once == Some(true);
        let is_env = template.envvars == Some(true);
        if !when.is_start() && is_once && !is_env {
            return Ok(());
        }
        let rendered = self.render(template, found, &pass.env)?;
        let reads_cluster = rendered.reads.iter().any(|d| !matches!(d, Dependency::File(_)));
        pass.reads.extend(rendered.reads);
        let Some(text) = rendered.text else {
            let only_files = rendered.missing.iter().all(|d| matches!(d, Dependency::File(_)));
            if let Some(file) = rendered.missing.first().filter(|_| only_files && pass.missing.is_empty()) {
                // Nothing else will create the file.
                return Err(format!("{file} does not exist").into());
            }
            pass.missing.extend(rendered.missing);
            return Ok(());
        };
        if is_env && rendered.binary.is_some() {
            return Err("the output is not UTF-8, which env = true requires".to_owned().into());
        }
        let bytes = rendered.binary.as_deref().unwrap_or(text.as_bytes());
        let digest = digest(bytes);
        let before = pass.record.get(&template.dest_path);
        let is_new = before != Some(&digest);
        let write = match when {
            When::Start(Files::Anew) => is_new,
            When::Start(Files::Keep) if self.is_lost(template) => is_new,
            When::Start(Files::Keep) => is_new && before.is_some() && !is_once,
            When::Running | When::Reloading | When::Acting => is_new && reads_cluster && !is_once,
        };
        let must_wait = match when {
            When::Running => template.change_mode != Some(ChangeMode::Noop),
            When::Reloading => super::rolling::is_disruptive(template),
            When::Start(_) | When::Acting => false,
        };
        if is_env {
            pass.env.extend(floe_template::parse_env_file(&text)?);
        }
        if write && must_wait {
            pass.due.push(place);
            return Ok(());
        }
        if write {
            let path = self.env.substitute(&template.dest_path);
            let written = self.folders.write(&path, bytes, attributes(template));
            written.map_err(|e| LaunchError { words: e.to_string(), fatal: !e.wants_room() })?;
            crash::point("start: a template is written");
            if !when.is_start() {
                pass.changed.push(place);
            }
        }
        if write || before.is_none() {
            pass.record.insert(template.dest_path.clone(), digest);
        }
        Ok(())
    }

    /// Whether the file that an earlier start wrote is gone.
    fn is_lost(&self, template: &Template) -> bool {
        self.secrets_are_new && self.folders.is_secret(&self.env.substitute(&template.dest_path))
    }

    /// Removes the entries for lost files from the record before a start.
    pub(super) fn left_of(&self, mut record: Record) -> Record {
        for template in self.templates.iter().filter(|t| self.is_lost(t)) {
            record.remove(&template.dest_path);
            record.remove(&script_ran(template));
        }
        record
    }

    fn render(&self, template: &Template, found: &BTreeMap<Dependency, Found>, env: &TaskEnv) -> Result<Rendered, String> {
        let source = if template.source_path.is_empty() {
            template.embedded_tmpl.clone()
        } else {
            let path = self.env.substitute(&template.source_path);
            let source = self.folders.read(&path, MAX_SOURCE_BYTES).map_err(|e| e.to_string())?;
            source.ok_or_else(|| format!("source {path:?} does not exist"))?
        };
        let delimiters = Delimiters { left: template.left_delim.clone(), right: template.right_delim.clone() };
        let style = Style { delimiters, error_on_missing_key: template.err_missing_key == Some(true) };
        let mut values =
            Values { env: env.with_node(), has_vault_token: self.has_vault_token, stores: self.stores.clone(), found: found.clone() };
        let mut files = 0;
        loop {
            let rendered = floe_template::render(&source, &style, &values).map_err(|e| e.to_string())?;
            let unread = |d: &Dependency| matches!(d, Dependency::File(_)) && !values.found.contains_key(d);
            let wanted: Vec<Dependency> = rendered.missing.iter().filter(|d| unread(d)).cloned().collect();
            if wanted.is_empty() {
                return Ok(rendered);
            }
            files += wanted.len();
            if files > MAX_FILES {
                return Err(format!("it reads more than {MAX_FILES} files"));
            }
            for dependency in wanted {
                let Dependency::File(path) = &dependency else { continue };
                let text = self.folders.read(path, MAX_FILE_BYTES).map_err(|e| e.to_string())?;
                values.found.insert(dependency, text.map_or(Found::Absent, |t| Found::File(t.into())));
            }
        }
    }
}

fn attributes(template: &Template) -> Attributes {
    let id = |n: Option<i64>| n.and_then(|n| u32::try_from(n).ok());
    let mode = u32::from_str_radix(template.perms.trim_start_matches("0o"), 8).unwrap_or(0o644);
    Attributes { mode, uid: id(template.uid), gid: id(template.gid) }
}

fn digest(text: impl AsRef<[u8]>) -> String {
    Sha256::digest(text).iter().map(|b| format!("{b:02x}")).collect()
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

    fn stencil(root: &std::path::Path, templates: Vec<Template>) -> Stencil {
        let own = root.join("t");
        std::fs::create_dir_all(own.join("local")).unwrap();
        let folders = Folders { root: root.to_owned(), own, seen: floe_tasks::env::Paths::default() };
        Stencil { env: TaskEnv::default(), templates, folders, secrets_are_new: false, has_vault_token: false, stores: BTreeMap::new() }
    }

    fn known(value: Option<&str>) -> BTreeMap<Dependency, Found> {
        let items: StringMap = value.into_iter().map(|v| ("k".to_owned(), v.to_owned())).collect();
        let variable = VariableItems { namespace: "default".into(), create_index: 1, modify_index: 1, items };
        let found = if value.is_some() { Found::Variable(Arc::new(variable)) } else { Found::Absent };
        [(Dependency::Variable("nomad/jobs/j".to_owned()), found)].into()
    }

    const READS: &str = "{{ with nomadVar \"nomad/jobs/j\" }}{{ .k }}{{ end }}";

    #[test]
    fn a_start_waits_with_what_misses_something_and_writes_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let stencil = stencil(
            dir.path(),
            vec![template(READS, "local/a"), template("fixed", "local/b"), template("{{ file \"local/a\" }}!", "local/c")],
        );
        let at = |name: &str| std::fs::read_to_string(dir.path().join("t/local").join(name)).ok();
        let pass = stencil.pass(&Record::new(), &BTreeMap::new(), When::Start(Files::Anew)).unwrap();
        assert_eq!((pass.missing.len(), at("a"), at("b").as_deref()), (2, None, Some("fixed")));
        std::fs::write(dir.path().join("t/local/b"), "the task was here").unwrap();
        let pass = stencil.pass(&pass.record, &known(Some("one")), When::Start(Files::Anew)).unwrap();
        assert!(pass.missing.is_empty() && pass.record.len() == 3);
        assert_eq!((at("a").as_deref(), at("b").as_deref(), at("c").as_deref()), (Some("one"), Some("the task was here"), Some("one!")));
    }

    #[test]
    fn what_changed_is_written_and_the_last_good_stays() {
        let dir = tempfile::tempdir().unwrap();
        let once = Template { once: Some(true), ..template(READS, "local/once") };
        let stencil = stencil(dir.path(), vec![template(READS, "local/a"), once, template("fixed", "local/b")]);
        let at = |name: &str| std::fs::read_to_string(dir.path().join("t/local").join(name)).unwrap();
        let first = stencil.pass(&Record::new(), &known(Some("one")), When::Start(Files::Anew)).unwrap();
        let same = stencil.pass(&first.record, &known(Some("one")), When::Acting).unwrap();
        assert!(same.changed.is_empty() && same.record == first.record);
        let second = stencil.pass(&first.record, &known(Some("two")), When::Acting).unwrap();
        assert_eq!((second.changed.as_slice(), at("a").as_str(), at("once").as_str()), ([0].as_slice(), "two", "one"));
        for found in [known(None), BTreeMap::new()] {
            let gone = stencil.pass(&second.record, &found, When::Acting).unwrap();
            assert!(gone.changed.is_empty() && gone.missing.len() == 1 && gone.record == second.record);
        }
        assert_eq!(at("a"), "two");
        // A restart keeps the task's modifications, and writes only output that has changed.
        std::fs::write(dir.path().join("t/local/a"), "the task was here").unwrap();
        stencil.pass(&second.record, &known(Some("two")), When::Start(Files::Keep)).unwrap();
        assert_eq!(at("a"), "the task was here");
        stencil.pass(&second.record, &known(Some("three")), When::Start(Files::Keep)).unwrap();
        assert_eq!((at("a").as_str(), at("once").as_str()), ("three", "one"));
    }

    #[test]
    fn a_file_belongs_to_whom_its_template_says() {
        let dir = tempfile::tempdir().unwrap();
        let owned = Template { uid: Some(4711), gid: Some(4712), perms: "0640".to_owned(), ..template("x", "local/a") };
        stencil(dir.path(), vec![owned, template("y", "local/b")])
            .pass(&Record::new(), &BTreeMap::new(), When::Start(Files::Anew))
            .unwrap();
        let of =
            |name: &str| std::fs::metadata(dir.path().join("t/local").join(name)).map(|m| (m.uid(), m.gid(), m.mode() & 0o777)).unwrap();
        assert_eq!((of("a"), of("b")), ((4711, 4712, 0o640), (0, 0, 0o644)));
    }

    /// Simulates a reboot, which loses the in-memory directory.
    #[test]
    fn secrets_that_are_gone_are_written_again_and_nothing_else_is() {
        let dir = tempfile::tempdir().unwrap();
        let mut stencil = stencil(dir.path(), vec![template("secret", "secrets/a"), template("plain", "local/b")]);
        std::fs::create_dir_all(dir.path().join("t/secrets")).unwrap();
        let at = |name: &str| std::fs::read_to_string(dir.path().join("t").join(name)).ok();
        let first = stencil.pass(&Record::new(), &BTreeMap::new(), When::Start(Files::Anew)).unwrap();
        std::fs::remove_file(dir.path().join("t/secrets/a")).unwrap();
        std::fs::write(dir.path().join("t/local/b"), "the task was here").unwrap();
        let keep = When::Start(Files::Keep);
        stencil.pass(&stencil.left_of(first.record.clone()), &BTreeMap::new(), keep).unwrap();
        assert_eq!(at("secrets/a"), None);
        stencil.secrets_are_new = true;
        let again = stencil.pass(&stencil.left_of(first.record.clone()), &BTreeMap::new(), keep).unwrap();
        assert_eq!((at("secrets/a").as_deref(), at("local/b").as_deref()), (Some("secret"), Some("the task was here")));
        assert_eq!(again.record, first.record);
    }

    #[test]
    fn what_fails_before_the_start_fails_it_and_later_only_warns() {
        let dir = tempfile::tempdir().unwrap();
        let stencil = stencil(dir.path(), vec![template("{{ with nomadVar \"nomad/jobs/j\" }}{{ parseInt .k }}{{ end }}", "local/a")]);
        let pass = stencil.pass(&Record::new(), &known(Some("1")), When::Start(Files::Anew)).unwrap();
        let failed = stencil.pass(&pass.record, &known(Some("hush")), When::Acting).unwrap();
        assert!(failed.changed.is_empty() && failed.failures.len() == 1 && !failed.failures.concat().contains("hush"), "{failed:?}");
        assert!(stencil.pass(&Record::new(), &known(Some("hush")), When::Start(Files::Anew)).is_err());
    }

    #[test]
    fn the_environment_is_made_in_order_and_sources_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let env = Template { envvars: Some(true), ..template("A={{ with nomadVar \"nomad/jobs/j\" }}{{ .k }}{{ end }}", "local/env") };
        let source = Template { source_path: "local/source".to_owned(), ..template("", "local/a") };
        let mut stencil = stencil(dir.path(), vec![env, source]);
        std::fs::write(dir.path().join("t/local/source"), "<{{ mustEnv \"A\" }}>").unwrap();
        let start = When::Start(Files::Anew);
        assert_eq!(
            stencil.pass(&Record::new(), &BTreeMap::new(), start).unwrap().missing.len(),
            1,
            "what waits for the environment waits, too"
        );
        let pass = stencil.pass(&Record::new(), &known(Some("one")), start).unwrap();
        assert_eq!(pass.env.vars().get("A").map(String::as_str), Some("one"));
        assert_eq!(std::fs::read_to_string(dir.path().join("t/local/a")).unwrap(), "<one>");
        stencil.templates = vec![Template { source_path: "local/none".to_owned(), ..template("", "local/a") }];
        assert!(stencil.pass(&Record::new(), &BTreeMap::new(), start).unwrap_err().words.contains("does not exist"));
        stencil.templates = vec![template("{{ file \"local/none\" }}{{ file \"local/nor\" }}", "local/a")];
        assert!(stencil.pass(&Record::new(), &BTreeMap::new(), start).unwrap_err().words.contains("file local/none does not exist"));
        stencil.templates = vec![template("{{ file \"../../etc/passwd\" }}", "local/a")];
        assert!(stencil.pass(&Record::new(), &BTreeMap::new(), start).unwrap_err().words.contains("not below the task's directory"));
        let many = (0..=MAX_FILES).map(|n| format!("{{{{ file \"f{n}\" }}}}")).collect::<String>();
        stencil.templates = vec![template(&many, "local/a")];
        assert!(stencil.pass(&Record::new(), &BTreeMap::new(), start).unwrap_err().words.contains("more than 64 files"));
    }
}
