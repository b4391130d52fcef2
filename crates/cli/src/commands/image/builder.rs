//! Builds images with this machine's Docker or Podman.

use super::LocalImage;
use crate::{args::image::Engine, output};
use anyhow::{Context, ensure};
use floe_compose::Build;
use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Stdio},
};

/// What the builds of one deploy have in common.
pub(crate) struct Builder {
    engine: Engine,
    has_buildx: bool,
    /// Whether base images are looked up again.
    pull: bool,
    /// Whether the node may run the programs of another architecture.
    pub(crate) may_emulate: bool,
}

/// Runs an engine's command on another thread, and returns its errors if it fails.
async fn run(engine: Engine, arguments: &[&str]) -> anyhow::Result<()> {
    let mut command = Command::new(engine.program());
    command.args(arguments).stdin(Stdio::null());
    let done = tokio::task::spawn_blocking(move || command.output()).await?.context(engine.program())?;
    ensure!(done.status.success(), "{}: {}", engine.program(), String::from_utf8_lossy(&done.stderr).trim());
    Ok(())
}

fn lasting_tag(build: &Build) -> String {
    format!("localhost/{}", build.pushed_name)
}

impl Builder {
    pub(crate) async fn find(pull: bool) -> anyhow::Result<Self> {
        let Err(of_docker) = run(Engine::Docker, &["version"]).await else {
            let is_disabled = std::env::var("DOCKER_BUILDKIT").is_ok_and(|value| ["0", "false"].contains(&value.as_str()));
            // Podman's imitation of the docker command lacks this subcommand.
            let has_buildx = !is_disabled && run(Engine::Docker, &["buildx", "ls"]).await.is_ok();
            return Ok(Self { engine: Engine::Docker, has_buildx, pull, may_emulate: false });
        };
        match run(Engine::Podman, &["version"]).await {
            Ok(()) => Ok(Self { engine: Engine::Podman, has_buildx: false, pull, may_emulate: false }),
            Err(of_podman) => anyhow::bail!(
                "neither Docker nor Podman responds on this machine, so nothing was deployed\n  {of_docker:#}\n  {of_podman:#}"
            ),
        }
    }

    /// Builds in `directory`. `earlier` has the builds and images of its bases, by service.
    pub(crate) async fn build(
        &self,
        build: &Build,
        directory: &Path,
        architecture: &str,
        earlier: &BTreeMap<&str, (&Build, LocalImage)>,
    ) -> anyhow::Result<LocalImage> {
        let program = self.engine.program();
        output::line(format!("Building {} with {program}", build.service));
        let scratch = tempfile::tempdir().context("create a temporary directory")?;
        // No earlier or concurrent build has this tag. The ID that a builder reports is not always the one that its engine knows.
        let own_tag = format!("localhost/floe-build:{}", uuid::Uuid::new_v4());
        let mut command = Command::new(program);
        command.args(["build", &format!("--platform=linux/{architecture}"), "--tag", &lasting_tag(build), "--tag", &own_tag]);
        command.args(self.has_buildx.then_some("--load")).args(&build.options);
        command.args((self.pull && (self.has_buildx || build.bases.is_empty())).then_some("--pull"));
        // Podman's default format has no HEALTHCHECK.
        command.env("BUILDAH_FORMAT", "docker").envs(&build.environment);
        for (name, service) in &build.bases {
            let (base, image) = earlier.get(service.as_str()).with_context(|| format!("{service} is not built"))?;
            if self.has_buildx {
                // A builder in a container or on another machine does not see the engine's images.
                let layout = scratch.path().join(format!("base-{service}"));
                let digest = image.write_layout(layout.clone()).await.with_context(|| format!("write {}", layout.display()))?;
                command.arg(format!("--build-context={name}=oci-layout://{}@{digest}", layout.display()));
            } else {
                run(self.engine, &["tag", "--", &lasting_tag(base), name]).await?;
            }
        }
        if let Some(text) = &build.dockerfile {
            let file = scratch.path().join("Dockerfile");
            std::fs::write(&file, text).context("write dockerfile_inline")?;
            command.arg("--file").arg(file);
        }
        command.args(["--", &build.context]).current_dir(directory).stdin(Stdio::null()).stdout(std::io::stderr());
        let status = tokio::task::spawn_blocking(move || command.status()).await??;
        ensure!(status.success(), "{program} build failed ({status}), so nothing was deployed");
        let image = LocalImage::from_engine(&own_tag, vec![self.engine], architecture).await;
        let untagged = run(self.engine, &["rmi", &own_tag]).await;
        let mut image = image?.named(&build.pushed_name)?;
        if let Err(error) = untagged {
            output::warning(&format!("the tag {own_tag} was not removed: {error:#}"));
        }
        if !self.may_emulate {
            image.check_programs().await?;
        }
        image.label = format!("{} in {program}", lasting_tag(build));
        Ok(image)
    }
}
