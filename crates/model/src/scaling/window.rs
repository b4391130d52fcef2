//! The `schedule` block of a policy or check. `floe_control` parses its cron expressions.

use super::Block;
use crate::Nanos;

/// The longest `duration`.
const MAX_DURATION: Nanos = Nanos::from_hours(31 * 24);

/// The recurring period in which a policy or check has effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleWindow {
    /// A cron expression.
    pub start: String,
    /// When the period ends.
    pub end: WindowEnd,
    /// An IANA time zone name; empty for UTC.
    pub time_zone: String,
}

/// The end of a [`ScheduleWindow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WindowEnd {
    /// At the next match of a cron expression.
    Cron(String),
    /// This long after the start.
    After(Nanos),
}

impl ScheduleWindow {
    /// Takes the `schedule` block out of `parent`.
    pub(super) fn take(parent: &mut Block) -> Result<Option<ScheduleWindow>, String> {
        let Some(value) = parent.fields.remove("schedule").filter(|value| !value.is_null()) else { return Ok(None) };
        Block::from_value(value).and_then(Self::parse).map(Some).map_err(|error| format!("schedule: {error}"))
    }

    fn parse(mut block: Block) -> Result<ScheduleWindow, String> {
        let start = block.text("start")?.filter(|text| !text.is_empty()).ok_or("start is missing: set a cron expression")?;
        let end = match (block.text("end")?.filter(|text| !text.is_empty()), block.text("duration")?) {
            (Some(cron), None) if cron == start => return Err("start and end must differ".to_owned()),
            (Some(cron), None) => WindowEnd::Cron(cron),
            (None, Some(text)) => match Nanos::parse(&text).map_err(|error| format!("duration: {error}"))? {
                duration if duration > Nanos::ZERO && duration <= MAX_DURATION => WindowEnd::After(duration),
                duration => return Err(format!("duration {duration} must be above 0 and at most {MAX_DURATION}")),
            },
            _ => return Err("set either end or duration".to_owned()),
        };
        let time_zone = block.text("time_zone")?.unwrap_or_default();
        block.finish()?;
        Ok(ScheduleWindow { start, end, time_zone })
    }
}
