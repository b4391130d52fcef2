//! Volumes, bind mounts and tmpfs mounts.

use super::{Service, files::Ownership};
use crate::{
    Entry, Error,
    hcl::{Block, config_string, string},
    node::Node,
    project::{Share, Volume, label},
};
use floe_model::container::network_volume::split_options;

/// A writable directory that is mounted below one of these holds configuration. Anywhere else it may hold data.
const CONFIG_TARGETS: &[&str] = &["/etc/", "/docker-entrypoint", "/usr/local/etc/", "/usr/share/nginx/"];
/// A directory with one of these in its name holds data, even in the build context.
const DATA_NAMES: &[&str] = &["data", "db", "upload", "storage", "media", "logs", "backup", "cache"];
/// Short options that change nothing here.
const NEUTRAL_OPTIONS: &[&str] = &["", "rw", "z", "Z", "cached", "delegated", "consistent", "private", "rprivate"];

#[derive(Default)]
struct Mount {
    path: String,
    is_bind: bool,
    source: String,
    target: String,
    is_read_only: bool,
    no_copy: bool,
    propagation: Option<String>,
}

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
        if self.no_copy {
            block.push(Block::new("volume_options").with("no_copy", true));
        }
        block
    }
}

/// A bind mount of a file or directory that templates write.
pub(super) fn rendered(source: &str, target: &str, is_read_only: bool) -> Block {
    Mount { target: target.to_owned(), is_read_only, ..Mount::default() }.block("bind", source)
}

