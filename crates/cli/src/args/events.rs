//! Flags of `floe events`.

#[derive(Debug, clap::Args)]
pub(crate) struct EventsArgs {
    /// Topic to follow, such as Node, Allocation:web or '*:web'; may be repeated [default: all]
    #[arg(long, value_name = "TOPIC[:KEY]")]
    pub(crate) topic: Vec<String>,
    /// Start at this index instead of now; 0 replays recent events
    #[arg(long, value_name = "INDEX")]
    pub(crate) index: Option<u64>,
    /// Exit after this many events
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Print one JSON object per event
    #[arg(long)]
    pub(crate) json: bool,
}
