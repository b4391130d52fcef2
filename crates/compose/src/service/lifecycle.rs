//! Dependencies, health checks, restarts and updates.

use super::{Service, container::words};
use crate::{
    Error, Input,
    dotenv::Environment,
    hcl::{Block, list, string},
    node::{Node, Text, Value},
    secret,
};
use floe_model::Nanos;

/// Compose's default `interval` and `timeout` of a health check.
const CHECK_TIME: Nanos = Nanos::from_secs(30);
/// The shortest that floe accepts.
const MIN_CHECK_TIME: Nanos = Nanos::from_secs(1);
/// The default of `update.healthy_deadline`.
const HEALTHY_DEADLINE: Nanos = Nanos::from_secs(300);
/// The environment variable with a health check that contains a secret. A check cannot refer to a `secret` block.
const CHECK_VARIABLE: &str = "COMPOSE_HEALTHCHECK";

impl Service<'_> {
    pub(super) fn dependencies(&mut self) {
        for dependency in &self.outline.dependencies {
            let Some(target) = self.project.services.get(&dependency.service) else {
                self.out.skip(&dependency.path, "the service is not enabled");
                continue;
            };
            if target.group == self.outline.group {
                let state = if dependency.condition == "complete" { "exited" } else { dependency.condition };
                self.task.push(Block::new("after").with("task", string(&target.task)).with("state", string(state)));
                continue;
            }
            let mut block = Block::new("depends_on");
            if target.job != self.outline.job {
                block.set("job", string(&target.job));
            }
            let condition = if target.is_one_shot && dependency.condition == "healthy" { "complete" } else { dependency.condition };
            self.group.block.push(block.with("group", string(&target.group)).with("condition", string(condition)));
        }
    }

    /// The check of `healthcheck`, whose keys default to the image's.
    pub(super) fn health_check(&mut self) -> Result<Option<Block>, Error> {
        let (mut fields, image) = (self.fields.map("healthcheck")?, self.image_details().cloned().unwrap_or_default());
        let node = |value: Value| Node { path: format!("{}.image", self.fields.path), value };
        let inherited = (!image.test.is_empty())
            .then(|| node(Value::List(image.test.iter().map(|word| node(Value::Text(Text::plain(word)))).collect())));
        let is_enabled = !fields.flag("disable")? && !self.outline.is_one_shot;
        let test = fields.take("test").or(inherited).filter(|_| is_enabled);
        let Some(command) = test.map(|test| test_command(test, &self.project.environment)).transpose()?.flatten() else { return Ok(None) };
        let mut time =
            |key, default: Nanos| fields.parse(key, Node::duration).map(|time| time.into_iter().chain([default]).find(|time| time.0 > 0));
        let mut check = self.script_check(command);
        for (key, default) in [("interval", image.interval), ("timeout", image.timeout)] {
            check.set(key, string(&time(key, default)?.unwrap_or(CHECK_TIME).max(MIN_CHECK_TIME).to_string()));
        }
        self.group.start_period = self.group.start_period.max(time("start_period", image.start_period)?.unwrap_or_default());
        let retries =
            fields.parse("retries", Node::number::<i64>)?.into_iter().chain([image.retries]).find(|retries| *retries > 0).unwrap_or(3);
        self.out.skip_rest(fields);
        Ok(Some(check.with("failures_before_warning", retries).with("failures_before_critical", retries)))
    }

    pub(super) fn update(&mut self) -> Result<(), Error> {
        if self.is_guest() {
            return Ok(());
        }
        let mut fields = self.deploy.map("update_config")?;
        if let Some(count) = fields.parse("parallelism", Node::number::<u32>)? {
            self.group.update.set("max_parallel", if count == 0 { self.outline.count.max(1) } else { count });
        }
        if fields.string("failure_action")?.as_deref() == Some("rollback") {
            self.group.update.set("auto_revert", true);
        }
        if let Some(order) = fields.take("order").filter(|order| order.str() != Ok("stop-first")) {
            self.start_first(&order);
        }
        self.out.skip_rest(fields);
        Ok(())
    }

    /// Only ingress can move the requests to a second instance. Other callers may have resolved the name once, and need the same address.
    fn start_first(&mut self, order: &Node) {
        if !self.project.input.options.job_per_service || order.str() != Ok("start-first") {
            self.out.skip(&order.path, "an instance stops first and hands over its address; two replicas avoid the gap");
        } else if self.outline.routes.is_empty() || self.group.ports.iter().any(|port| port.published.is_some()) {
            self.out.skip(
                &order.path,
                "it needs x-floe.hostnames and no fixed published port; without, an instance stops first and hands over its address",
            );
        } else if self.project.input.facts.stop_first.contains(&self.outline.job) {
            let job = &self.outline.job;
            self.out.note(
                &order.path,
                format!("the running service keeps its address, so it stops first; to change that, stop the job {job} once"),
            );
        } else {
            self.group.order = "start_first";
        }
    }

    fn script_check(&mut self, mut command: Vec<Text>) -> Block {
        if command.iter().any(|word| word.is_secret) {
            let line: Vec<String> = command.iter().map(|word| format!("'{}'", word.value.replace('\'', "'\\''"))).collect();
            let reference = self.secret_reference(CHECK_VARIABLE, line.join(" "));
            self.env.push((CHECK_VARIABLE.to_owned(), reference));
            command = ["/bin/sh", "-c", &format!("eval \"${CHECK_VARIABLE}\"")].map(Text::plain).to_vec();
        }
        let mut words = command.iter().map(|word| self.env_string(&word.value));
        let check = Block::new("check").with("name", string("healthcheck")).with("type", string("script"));
        check.with("command", words.next().unwrap_or_default()).with("args", list(words))
    }

    pub(super) fn restart(&mut self) -> Result<(), Error> {
        // The number of restarts, and whether exit code 0 is final.
        let (mut limit, mut may_exit) = ((self.project.input.options.all_keys || self.outline.is_one_shot).then_some(0), true);
        // A member that stayed stopped would leave its database without a standby.
        if self.outline.has_failover {
            (limit, may_exit) = (None, false);
        } else if self.project.input.options.all_keys
            && !self.fields.has("restart")
            && !self.deploy.has("restart_policy")
            && !self.outline.is_one_shot
        {
            self.out.note(&self.fields.path, "it has no restart key, so it stays stopped after a crash");
        }
        if let Some(node) = self.fields.take("restart") {
            match node.str()?.split_once(':').unwrap_or((node.str()?, "")) {
                ("", "") => {}
                ("no" | "false", "") => limit = Some(0),
                ("always" | "unless-stopped", "") => (limit, may_exit) = (None, false),
                ("on-failure", "" | "0") => limit = None,
                ("on-failure", count) => limit = Some(count.parse::<u32>().map_err(|_| node.error("expected on-failure:NUMBER"))?),
                _ => return Err(node.error("expected no, always, on-failure or unless-stopped")),
            }
        }
        let mut policy = self.deploy.map("restart_policy")?;
        let attempts = policy.parse("max_attempts", Node::number::<u32>)?.filter(|attempts| *attempts > 0);
        match policy.string("condition")?.as_deref() {
            _ if policy.path.is_empty() => {}
            Some("none" | "no") => (limit, may_exit) = (Some(0), true),
            condition => (limit, may_exit) = (attempts, condition == Some("on-failure")),
        }
        let delay = policy.parse("delay", Node::duration)?.unwrap_or(Nanos::from_secs(1));
        self.out.skip_rest(policy);

        let limit = limit.or((self.outline.is_one_shot && !may_exit).then_some(0));
        let (attempts, shortest, mode) = limit.map_or((10, 60, "delay"), |limit| (limit, 24 * 3600, "fail"));
        let interval = Nanos(delay.0.saturating_mul(i64::from(attempts) + 1)).max(Nanos::from_secs(shortest));
        let mut restart = Block::new("restart").with("attempts", attempts);
        if attempts > 0 {
            restart = restart.with("interval", string(&interval.to_string())).with("delay", string(&delay.to_string()));
        }
        restart.set("mode", string(mode));
        if may_exit && !self.outline.is_one_shot {
            self.compose.set("may_exit", true);
        }
        if self.is_guest() {
            self.task.push(restart);
            return Ok(());
        }
        self.group.block.push(restart);
        if self.project.input.options.all_keys && may_exit && !self.outline.is_one_shot && self.group.ports.is_empty() {
            self.group
                .block
                .push(Block::new("disconnect").with("replace", false).comment("A replacement would run a finished service again."));
        }
        if limit.is_some() {
            self.group.block.push(Block::new("reschedule").with("attempts", 0).with("unlimited", false));
        }
        Ok(())
    }
}

