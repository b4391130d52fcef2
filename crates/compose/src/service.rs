//! Converts one service to a group with one task.

mod container;
mod environment;
mod files;
mod lifecycle;
mod mounts;
mod network;
mod resources;

use crate::{
    Conversion, Error, Variable,
    hcl::{self, Block, string},
    node::{Fields, Node},
    project::{Outline, Project},
};

/// A service's remaining keys, and the blocks made from the others.
struct Service<'a> {
    project: &'a Project<'a>,
    name: &'a str,
    outline: &'a Outline,
    fields: Fields,
    deploy: Fields,
    out: &'a mut Conversion,
    count: u32,
    /// The directory from which the image is built.
    build_context: Option<String>,
    group: Block,
    task: Block,
    config: Block,
    /// The entries of the task's `env`, as expressions.
    env: Vec<(String, String)>,
    templates: Vec<Block>,
    variable: Variable,
    has_secret_block: bool,
    needs_dollar: bool,
}

pub(crate) fn convert(
    project: &Project<'_>,
    (name, outline): (&str, &Outline),
    mut fields: Fields,
    out: &mut Conversion,
) -> Result<Block, Error> {
    let mut deploy = fields.map("deploy")?;
    let count = deploy.parse("replicas", Node::number)?.or(fields.parse("scale", Node::number)?).unwrap_or(1);
    let path = format!("nomad/jobs/{}/{}", outline.job, outline.group);
    let mut service = Service {
        project,
        name,
        outline,
        fields,
        deploy,
        out,
        count,
        build_context: None,
        group: Block::labelled("group", &outline.group),
        task: Block::labelled("task", &outline.group).with("driver", string("docker")),
        config: Block::new("config"),
        env: Vec::new(),
        templates: Vec::new(),
        variable: Variable { group: outline.group.clone(), path, ..Variable::default() },
        has_secret_block: false,
        needs_dollar: false,
    };
    if count != 1 {
        service.group.set("count", count);
    }
    service.image()?;
    service.commands()?;
    service.environment()?;
    service.dependencies();
    let catalog_entry = service.network()?;
    service.health(catalog_entry)?;
    service.restart()?;
    service.container_settings()?;
    service.mounts()?;
    service.secrets_and_configs()?;
    let resources = service.resources()?;
    Ok(service.finish(resources))
}

impl Service<'_> {
    fn finish(self, resources: Block) -> Block {
        let Self { mut group, mut task, out, .. } = self;
        task.push(self.config);
        if self.has_secret_block {
            task.push(Block::labelled("secret", environment::SECRET_BLOCK).with("path", string(&self.variable.path)));
        }
        task.push(Block::map("env", self.env));
        self.templates.into_iter().for_each(|template| task.push(template));
        task.push(resources);
        if self.needs_dollar {
            group.push(Block::new("meta").with(hcl::DOLLAR_KEY, string("$")).comment("Keeps the node from expanding a literal ${NAME}."));
        }
        group.push(task);
        out.skip_rest(self.fields);
        out.skip_rest(self.deploy);
        if !self.variable.items.is_empty() {
            out.variables.push(self.variable);
        }
        group
    }
}
