//! The cron schedules of scaling policies and their checks.

use crate::cron::Schedule;
use floe_model::{
    Timestamp,
    job::PeriodicConfig,
    scaling::{Policy, ScheduleWindow, WindowEnd},
};

fn is_open(window: &ScheduleWindow, now: Timestamp) -> Result<bool, String> {
    let latest = |cron: &str| {
        let config = PeriodicConfig { spec: cron.to_owned(), time_zone: window.time_zone.clone(), ..PeriodicConfig::default() };
        Schedule::parse_without_aliases(&config).map(|schedule| schedule.latest_until(now))
    };
    let start = latest(&window.start)?;
    Ok(match &window.end {
        WindowEnd::Cron(end) => latest(end)? < start,
        WindowEnd::After(duration) => start.is_some_and(|start| now < start.plus(*duration)),
    })
}

/// Returns an error message for the policy's first invalid cron expression or time zone, if any.
pub fn validation_error(policy: &Policy) -> Option<String> {
    let checks = policy.checks.iter().map(|check| (format!("check {:?} -> ", check.name), &check.schedule));
    let mut windows = std::iter::once((String::new(), &policy.schedule)).chain(checks);
    windows.find_map(|(prefix, window)| is_open(window.as_ref()?, Timestamp(1)).err().map(|error| format!("{prefix}schedule: {error}")))
}

/// Returns `policy` with only the checks whose schedules are active at `now`.
pub fn in_effect(mut policy: Policy, now: Timestamp) -> Policy {
    let applies = |window: &Option<ScheduleWindow>| window.as_ref().is_none_or(|window| is_open(window, now) == Ok(true));
    let is_on = applies(&policy.schedule);
    policy.checks.retain(|check| is_on && applies(&check.schedule));
    policy
}