/// Without the `compose` block no address is handed over, so the order is left to the scheduler.
pub(super) fn with_update_defaults(input: &Input<'_>, mut update: Block, order: &str, start_period: Nanos) -> Block {
    if input.options.compose_block {
        update = update.with("order", string(order)).with("min_healthy_time", string("3s"));
    }
    let deadline = |times: i64| string(&Nanos(start_period.0.saturating_add(times * HEALTHY_DEADLINE.0)).to_string());
    if start_period > Nanos::ZERO { update.with("healthy_deadline", deadline(1)).with("progress_deadline", deadline(2)) } else { update }
}

/// The program and arguments of a health check's `test`, or `None` if it turns the check off.
fn test_command(test: Node, variables: &Environment) -> Result<Option<Vec<Text>>, Error> {
    let in_shell = |line: &Text| {
        let is_secret = line.is_secret || secret::has_credentials(&line.value) || secret::has_secret_option(&line.value);
        Some(vec![Text::plain("/bin/sh"), Text::plain("-c"), Text { value: line.value.clone(), is_secret }])
    };
    if let Value::Text(line) = &test.value {
        return Ok(in_shell(line));
    }
    let invalid = test.error("expected a string, or a list that starts with CMD, CMD-SHELL or NONE");
    match words(test, variables)?.split_first().map(|(kind, rest)| (kind.value.as_str(), rest)) {
        Some(("NONE", _)) => Ok(None),
        Some(("CMD", rest @ [_, ..])) => Ok(Some(rest.to_vec())),
        Some(("CMD-SHELL", [line, rest @ ..])) => Ok(in_shell(line).map(|command| [command.as_slice(), rest].concat())),
        _ => Err(invalid),
    }
}
