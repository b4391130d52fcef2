//! `floe region`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// Print a token with which one other region can join this one
    Token {
        /// How long the token is valid
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        ttl: String,
        /// Output JSON
        #[arg(long)]
        json: bool,
    },
    /// Link this region with the one that printed a token
    Join {
        /// The output of `floe region token` in the other region, or - to read it from standard input
        #[arg(value_name = "TOKEN")]
        federation_token: String,
    },
    /// List the linked regions and the declared peers, and whether they are reachable
    List {
        /// Output JSON
        #[arg(long)]
        json: bool,
    },
    /// Revoke the link with a region
    Leave {
        /// The other region
        name: String,
        /// Remove a link that the configuration declares; the regions then join again
        #[arg(long)]
        force: bool,
    },
}
