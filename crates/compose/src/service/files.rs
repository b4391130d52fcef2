//! Templates that give a task its secrets, its configs and the project's small files.

use super::{Service, mounts::rendered};
use crate::{
    Entry, Error, Item,
    hcl::{Block, long_string, string},
    node::{Fields, Node},
    project::Content,
    secret,
};
use floe_model::stage::ALL_STAGES_SUFFIX;

/// The most text that one mount may add to a job.
const MAX_MOUNT_BYTES: usize = 256 << 10;
/// A variable has to hold several such files, and their earlier versions.
const MAX_SECRET_BYTES: usize = 8 << 10;
/// The most files and directories of one mount.
const MAX_MOUNT_ENTRIES: usize = 64;

#[derive(Default)]
pub(super) struct Ownership {
    mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
}

/// The name of the file from which a template with this destination was made.
pub fn template_name(destination: &str) -> &str {
    destination.split_once('-').map_or(destination, |(_, name)| name)
}

/// A text file of the project.
struct File {
    path: String,
    text: String,
    mode: u32,
    is_inside: bool,
}

impl File {
    fn new(path: &str, entry: Entry) -> Option<Self> {
        let Entry::File { bytes, mode, is_inside } = entry else { return None };
        let text = String::from_utf8(bytes).ok().filter(|text| text.len() <= MAX_MOUNT_BYTES && !text.contains('\0'))?;
        Some(Self { path: path.to_owned(), text, mode, is_inside })
    }

    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    fn is_secret(&self) -> bool {
        self.name().ends_with(".env") || secret::is_secret_name(self.name()) || self.text.contains("PRIVATE KEY-----")
    }
}

