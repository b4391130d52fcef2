//! Dependencies, health checks and restarts.

use super::{Service, container::words};
use crate::{
    Error,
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
            let mut block = Block::new("depends_on");
            if target.job != self.outline.job {
                block.set("job", string(&target.job));
            }
            let condition = if target.is_one_shot && dependency.condition == "healthy" { "complete" } else { dependency.condition };
            if condition == "healthy" && !target.has_check {
                self.out.note(&dependency.path, "an image's HEALTHCHECK is not run, so this waits only until the service has run for 10s");
            }
            self.group.push(block.with("group", string(&target.group)).with("condition", string(condition)));
        }
    }

    /// Adds the service's catalog entry, with its check.
    pub(super) fn health(&mut self, mut entry: Block) -> Result<(), Error> {
        let mut fields = self.fields.map("healthcheck")?;
        let (is_disabled, has_test) = (fields.flag("disable")?, fields.has("test"));
        let command =
            fields.take("test").filter(|_| !is_disabled).map(|test| test_command(test, &self.project.environment)).transpose()?.flatten();
        if let Some(command) = command {
            let mut time = |key| fields.parse(key, Node::duration).map(|time| time.filter(|time| time.0 > 0));
            let (interval, timeout, start_period) = (time("interval")?, time("timeout")?, time("start_period")?);
            let mut check = self.script_check(command);
            for (key, time) in [("interval", interval), ("timeout", timeout)] {
                check.set(key, string(&time.unwrap_or(CHECK_TIME).max(MIN_CHECK_TIME).to_string()));
            }
            // Exit code 1 is a warning, which also has to repeat before it counts.
            let retries = fields.parse("retries", Node::number::<u32>)?.filter(|retries| *retries > 0).unwrap_or(3);
            entry.push(check.with("failures_before_warning", retries).with("failures_before_critical", retries));
            if let Some(period) = start_period.filter(|period| !self.outline.is_one_shot && *period > Nanos::from_secs(60)) {
                let deadline = |times: i64| string(&Nanos(period.0.saturating_add(times * HEALTHY_DEADLINE.0)).to_string());
                self.group.push(Block::new("update").with("healthy_deadline", deadline(1)).with("progress_deadline", deadline(2)));
            }
            self.out.skip_rest(fields);
        } else if !is_disabled && !has_test && !fields.path.is_empty() {
            self.out.skip(&fields.path, "it has no test, and an image's HEALTHCHECK is not run");
        }
        self.group.push(entry);
        Ok(())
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
        let (mut limit, mut may_fail) = (None, false);
        if let Some(node) = self.fields.take("restart") {
            match node.str()?.split_once(':').unwrap_or((node.str()?, "")) {
                ("no" | "false", "") => limit = Some(0),
                ("always" | "unless-stopped" | "", "") => {}
                ("on-failure", "") => may_fail = true,
                ("on-failure", count) => limit = Some(count.parse::<u32>().map_err(|_| node.error("expected on-failure:NUMBER"))?),
                _ => return Err(node.error("expected no, always, on-failure or unless-stopped")),
            }
        }
        let mut policy = self.deploy.map("restart_policy")?;
        let attempts = policy.parse("max_attempts", Node::number::<u32>)?.filter(|attempts| *attempts > 0);
        match policy.string("condition")?.as_deref() {
            Some("none") => limit = Some(0),
            condition => (limit, may_fail) = (attempts.or(limit), may_fail || condition == Some("on-failure")),
        }
        let delay = policy.parse("delay", Node::duration)?.unwrap_or(Nanos::from_secs(2));
        self.out.skip_rest(policy);

        let limit = limit.or((self.outline.is_one_shot && !may_fail).then_some(0));
        let (attempts, shortest, mode) = limit.map_or((10, 60, "delay"), |limit| (limit, 24 * 3600, "fail"));
        let interval = Nanos(delay.0.saturating_mul(i64::from(attempts) + 1)).max(Nanos::from_secs(shortest));
        let mut restart = Block::new("restart").with("attempts", attempts);
        if attempts > 0 {
            restart = restart.with("interval", string(&interval.to_string())).with("delay", string(&delay.to_string()));
        }
        self.group.push(restart.with("mode", string(mode)));
        if limit.is_some() {
            self.group.push(Block::new("reschedule").with("attempts", 0).with("unlimited", false));
        }
        Ok(())
    }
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
