//! Reads what a service mounts. All services are read before any is converted, because they share directories and volumes.

use crate::{
    Conversion, Error, Input,
    directories::{below, normalize},
    node::{Fields, Node},
    project::{Project, Share},
};

/// Short options that change nothing here.
const NEUTRAL_OPTIONS: &[&str] = &["", "rw", "z", "Z", "cached", "delegated", "consistent", "private", "rprivate"];

#[derive(Clone, Default)]
pub(crate) enum Origin {
    /// An unnamed volume, until its service names it.
    #[default]
    Anonymous,
    Volume(String),
    /// A volume for each replica, whose index follows this name.
    PerReplica(String),
    Share(String, Share),
    Node(String),
    /// A normalized path on the caller's machine, relative to the project unless it starts with `~`.
    Project(String),
    Tmpfs {
        /// The options that a `mount` block lacks.
        further: Vec<String>,
        size: Option<u64>,
        mode: Option<u32>,
    },
}

#[derive(Clone, Default)]
pub(crate) struct Mount {
    /// The key's path, for messages.
    pub(crate) path: String,
    pub(crate) origin: Origin,
    pub(crate) target: String,
    pub(crate) is_read_only: bool,
    pub(crate) no_copy: bool,
    pub(crate) subpath: Option<String>,
    /// Whether a missing source is created as a directory.
    pub(crate) creates: bool,
    pub(crate) propagation: Option<String>,
}

impl Origin {
    /// In job files, an absolute path is on the node even if it is inside the project.
    pub(crate) fn of_path(path: &str, input: &Input<'_>) -> Self {
        let path = normalize(path);
        match below(&path, input.directory).filter(|_| input.options.copies_files && input.directory != "/") {
            Some(inside) => Self::Project(inside.to_owned()),
            None if path.starts_with('/') => Self::Node(path),
            None => Self::Project(path),
        }
    }

    fn of_volume(name: &str, project: &Project<'_>, place: &str) -> Result<Self, Error> {
        let declared = project.volumes.get(name).cloned().or(name.is_empty().then_some(Self::Anonymous));
        declared.ok_or_else(|| Error::new(place, format!("the volume {name:?} is not declared under volumes")))
    }
}

impl Mount {
    /// Takes `volumes` and `tmpfs`.
    pub(crate) fn take_all(fields: &mut Fields, project: &Project<'_>, out: &mut Conversion) -> Result<Vec<Self>, Error> {
        let mut all: Vec<Self> = fields.list("tmpfs").iter().map(|node| Self::tmpfs(node, project, out)).collect::<Result<_, _>>()?;
        for node in fields.list("volumes") {
            all.extend(if node.is_map() { Self::long(node, project, out)? } else { Some(Self::short(&node, project, out)?) });
        }
        let mut distinct = Vec::<Self>::new();
        for mount in all {
            if !mount.target.starts_with('/') {
                return Err(Error::new(mount.path, "the path in the container must be absolute"));
            }
            distinct.retain(|earlier| earlier.target != mount.target);
            distinct.push(mount);
        }
        Ok(distinct)
    }

    pub(crate) fn is_engine_socket(&self) -> bool {
        matches!(&self.origin, Origin::Node(path) if ["/docker.sock", "/podman.sock"].iter().any(|name| path.ends_with(name)))
    }

    fn tmpfs(node: &Node, project: &Project<'_>, out: &mut Conversion) -> Result<Self, Error> {
        let (target, options) = node.str()?.split_once(':').unwrap_or((node.str()?, ""));
        let (mut size, mut mode) = (None, None);
        let mut further = Vec::new();
        let takes_further = project.input.options.checks_node;
        let value = |text: &str| Node { path: node.path.clone(), value: crate::node::Value::Text(crate::node::Text::plain(text)) };
        for option in options.split(',').filter(|option| !["", "rw", "nosuid", "nodev", "noexec"].contains(option)) {
            match option.split_once('=') {
                Some(("size", text)) if out.options.is_strict || value(text).bytes().is_ok() => size = Some(value(text).bytes()?),
                Some(("mode", text)) => mode = Some(value(&format!("0{text}")).mode()?),
                Some(("uid" | "gid", id)) if takes_further && id.parse::<u32>().is_ok() => further.push(option.to_owned()),
                None if takes_further && option == "exec" => further.push(option.to_owned()),
                _ => out.skip(&node.path, format!("the option {option}")),
            }
        }
        Ok(Self { path: node.path.clone(), origin: Origin::Tmpfs { size, mode, further }, target: normalize(target), ..Self::default() })
    }

    fn short(node: &Node, project: &Project<'_>, out: &mut Conversion) -> Result<Self, Error> {
        let (source, target, options) = match *node.str()?.split(':').collect::<Vec<_>>() {
            [target] => ("", target, ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() && target.starts_with('/') => (source, target, options),
            _ => return Err(node.error("expected SOURCE:TARGET[:OPTIONS]")),
        };
        let creates = source.starts_with(['.', '/', '~']);
        let origin = if creates { Origin::of_path(source, project.input) } else { Origin::of_volume(source, project, &node.path)? };
        let mut mount = Self { path: node.path.clone(), origin, creates, target: normalize(target), ..Self::default() };
        for option in options.split(',').filter(|option| !NEUTRAL_OPTIONS.contains(option)) {
            match option {
                "ro" => mount.is_read_only = true,
                "nocopy" => mount.no_copy = true,
                "slave" | "rslave" | "shared" | "rshared" => mount.propagation = Some(option.to_owned()),
                _ => out.skip(&node.path, format!("the option {option}")),
            }
        }
        Ok(mount)
    }

    fn long(node: Node, project: &Project<'_>, out: &mut Conversion) -> Result<Option<Self>, Error> {
        let mut fields = node.fields()?;
        let (mut bind, mut volume, mut tmpfs) = (fields.map("bind")?, fields.map("volume")?, fields.map("tmpfs")?);
        let kind = fields.required("type")?;
        // The data of a converted job is at the root of the volume.
        let subpath = if project.input.options.copies_files { volume.string("subpath")? } else { None };
        let mut subpath = subpath.map(|path| normalize(&path)).filter(|path| !path.is_empty());
        let mut origin = match kind.as_str() {
            "bind" => Origin::of_path(&fields.required("source")?, project.input),
            "volume" => Origin::of_volume(&fields.string("source")?.unwrap_or_default(), project, &fields.path)?,
            "tmpfs" => {
                Origin::Tmpfs { further: Vec::new(), size: tmpfs.parse("size", Node::bytes)?, mode: tmpfs.parse("mode", Node::mode)? }
            }
            _ => {
                out.refuse(&fields.path, format!("a mount of type {kind} is not supported"));
                return Ok(None);
            }
        };
        if let Origin::Node(path) | Origin::Project(path) | Origin::Share(_, Share { device: path, .. }) = &mut origin
            && let Some(rest) = subpath.take()
        {
            *path = crate::directories::join(path, &rest);
        }
        let mount = Self {
            path: fields.path.clone(),
            origin,
            target: normalize(&fields.required("target")?),
            is_read_only: fields.flag("read_only")?,
            no_copy: volume.flag("nocopy")?,
            subpath,
            // `docker compose config` writes the short form with an empty `bind`.
            creates: bind.parse("create_host_path", Node::bool)?.unwrap_or(!bind.path.is_empty()),
            propagation: bind.string("propagation")?,
        };
        drop((fields.take("consistency"), bind.take("selinux")));
        [fields, bind, volume, tmpfs].into_iter().for_each(|fields| out.skip_rest(fields));
        Ok(Some(mount))
    }
}
