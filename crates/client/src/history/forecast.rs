//! Predicts full disks. Growth counts only if it went on for three spans in a row, so that a pulled image or a dump is no trend.

use super::{archive::Archive, frame::Frame};
use floe_model::{
    Nanos,
    history::{Figures, RESOLUTIONS, SeriesKey, SeriesKind},
};
use std::collections::BTreeMap;

/// The length of a span, and how far three of them are extrapolated.
const HORIZONS: [(Nanos, Nanos, &str); 3] = [
    (Nanos::from_mins(4), Nanos::from_hours(1), "an hour"),
    (Nanos::from_mins(20), Nanos::from_hours(6), "six hours"),
    (Nanos::from_hours(1), Nanos::from_hours(24), "a day"),
];

/// Whether a disk is full within `horizon` at its slowest growth. `samples` are one span apart, newest first.
fn fills_within(samples: [&Figures; 4], span: Nanos, horizon: Nanos) -> bool {
    let [now, earlier @ ..] = samples;
    let growths = samples.iter().zip(earlier).map(|(later, earlier)| later.disk_used_bytes.saturating_sub(earlier.disk_used_bytes));
    let expected = growths.min().unwrap_or(0).saturating_mul((horizon.0 / span.0).unsigned_abs());
    expected > now.disk_size_bytes.saturating_sub(now.disk_used_bytes)
}

/// One line for each disk that will soon be full. A disk in `reported` gets twice the horizon, so that it does not flap.
pub(super) fn filling_disks(archive: &mut Archive, now: &Frame, reported: &str) -> String {
    let ([minutes, ..], mut lines) = (RESOLUTIONS, BTreeMap::new());
    for (span, horizon, name) in HORIZONS {
        let earlier: Vec<_> = archive.read((1..=3).map(|spans| now.start.plus(Nanos(-span.0 * spans))), minutes).collect();
        let samples = |key: &SeriesKey| {
            let rows = [now].into_iter().chain(&earlier).flat_map(|frame| &frame.rows).filter(|(other, _)| other == key);
            rows.map(|(_, figures)| figures).collect::<Vec<_>>().try_into().ok()
        };
        for (key, _) in now.rows.iter().filter(|(key, _)| key.kind == SeriesKind::Disk) {
            let line = format!("{} will be full within about {name} at its current growth.", key.name);
            let was_reported = reported.lines().any(|old| old == line);
            let horizon = if was_reported { horizon.saturating_add(horizon) } else { horizon };
            // A gap in the history changes nothing.
            if samples(key).map_or(was_reported, |samples| fills_within(samples, span, horizon)) {
                lines.entry(&key.name).or_insert(line);
            }
        }
    }
    lines.into_values().collect::<Vec<_>>().join("\n")
}
