//! A `tracing` layer that publishes log lines to `/v1/agent/monitor`, at the most verbose level that any subscriber has requested.

use floe_server::monitor::{Line, max_level, publish};
use std::fmt::{Debug, Write};
use tracing::{Event, Metadata, Subscriber, field::Field, level_filters::LevelFilter, subscriber::Interest};
use tracing_subscriber::{
    Layer,
    layer::{Context, Filter},
    registry::LookupSpan,
};

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Monitor.with_filter(MonitorFilter)
}

struct Monitor;
struct MonitorFilter;

fn is_wanted(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && metadata.target().starts_with("floe") && max_level().is_some_and(|level| *metadata.level() <= level)
}

impl<S> Filter<S> for MonitorFilter {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        is_wanted(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_wanted(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(max_level().into())
    }
}

impl<S: Subscriber> Layer<S> for Monitor {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut message = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // Writing to a string does not fail.
            let _ = if field.name() == "message" { write!(message, "{value:?}") } else { write!(message, " {field}={value:?}") };
        });
        let (time, metadata) = (floe_model::Timestamp(floe_os::unix_nanos() / 1_000_000 * 1_000_000), event.metadata());
        publish(Line { time, level: *metadata.level(), module: metadata.target(), message: message.replace(char::is_control, " ") });
    }
}
