//! Volumes, bind mounts and tmpfs mounts.

use super::Service;
use crate::{
    Entry,
    directories::{below, join},
    hcl::{Block, config_string, string},
    mount::{Mount, Origin},
    project::Share,
};
use floe_model::container::network_volume::split_options;
use std::collections::BTreeMap;

/// A writable directory that is mounted below one of these holds configuration. Anywhere else it may hold data.
const CONFIG_TARGETS: &[&str] = &["/etc/", "/docker-entrypoint", "/usr/local/etc/", "/usr/share/nginx/"];
/// A directory with one of these in its name holds data, even in the build context.
const DATA_NAMES: &[&str] = &["data", "db", "upload", "storage", "media", "logs", "backup", "cache"];
/// A missing source with one of these endings was meant to be a file.
const FILE_ENDINGS: &str =
    "yml yaml json toml conf cnf cfg config ini env xml txt sh sql js py php rb pem crt key html properties template db sqlite sqlite3";

impl Mount {
    fn block(&self, kind: &str, source: &str) -> Block {
        let mut block = Block::new("mount").with("type", string(kind));
        if !source.is_empty() {
            block.set("source", config_string(source));
        }
        block.set("target", config_string(&self.target));
        if self.is_read_only {
            block.set("readonly", true);
        }
        block
    }

    /// `source` is an expression.
    fn volume(&self, source: &str, files: Option<String>) -> Block {
        let (mut block, mut options) = (self.block("volume", "").with("source", source), Block::new("volume_options"));
        if self.no_copy {
            options.set("no_copy", true);
        }
        self.subpath.iter().for_each(|path| options.set("subpath", config_string(path)));
        files.iter().for_each(|image| options.set("files", config_string(image)));
        block.push(options);
        block
    }
}

/// A bind mount of a file or directory that templates write.
pub(super) fn rendered(source: &str, target: &str, is_read_only: bool) -> Block {
    Mount { target: target.to_owned(), is_read_only, ..Mount::default() }.block("bind", source)
}

