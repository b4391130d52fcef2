//! Sets the command and the environment of a task without a container image.

mod user_env;

use super::step::{Launch, Step, TaskHook};
use crate::{
    drivers::{external::interpolate, java, qemu, spin, wasm},
    fingerprint::{EXEC, RAW_EXEC},
    task::confinement::Confinement,
};
use floe_model::Value;
use floe_node::crash;
use floe_runtime::{Driver, TaskSpec};
use floe_tasks::env::TaskEnv;
use std::{collections::BTreeMap, path::PathBuf};

pub(super) struct Command;

impl Step for Command {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let draft = &launch.draft;
            if draft.spec.driver != Driver::Image {
                let (driver, config, env) = (draft.task.driver.clone(), draft.config.clone(), draft.env.clone());
                // Run this on a blocking thread, because some drivers search the disk for their executable.
                let set_command = move |spec: &mut TaskSpec| {
                    configure(spec, &driver, &config, &env)?;
                    spec.env.clone_from(env.vars());
                    if [EXEC, RAW_EXEC, java::NAME].contains(&driver.as_str()) {
                        user_env::add_variables(spec);
                    }
                    Ok(())
                };
                launch.update_spec(set_command).await?;
            }
            crash::point("start: what it runs is there");
            Ok(())
        })
    }
}

/// Applies the driver's `config` block.
fn configure(spec: &mut TaskSpec, driver: &str, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    if let Some(external_task) = &mut spec.external {
        external_task.config = config.iter().map(|(key, value)| (key.clone(), interpolate(value, env))).collect();
        return Ok(());
    }

    match driver {
        java::NAME => return java::configure(spec, config, env),
        qemu::NAME => return qemu::configure(spec, config, env),
        spin::NAME => return spin::configure(spec, config, env),
        wasm::NAME => return wasm::configure(spec, config, env),
        // A node's own `chroot_env` is taken as it is.
        EXEC if spec.host_view == floe_runtime::default_host_view() => java::add_config_dirs(spec),
        _ => {}
    }
    for (key, value) in config {
        match (key.as_str(), value) {
            ("command", Value::String(command)) => spec.command = env.interpolate(command),
            ("args", Value::Array(args)) => {
                spec.args = args
                    .iter()
                    .map(|a| a.as_str().map(|a| env.interpolate(a)).ok_or("config: args must be a list of strings"))
                    .collect::<Result<_, _>>()?;
            }
            ("cap_add" | "cap_drop" | "denied_envvars", _) => {}
            (key, _) if Confinement::KEYS.contains(&key) => {}
            ("work_dir", Value::String(dir)) => spec.work_dir = Some(env.interpolate(dir)).filter(|d| !d.is_empty()).map(PathBuf::from),
            (key, _) => return Err(format!("not supported yet: config {key:?} of driver {driver:?}")),
        }
    }
    if spec.command.is_empty() { Err("config: command is missing".to_owned()) } else { Ok(()) }
}
