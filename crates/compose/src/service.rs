//! Converts each service to a task, and the services that share a network to a group.

mod container;
mod environment;
mod files;
mod lifecycle;
mod mounts;
mod network;
mod peers;
mod resources;

pub use container::MAX_KILL_TIMEOUT;
pub use files::template_name;

use crate::{
    Conversion, Error, Variable, extension,
    hcl::{self, Block, config_string, string},
    node::{Fields, Node},
    outline::{Keys, Outline},
    project::Project,
};
use floe_model::{Nanos, container::image_details::ImageDetails, network_policy::INTERNAL_KEY};

/// The parts of a group that any of its services can add to.
struct Group {
    block: Block,
    network: Block,
    mode: String,
    ports: Vec<network::Port>,
    update: Block,
    order: &'static str,
    /// How long its checks may fail after a start.
    start_period: Nanos,
    backup: Option<Node>,
    writes_volumes: bool,
    needs_dollar: bool,
}

/// A service's remaining keys, and the blocks made from the others.
struct Service<'a> {
    project: &'a Project<'a>,
    name: &'a str,
    outline: &'a Outline,
    fields: Fields,
    deploy: Fields,
    out: &'a mut Conversion,
    group: &'a mut Group,
    task: Block,
    config: Block,
    /// The `compose` block of `config`.
    compose: Block,
    /// The entries of the task's `env`, as expressions.
    env: Vec<(String, String)>,
    templates: Vec<Block>,
    variable: Variable,
    has_secret_block: bool,
}

type Member<'a> = (&'a Outline, Keys);

/// `guests` are the services in the network of `owner`.
pub(crate) fn convert<'a>(project: &Project<'_>, owner: Member<'a>, guests: Vec<Member<'a>>, out: &mut Conversion) -> Result<Block, Error> {
    let outline = owner.0;
    let mut group = Group {
        block: Block::labelled("group", &outline.group),
        network: Block::new("network"),
        mode: "bridge".to_owned(),
        ports: Vec::new(),
        update: Block::new("update"),
        order: "stop_first",
        start_period: Nanos::ZERO,
        backup: None,
        writes_volumes: false,
        needs_dollar: false,
    };
    let tasks = [owner].into_iter().chain(guests).map(|member| task(project, member, &mut group, out)).collect::<Result<Vec<_>, _>>()?;
    let Group { mut block, mut network, .. } = group;
    if outline.count != 1 {
        block.set("count", outline.count);
    }
    group.ports.iter().for_each(|port| network.push(port.block()));
    block.push(network.with("mode", string(&group.mode)));
    if !outline.is_one_shot {
        block.push(lifecycle::with_update_defaults(project.input, group.update, group.order, group.start_period));
    }
    if outline.has_failover {
        block.push(Block::new("failover").with("database", string("postgres")).with("task", string(&outline.task)));
    }
    let default = project.extension.backup.clone().filter(|_| group.writes_volumes && !outline.is_one_shot);
    group
        .backup
        .filter(|node| group.writes_volumes || node.bool().ok() != Some(false))
        .or(default)
        .map(|node| extension::backup(node, &project.volumes))
        .transpose()?
        .into_iter()
        .for_each(|backup| block.push(backup));
    let mut meta = Block::new("meta");
    if group.needs_dollar {
        meta = meta.with(hcl::DOLLAR_KEY, string("$")).comment("Keeps the node from expanding a literal ${NAME}.");
    }
    if group.mode == "bridge" && project.is_internal(outline) {
        meta.set(INTERNAL_KEY, string("true"));
    }
    block.push(meta);
    tasks.into_iter().for_each(|task| block.push(task));
    Ok(block)
}

fn task(project: &Project<'_>, (outline, keys): Member<'_>, group: &mut Group, out: &mut Conversion) -> Result<Block, Error> {
    let Keys { name, fields, deploy, mut extension, labels } = keys;
    if let Some(earlier) = extension.take("backup").and_then(|backup| group.backup.replace(backup)) {
        return Err(earlier.error(format!("it covers the service {name} too, which shares the network; remove one of the two")));
    }
    let allow_from = extension.strings("allow_from")?;
    extension.finish(extension::SERVICE_KEYS)?;
    if outline.has_failover && outline.task != outline.group {
        return Err(Error::new(&fields.path, "a service with x-floe.failover needs its own network; remove network_mode"));
    }
    let of_task = if outline.task == outline.group { String::new() } else { format!("/{}", outline.task) };
    let mut service = Service {
        project,
        name: &name,
        outline,
        fields,
        deploy,
        out,
        group,
        task: Block::labelled("task", &outline.task).with("driver", string("docker")),
        config: Block::new("config"),
        compose: Block::new("compose").with("project", config_string(&project.name)),
        env: Vec::new(),
        templates: Vec::new(),
        variable: Variable {
            group: outline.task.clone(),
            path: format!("nomad/jobs/{}/{}{of_task}", outline.job, outline.group),
            ..Variable::default()
        },
        has_secret_block: false,
    };
    service.image()?;
    service.commands()?;
    service.environment()?;
    service.dependencies();
    let check = service.health_check()?;
    service.network(check, &allow_from)?;
    service.restart()?;
    service.update()?;
    service.container_settings()?;
    service.labels(labels);
    service.mounts();
    service.secrets_and_configs()?;
    let resources = service.resources()?;
    Ok(service.finish(resources))
}

impl<'a> Service<'a> {
    /// Whether it is in another service's network.
    fn is_guest(&self) -> bool {
        self.outline.task != self.outline.group
    }

    fn image_details(&self) -> Option<&'a ImageDetails> {
        self.project.input.facts.images.get(&self.outline.image)
    }

    fn finish(self, resources: Block) -> Block {
        let Self { mut config, mut task, out, .. } = self;
        if self.project.input.options.compose_block {
            config.push(self.compose);
        }
        task.push(config);
        if self.has_secret_block {
            task.push(
                Block::labelled("secret", floe_model::container::compose_secrets::SECRET_BLOCK).with("path", string(&self.variable.path)),
            );
        }
        task.push(Block::map("env", self.env));
        self.templates.into_iter().for_each(|template| task.push(template));
        task.push(resources);
        out.skip_rest(self.fields);
        out.skip_rest(self.deploy);
        if !self.variable.items.is_empty() {
            out.variables.push(self.variable);
        }
        task
    }
}