impl Service<'_> {
    pub(super) fn mounts(&mut self) {
        let mut created = Vec::new();
        let mut tmpfs = Vec::new();
        for mount in &self.outline.mounts {
            match &mount.origin {
                Origin::Anonymous => {
                    self.out.note(&mount.path, format!("an update empties each replica's {}; {}", mount.target, crate::basic::ADVICE));
                    self.config.push(mount.volume(&string(""), None));
                }
                Origin::Volume(name) => self.volume(mount, &config_string(name), None),
                Origin::PerReplica(name) => self.volume(mount, &format!("\"{name}.${{NOMAD_ALLOC_INDEX}}\""), None),
                Origin::Share(name, share) => self.share(mount, name, share),
                Origin::Node(path) => self.host_path(mount, path, &mut created),
                Origin::Project(path) => self.project_path(mount, path),
                Origin::Tmpfs { size, mode, further } if !further.is_empty() => {
                    let mut options = further.clone();
                    options.extend(size.map(|size| format!("size={size}")));
                    options.extend(mode.map(|mode| format!("mode={mode:o}")));
                    tmpfs.push(format!("{}:{}", mount.target, options.join(",")));
                }
                Origin::Tmpfs { size, mode, .. } => {
                    let (mut block, mut options) = (mount.block("tmpfs", ""), Block::new("tmpfs_options"));
                    size.iter().for_each(|size| options.set("size", size));
                    mode.iter().for_each(|mode| options.set("mode", mode));
                    block.push(options);
                    self.config.push(block);
                }
            }
        }
        self.set_list("volumes", &created);
        self.set_list("tmpfs", &tmpfs);
    }

    fn volume(&mut self, mount: &Mount, source: &str, files: Option<String>) {
        self.out.needs_node |= self.outline.count > 1;
        self.group.writes_volumes |= !mount.is_read_only;
        self.config.push(mount.volume(source, files));
    }

    /// Mounts an NFS or CIFS share. Its password moves into the service's variable.
    fn share(&mut self, mount: &Mount, name: &str, share: &Share) {
        let mut convert = |option: String| match option.split_once('=') {
            Some((key @ ("password" | "pass"), value)) => {
                format!("{key}={}", self.secret_reference(&format!("{name}_password"), value.to_owned()).trim_matches('"'))
            }
            _ => config_string(&option).strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or_default().to_owned(),
        };
        let list = split_options(&share.options).into_iter().map(&mut convert).collect::<Vec<_>>().join(",");
        let options = Block::new("options").with("type", string(&share.fs_type)).with("device", config_string(&share.device));
        let (mut driver, mut volume_options) = (Block::new("driver_config"), Block::new("volume_options"));
        driver.push(options.with("o", format!("\"{list}\"")));
        volume_options.push(driver);
        let mut block = mount.block("volume", name);
        block.push(volume_options);
        self.config.push(block);
    }

    /// The node creates the missing sources of `created`, which are entries of `volumes`.
    fn host_path(&mut self, mount: &Mount, path: &str, created: &mut Vec<String>) {
        if mount.is_engine_socket() && (self.project.input.options.is_strict || path.ends_with("/docker.sock")) {
            let advice =
                if self.project.input.options.all_keys { "; remove the mount, or leave the service out with x-floe.skip" } else { "" };
            return self.out.refuse(&mount.path, format!("nodes run no Docker daemon{advice}"));
        }
        if ["/etc/localtime", "/etc/timezone"].contains(&path) {
            return self.out.skip(&mount.path, "the time zone is UTC, unless environment sets TZ");
        }
        self.out.needs(&mount.path, format!("{path} is a path on the node, which needs client.images.host_paths"));
        if !mount.is_read_only && (self.group.backup.is_some() || self.project.extension.backup.is_some()) {
            self.out.note(&mount.path, format!("{path} is not a volume, so it is not backed up"));
        }
        if mount.creates && !looks_like_file(path, &mount.target) && !path.contains(':') && !mount.target.contains(':') {
            let options = [if mount.is_read_only { "ro" } else { "rw" }].into_iter().chain(mount.propagation.as_deref());
            return created.push(format!("{path}:{}:{}", mount.target, options.collect::<Vec<_>>().join(",")));
        }
        let mut block = mount.block("bind", path);
        mount.propagation.iter().for_each(|mode| block.push(Block::new("bind_options").with("propagation", string(mode))));
        self.config.push(block);
    }

    /// Converts a bind mount of a path beside the Compose file. The node does not have that path.
    fn project_path(&mut self, mount: &Mount, path: &str) {
        let (project, location) = (self.project, self.project.locate(path));
        if !project.input.options.copies_files && !location.has_record {
            return self.without_copy(mount, path, &location.volume);
        }
        let is_shared = project.overlapping(path).count() > 1 && project.overlapping(path).any(|(_, other)| !other.is_read_only);
        let is_excluded = project.copy_of(path).is_none();
        match project.input.files.read(path) {
            _ if is_excluded => {}
            Err(reason) => {
                return self
                    .out
                    .refuse(&mount.path, format!("{path}: {reason}; if the node does not need it, list it under x-floe.exclude"));
            }
            Ok(Entry::Missing) if looks_like_file(path, &mount.target) || !(mount.creates || location.exists) => {
                self.out.refuse(&mount.path, format!("{path} does not exist; create it"));
            }
            Ok(Entry::Missing) if !location.exists => self.out.note(&mount.path, format!("{path} does not exist here, so it starts empty")),
            Ok(entry) => {
                if !is_shared && !location.exists && self.without_volume(mount, path, entry) {
                    return;
                }
            }
        }
        let same_name = |(other, _): &(&str, &Mount)| *other != path && project.volume_names(other) == project.volume_names(path);
        if let Some((other, _)) = project.path_mounts().find(same_name) {
            self.out.refuse(&mount.path, format!("{path} and {other} would get the same volume; rename one"));
        }
        self.located(mount, path);
        let inner: BTreeMap<&str, &str> = project.path_mounts().filter_map(|(other, _)| Some((other, below(other, path)?))).collect();
        // A path that had a volume before the one around it was mounted.
        for (other, rest) in inner.iter().filter(|(other, _)| project.locate(other).volume != location.volume) {
            let nested = Mount { target: join(&mount.target, rest), ..mount.clone() };
            if self.outline.mounts.iter().all(|own| own.target != nested.target) {
                self.located(&nested, other);
            }
        }
        let prefixes = project.volume_names(path).map(|name| format!("{}.", name.trim_end_matches('.')));
        let is_hidden = |volume: &&String| {
            prefixes.iter().any(|prefix| volume.starts_with(prefix))
                && project.path_mounts().all(|(other, _)| project.locate(other).volume != **volume)
        };
        for volume in project.input.facts.volumes.iter().filter(is_hidden) {
            let text = format!(
                "it would not show the data of volume {volume}; keep a mount of that inner path, or stop its job and delete the volume"
            );
            if location.exists { self.out.note(&mount.path, text) } else { self.out.refuse(&mount.path, text) }
        }
    }

    /// Mounts templates or an empty volume, so that the job runs without a push of the files.
    fn without_copy(&mut self, mount: &Mount, path: &str, volume: &str) {
        let project = self.project;
        let entry = project.input.files.read(path).unwrap_or(Entry::Other);
        let has_ending = mount.target.rsplit('/').next().is_some_and(|name| name.contains('.'));
        let is_file = matches!(entry, Entry::File { .. }) || (matches!(entry, Entry::Other) && has_ending);
        if project.copy_of(path).is_some() && self.without_volume(mount, path, entry) {
            return;
        }
        if is_file {
            return self.out.skip(&mount.path, format!("the file {path}; mount a named volume on its directory, or use floe deploy"));
        }
        if project.has_files(path) {
            self.out.skip(&mount.path, format!("the files of {path}: the volume {volume} starts without them"));
        } else if looks_like_file(path, &mount.target) {
            self.out.refuse(&mount.path, format!("the file {path} does not exist; create it"));
        } else {
            self.out.note(&mount.path, format!("{path} becomes the volume {volume}"));
        }
        if project.overlapping(path).any(|(other, _)| other != path) {
            self.out.note(&mount.path, "its volume shares no files with the mounts of paths above or below it");
        }
        self.volume(mount, &config_string(volume), None);
    }

    fn located(&mut self, mount: &Mount, path: &str) {
        let location = self.project.locate(path);
        let mut copy = self.project.copy_of(path).filter(|_| !matches!(self.project.input.files.read(path), Ok(Entry::Missing)));
        if copy.take_if(|_| !location.has_record).is_some() && self.project.has_files(path) {
            self.out.skip(&mount.path, format!("the files of {path}: the volume {} from floe job convert keeps its own", location.volume));
        }
        if copy.is_some() && below(path, "").is_none() {
            self.out.note(&mount.path, format!("{path} is copied from outside the project"));
        }
        let has_env_file = |copy: &&crate::FileCopy| {
            copy.excluded.iter().all(|rest| rest != ".env")
                && matches!(self.project.input.files.read(&join(path, ".env")), Ok(Entry::File { .. }))
        };
        let has_env_file = copy.as_ref().is_some_and(|copy| has_env_file(&copy));
        if self.project.input.stage.is_some() && (has_env_file || (copy.is_some() && path.rsplit('/').next() == Some(".env"))) {
            self.out.refuse(
                &mount.path,
                "the stage would get production's .env in this mount; leave it out with x-floe.exclude, or mount it read-only",
            );
        } else if has_env_file {
            self.out.note(&mount.path, "its .env is copied too, unencrypted; x-floe.exclude leaves it out");
        }
        let files = copy.as_ref().map(|copy| self.project.pinned(&copy.reference()));
        self.out.copies.extend(copy.filter(|copy| !self.out.copies.contains(copy)));
        let mount = Mount { subpath: Some(location.subpath).filter(|path| !path.is_empty()), ..mount.clone() };
        self.volume(&mount, &config_string(&location.volume), files);
    }

    /// Handles a path that templates or the image provide, which keeps a job file self-contained. Returns false for any other.
    fn without_volume(&mut self, mount: &Mount, path: &str, entry: Entry) -> bool {
        let is_directory = !self.project.input.options.copies_files && matches!(entry, Entry::Directory(_));
        let is_config = mount.is_read_only || CONFIG_TARGETS.iter().any(|prefix| mount.target.starts_with(prefix));
        let source = if self.suits_template(path, entry, mount.is_read_only) {
            self.mounted_file(path, &mount.path)
        } else if is_directory && is_config {
            self.directory_templates(if path.is_empty() { "." } else { path })
        } else {
            None
        };
        if let Some(source) = source {
            self.config.push(rendered(&source, &mount.target, mount.is_read_only));
            if !mount.is_read_only {
                self.out.note(&mount.path, format!("the task gets a copy of {path}; what it writes there is lost at an update"));
            }
            return true;
        }
        let last = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        let is_code = is_directory
            && self.project.has_files(path)
            && !DATA_NAMES.iter().any(|name| last.contains(name))
            && self.outline.build_context.as_ref().is_some_and(|context| context.is_empty() || below(path, context).is_some());
        if is_code {
            self.out
                .skip(&mount.path, "it is part of the build context, so the image should contain it; if it holds data, use a named volume");
        }
        is_code
    }
}

fn looks_like_file(source: &str, target: &str) -> bool {
    [source, target].iter().all(|path| {
        let (stem, ending) = path.rsplit('/').next().and_then(|name| name.rsplit_once('.')).unwrap_or_default();
        path.ends_with("Caddyfile") || ending == "env" || (!stem.is_empty() && FILE_ENDINGS.split(' ').any(|known| known == ending))
    })
}