impl Service<'_> {
    pub(super) fn secrets_and_configs(&mut self) -> Result<(), Error> {
        for (key, declared, directory) in [("secrets", &self.project.secrets, "/run/secrets/"), ("configs", &self.project.configs, "/")] {
            for node in self.fields.list(key) {
                let place = node.path.clone();
                let (name, mut fields) = if node.is_map() {
                    let mut fields = node.fields()?;
                    (fields.required("source")?, fields)
                } else {
                    (node.str()?.to_owned(), Fields::default())
                };
                let content = declared.get(&name).ok_or_else(|| Error::new(&place, format!("{name:?} is not declared under {key}")))?;
                let target = fields.string("target")?.unwrap_or_else(|| name.clone());
                let target = if target.starts_with('/') { target } else { format!("{directory}{target}") };
                let (uid, gid) = (fields.parse("uid", Node::number)?, fields.parse("gid", Node::number)?);
                let ownership = Ownership { mode: fields.parse("mode", Node::mode)?, uid, gid };
                self.out.skip_rest(fields);
                self.out.budget.spend(if let Content::Text(text) = content { text.value.len() } else { 0 }, &place)?;
                let source = match content {
                    Content::File(path) if key == "configs" => self.file_template(path, &place, &ownership),
                    Content::Text(text) if key == "configs" && !text.is_secret && !secret::has_credentials(&text.value) => {
                        let destination = self.destination("local", &name);
                        self.add_template(&destination, literal(&text.value, long_string(&text.value)), &ownership);
                        Some(destination)
                    }
                    Content::File(path) => self.secret_file(path, &place).map(|item| self.secret_template(&name, item, &ownership)),
                    Content::Text(text) => Some(self.secret_template(&name, Item::Value(text.value.clone()), &ownership)),
                    Content::External => Some(self.secret_template(&name, Item::External, &ownership)),
                };
                source.into_iter().for_each(|source| self.config.push(rendered(&source, &target, true)));
            }
        }
        Ok(())
    }

    fn secret_file(&mut self, path: &str, place: &str) -> Option<Item> {
        let input = self.project.input;
        if !input.options.stores_secrets {
            return Some(Item::File(path.to_owned()));
        }
        let own = self.secret_path(path, place)?;
        self.text_file(&own, place).map(|file| Item::Value(file.text))
    }

    /// The file that has a secret for this deploy. A stage must have one of its own.
    fn secret_path(&mut self, path: &str, place: &str) -> Option<String> {
        let input = self.project.input;
        let Some(stage) = input.stage else { return Some(path.to_owned()) };
        let own = crate::stage_files(path, input.stage).find(|own| !matches!(input.files.read(own), Ok(Entry::Missing)));
        if own.is_none() {
            let advice = format!("write {path}.{stage}, or for all stages {path}.{ALL_STAGES_SUFFIX}");
            self.out.refuse(place, format!("the stage would get production's secret {path}; {advice}"));
        }
        own
    }

    fn text_file(&mut self, path: &str, place: &str) -> Option<File> {
        let found = self.project.input.files.read(path).and_then(|entry| match entry {
            Entry::Missing => Err("the file does not exist".to_owned()),
            entry => File::new(path, entry)
                .ok_or_else(|| format!("expected UTF-8 text of up to {} KiB; mount it under volumes", MAX_MOUNT_BYTES >> 10)),
        });
        let file = found.map_err(|reason| self.out.refuse(place, format!("{path}: {reason}"))).ok()?;
        // The conversion fails after this service, when it checks the budget.
        self.out.budget.take(file.text.len()).then_some(file)
    }

    /// Whether a mounted file becomes a template. In a release only a small secret does, which its variable keeps encrypted.
    pub(super) fn suits_template(&self, path: &str, entry: Entry, is_read_only: bool) -> bool {
        File::new(path, entry).is_some_and(|file| {
            if self.project.input.options.copies_files {
                is_read_only && file.is_secret() && file.text.len() <= MAX_SECRET_BYTES
            } else {
                is_read_only || !file.text.is_empty()
            }
        })
    }

    /// Like [`Self::file_template`], for a mount. A private file keeps its mode, because programs such as OpenSSH insist on it.
    pub(super) fn mounted_file(&mut self, path: &str, place: &str) -> Option<String> {
        let file = self.text_file(path, place)?;
        let input = self.project.input;
        let mut mode = Some(file.mode).filter(|mode| input.options.copies_files && mode & 0o004 == 0);
        let job = &self.outline.job;
        let key = (job.clone(), template_name(&self.destination("", file.name())).to_owned());
        if let Some(mode) = mode.take_if(|_| input.facts.open_files.contains(&key)) {
            self.out
                .note(place, format!("every user of the running service may read it; to get its mode {mode:o}, stop the job {job} first"));
        }
        self.file_template(path, place, &Ownership { mode, ..Ownership::default() })
    }

    /// Adds a template for a file and returns its destination, or reports the key at `place` as not carried over.
    pub(super) fn file_template(&mut self, path: &str, place: &str, ownership: &Ownership) -> Option<String> {
        let mut file = self.text_file(path, place)?;
        if file.is_secret() && self.project.input.stage.is_some() {
            let own = self.secret_path(path, place)?;
            file.text = self.text_file(&own, place)?.text;
        }
        let destination = self.destination(if file.is_secret() { "secrets" } else { "local" }, file.name());
        self.add_file(&file, &destination, ownership);
        Some(destination)
    }

    /// Adds templates for a directory and returns their directory, if it has files and all of them are small text files.
    pub(super) fn directory_templates(&mut self, path: &str) -> Option<String> {
        let root = path.trim_end_matches('/');
        let (mut pending, mut files, mut entries) = (vec![root.to_owned()], Vec::new(), 0);
        while let Some(path) = pending.pop() {
            match self.project.input.files.read(&path).ok()? {
                Entry::Directory(names) => {
                    entries += names.len();
                    if entries > MAX_MOUNT_ENTRIES || names.iter().any(|name| name.contains("${")) {
                        return None;
                    }
                    pending.extend(names.iter().rev().map(|name| format!("{path}/{name}")));
                }
                entry => files.push(File::new(&path, entry)?),
            }
        }
        let bytes = files.iter().map(|file| file.text.len()).sum::<usize>();
        if files.is_empty() || bytes > MAX_MOUNT_BYTES || !self.out.budget.take(bytes) {
            return None;
        }
        let parent = if files.iter().any(File::is_secret) { "secrets" } else { "local" };
        let directory = self.destination(parent, root.rsplit('/').next().unwrap_or_default());
        for file in &files {
            self.add_file(file, &format!("{directory}{}", file.path.strip_prefix(root).unwrap_or_default()), &Ownership::default());
        }
        Some(directory)
    }

    fn add_file(&mut self, file: &File, destination: &str, ownership: &Ownership) {
        let ownership = Ownership { mode: ownership.mode.or((file.mode & 0o100 != 0).then_some(0o755)), ..*ownership };
        let options = self.project.input.options;
        let template = if file.is_inside && !file.is_secret() && !options.copies_files {
            literal(&file.text, format!("file({})", string(file.path.trim_start_matches("./"))))
        } else if file.is_secret() || secret::has_credentials(&file.text) {
            self.item_template(
                file.name(),
                if options.stores_secrets { Item::Value(file.text.clone()) } else { Item::File(file.path.clone()) },
            )
        } else {
            literal(&file.text, long_string(&file.text))
        };
        self.add_template(destination, template, &ownership);
    }

    fn secret_template(&mut self, name: &str, item: Item, ownership: &Ownership) -> String {
        let (destination, template) = (self.destination("secrets", name), self.item_template(name, item));
        self.add_template(&destination, template, ownership);
        destination
    }

    fn item_template(&mut self, name: &str, item: Item) -> Block {
        let key = self.add_item(name, item);
        let data = format!("{{{{ with nomadVar \"{}\" }}}}{{{{ .{key} }}}}{{{{ end }}}}", self.variable.path);
        Block::new("template").with("data", string(&data))
    }

    /// A path below `parent` that no other template of the task has.
    fn destination(&self, parent: &str, name: &str) -> String {
        let name: String = name.chars().map(|c| if c.is_ascii_alphanumeric() || "_.-".contains(c) { c } else { '_' }).collect();
        format!("{parent}/{}-{name}", self.templates.len() + 1)
    }

    fn add_template(&mut self, destination: &str, mut template: Block, ownership: &Ownership) {
        template.set("destination", string(destination));
        ownership.mode.into_iter().for_each(|mode| template.set("perms", string(&format!("{mode:04o}"))));
        ownership.uid.into_iter().for_each(|uid| template.set("uid", uid));
        ownership.gid.into_iter().for_each(|gid| template.set("gid", gid));
        self.templates.push(template);
    }
}

/// A template that renders `text` unchanged, because its delimiters do not occur in it. `data` is the expression for that text.
fn literal(text: &str, data: String) -> Block {
    let mut left = "<<floe".to_owned();
    while text.contains(&left) {
        left.push('_');
    }
    // A template must not be empty.
    let data = if text.is_empty() { string(&format!("{left} \"\" floe>>")) } else { data };
    Block::new("template").with("data", data).with("left_delimiter", string(&left)).with("right_delimiter", string("floe>>"))
}