impl Service<'_> {
    pub(super) fn mounts(&mut self) -> Result<(), Error> {
        let mut tmpfs = Vec::new();
        for node in self.fields.list("tmpfs") {
            let (target, options) = node.str()?.split_once(':').unwrap_or((node.str()?, ""));
            let options = options.split(',').filter(|option| !["", "rw", "nosuid", "nodev", "noexec"].contains(option));
            let (kept, others): (Vec<_>, Vec<_>) = options.partition(|option| option.starts_with("size=") || option.starts_with("mode="));
            others.iter().for_each(|option| self.out.skip(&node.path, format!("the option {option}")));
            tmpfs.push(if kept.is_empty() { target.to_owned() } else { format!("{target}:{}", kept.join(",")) });
        }
        self.set_list("tmpfs", &tmpfs);
        for node in self.fields.list("volumes") {
            let mount = if node.is_map() { self.long_mount(node)? } else { Some(self.short_mount(&node)?) };
            let Some(mount) = mount else { continue };
            match mount.source.chars().next() {
                _ if !mount.target.starts_with('/') => return Err(Error::new(mount.path, "the path in the container must be absolute")),
                _ if !mount.is_bind => self.volume(&mount)?,
                Some('/') => self.host_path(&mount),
                _ => self.project_path(&mount),
            }
        }
        Ok(())
    }

    fn short_mount(&mut self, node: &Node) -> Result<Mount, Error> {
        let (source, target, options) = match *node.str()?.split(':').collect::<Vec<_>>() {
            [target] => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() && target.starts_with('/') => (source, target, options),
            _ => return Err(node.error("expected SOURCE:TARGET[:OPTIONS]")),
        };
        let (path, is_bind) = (node.path.clone(), source.starts_with(['.', '/', '~']));
        let mut mount = Mount { path, is_bind, source: source.to_owned(), target: target.to_owned(), ..Mount::default() };
        for option in options.split(',').filter(|option| !NEUTRAL_OPTIONS.contains(option)) {
            match option {
                "ro" => mount.is_read_only = true,
                "nocopy" => mount.no_copy = true,
                "slave" | "rslave" | "shared" | "rshared" => mount.propagation = Some(option.to_owned()),
                _ => self.out.skip(&node.path, format!("the option {option}")),
            }
        }
        Ok(mount)
    }

    /// Returns `None` for a mount that needs nothing more.
    fn long_mount(&mut self, node: Node) -> Result<Option<Mount>, Error> {
        let mut fields = node.fields()?;
        let kind = fields.required("type")?;
        let (mut bind, mut volume, mut tmpfs) = (fields.map("bind")?, fields.map("volume")?, fields.map("tmpfs")?);
        let mount = Mount {
            path: fields.path.clone(),
            is_bind: kind == "bind",
            source: fields.string("source")?.unwrap_or_default(),
            target: fields.required("target")?,
            is_read_only: fields.flag("read_only")?,
            no_copy: volume.flag("nocopy")?,
            propagation: bind.string("propagation")?,
        };
        match kind.as_str() {
            "bind" | "volume" => {}
            "tmpfs" => {
                let (mut block, mut options) = (mount.block("tmpfs", ""), Block::new("tmpfs_options"));
                tmpfs.parse("size", Node::bytes)?.into_iter().for_each(|size| options.set("size", size));
                tmpfs.parse("mode", Node::mode)?.into_iter().for_each(|mode| options.set("mode", mode));
                block.push(options);
                self.config.push(block);
            }
            _ => self.out.skip(&mount.path, format!("a mount of type {kind}")),
        }
        [fields, bind, volume, tmpfs].into_iter().for_each(|fields| self.out.skip_rest(fields));
        Ok(["bind", "volume"].contains(&kind.as_str()).then_some(mount))
    }

    fn volume(&mut self, mount: &Mount) -> Result<(), Error> {
        let name = match self.project.volumes.get(&mount.source) {
            Some(Volume { name, share: Some(share) }) => {
                self.share(mount, name, share);
                return Ok(());
            }
            Some(volume) => volume.name.clone(),
            // Compose keeps an anonymous volume when it recreates the container, so this one gets a name.
            None if mount.source.is_empty() && self.count == 1 => format!("{}_{}_{}", self.project.name, self.name, label(&mount.target)),
            None if mount.source.is_empty() => {
                self.out.note(&mount.path, "each replica has its own volume, which is emptied when its allocation is replaced");
                String::new()
            }
            None => return Err(Error::new(&mount.path, format!("the volume {:?} is not declared under volumes", mount.source))),
        };
        self.out.needs_node |= self.count > 1 && !name.is_empty();
        self.config.push(mount.block("volume", &name));
        Ok(())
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
        // A share is never filled from the image, so `nocopy` needs no block.
        let mut block = Mount { target: mount.target.clone(), is_read_only: mount.is_read_only, ..Mount::default() }.block("volume", name);
        block.push(volume_options);
        self.config.push(block);
    }

    fn host_path(&mut self, mount: &Mount) {
        if mount.source.ends_with("/docker.sock") {
            return self.out.skip(&mount.path, "nodes run no Docker daemon");
        }
        if ["/etc/localtime", "/etc/timezone"].contains(&mount.source.as_str()) {
            return self.out.skip(&mount.path, "set TZ in the task's env");
        }
        let mut block = mount.block("bind", &mount.source);
        mount.propagation.iter().for_each(|mode| block.push(Block::new("bind_options").with("propagation", string(mode))));
        self.config.push(block);
        self.out.note(&mount.path, format!("{} must exist on the node, which needs client.images.host_paths", mount.source));
    }

    /// Converts a bind mount of a path beside the Compose file. The node does not have that path.
    fn project_path(&mut self, mount: &Mount) {
        let entry = self.project.input.files.read(&mount.source).unwrap_or(Entry::Other);
        if !mount.is_read_only && matches!(&entry, Entry::File { bytes, .. } if bytes.is_empty()) {
            let advice = "an empty, writable file holds data, which only a volume keeps; mount a named volume on its directory";
            return self.out.skip(&mount.path, advice);
        }
        if matches!(entry, Entry::File { .. }) {
            if let Some(file) = self.file_template(&mount.source, &mount.path, &Ownership::default()) {
                self.config.push(rendered(&file, &mount.target, mount.is_read_only));
                self.note_lost_changes(mount);
            }
            return;
        }
        let is_config = mount.is_read_only || CONFIG_TARGETS.iter().any(|prefix| mount.target.starts_with(prefix));
        if is_config && let Some(directory) = self.directory_templates(&mount.source) {
            self.config.push(rendered(&directory, &mount.target, mount.is_read_only));
            self.note_lost_changes(mount);
            return;
        }
        let has_files = matches!(&entry, Entry::Directory(names) if !names.is_empty());
        let context = self.build_context.as_deref().map(components);
        let last = components(&mount.source).last().map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        if has_files
            && !DATA_NAMES.iter().any(|name| last.contains(name))
            && context.is_some_and(|context| components(&mount.source).starts_with(&context))
        {
            self.out
                .skip(&mount.path, "it is part of the build context, so the image should contain it; if it holds data, use a named volume");
        } else if matches!(entry, Entry::Other) && mount.target.rsplit('/').next().is_some_and(|name| name.contains('.')) {
            self.out.skip(&mount.path, format!("{} cannot become a template; put it into the image, or use an artifact", mount.source));
        } else {
            // The name follows from the path, so that services which share a directory share the volume.
            let parts: Vec<String> =
                components(&mount.source).iter().map(|part| part.replace("..", "parent").replace('~', "home")).collect();
            let keep =
                |c: char| if c.is_ascii_alphanumeric() || "_.-".contains(c) { c.to_string() } else { format!("-{:x}", u32::from(c)) };
            let name = format!("{}_dir.{}", self.project.name, parts.join(".").chars().map(keep).collect::<String>());
            let advice =
                if matches!(entry, Entry::Missing) { "" } else { "; copy its files to DATA_DIR/named_volumes/NAMESPACE on the node" };
            self.out.note(&mount.path, format!("{} becomes the volume {name}, which starts without its files{advice}", mount.source));
            self.out.needs_node |= self.count > 1;
            self.config.push(mount.block("volume", &name));
        }
    }

    fn note_lost_changes(&mut self, mount: &Mount) {
        if !mount.is_read_only {
            self.out.note(&mount.path, format!("the task gets a copy of {}; what it writes there is lost at an update", mount.source));
        }
    }
}

fn components(path: &str) -> Vec<&str> {
    path.split('/').filter(|part| !["", "."].contains(part)).collect()
}
