//! `floe doctor`

use clap::Args;
use floe_model::Nanos;

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 without findings, 2 with findings, 1 on error. Run it as root on a server; elsewhere some checks are skipped."
)]
pub(crate) struct DoctorArgs {
    /// Report a newest snapshot that is older than this
    #[arg(long, value_name = "DURATION", default_value = "25h", value_parser = Nanos::parse)]
    pub(crate) max_snapshot_age: Nanos,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
