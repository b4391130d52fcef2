//! Arguments of `floe image`.

use clap::{Args, Subcommand, ValueEnum};

const PUSH_EXAMPLES: &str = "Examples:
  floe image push web:v1                   an image in the local Docker or Podman
  floe image push web.tar.gz web:v1        an archive, under a new name
  floe image push ./result                 the output of dockerTools
  floe image push oci:build/layout:v1 web  one image of an OCI layout
  ssh builder docker save web:v1 | floe image push -";

#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// Send an image's missing layers to the cluster; jobs then use it as images.floe/NAME:TAG
    #[command(after_help = PUSH_EXAMPLES)]
    Push(ImagePushArgs),
    /// List pushed images and the jobs that use them
    #[command(visible_alias = "ls")]
    List(ImageListArgs),
    /// Remove images, tags or Nix closures that no job uses
    #[command(visible_alias = "rm")]
    Remove {
        /// NAME[:TAG], or a digest prefix
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ImagePushArgs {
    /// With the source files:PATH, leave out this path in it; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) exclude: Vec<std::path::PathBuf>,
    /// Image in Docker or Podman; path of an archive, OCI layout or streamLayeredImage script; or - for standard input
    pub(crate) source: String,
    /// Name in the cluster; defaults to the source's name without its registry
    #[arg(value_name = "NAME[:TAG]")]
    pub(crate) name: Option<String>,
    /// Platform to take from a multi-platform source, such as linux/arm64; defaults to that of most nodes
    #[arg(long, value_name = "OS/ARCH")]
    pub(crate) platform: Option<String>,
    /// Read the image from this engine; defaults to the first that has it
    #[arg(long, value_enum)]
    pub(crate) engine: Option<Engine>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ImageListArgs {
    /// Also list the Nix closures that floe deploy has sent
    #[arg(long)]
    pub(crate) all: bool,
    /// Show full digests
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// A local container engine.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Engine {
    Docker,
    Podman,
}

impl Engine {
    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }
}
