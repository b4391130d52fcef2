//! `floe image`: pushes images to the cluster's servers, lists them and removes them.

mod builder;
mod inputs;
mod local;
mod manage;
mod name;
mod source;

pub(crate) use builder::Builder;
pub(crate) use inputs::{InputsName, announce_kept};
pub(crate) use local::{LocalImage, Tagging};

use crate::{
    args::image::{ImageCommand, ImagePushArgs},
    output::{self, View, pairs},
};
use anyhow::{Context, bail};
use floe_api::{ApiClient, route::endpoint};
use floe_images::Platform;
use name::ImageName;
use source::Source;

pub(super) async fn command(client: &ApiClient, command: &ImageCommand) -> anyhow::Result<View> {
    match command {
        ImageCommand::Push(args) => push(client, args).await,
        ImageCommand::List(args) => manage::list(client, args).await,
        ImageCommand::Remove { images } => manage::remove(client, images).await.map(|()| View::default()),
    }
}

async fn push(client: &ApiClient, args: &ImagePushArgs) -> anyhow::Result<View> {
    let name = args.name.as_deref().map(ImageName::parse).transpose()?;
    let requested = args.platform.as_deref().map(architecture_of).transpose()?;
    let mut image = if let Some(path) =
        args.source.strip_prefix("files:").filter(|path| args.engine.is_none() && std::path::Path::new(path).exists())
    {
        LocalImage::from_files(path.into(), args.exclude.clone()).await?
    } else {
        anyhow::ensure!(args.exclude.is_empty(), "-exclude needs the source files:PATH, with a path that exists");
        let (source, selected) = Source::parse(&args.source, args.engine)?;
        // This also finds an unreachable cluster before a large image is saved.
        let nodes = client.call(endpoint::UploadArchitectures, &[], &()).await.context("read the architectures of the nodes")?.value;
        LocalImage::read(source, selected, requested, nodes).await?
    };
    image.name = name.or(image.name);
    let Some(name) = image.name.clone() else {
        bail!("{} has no image name; give one: floe image push {} NAME[:TAG]", image.label, args.source);
    };
    let pushed = image.push(client, Tagging::Tagged).await?;
    if args.json {
        return View::json(&serde_json::json!({
            "Image": name.reference(),
            "Digest": pushed.digest,
            "Architecture": image.architecture(),
            "SentBlobs": pushed.sent_blobs,
            "SentBytes": pushed.sent_bytes,
            "TotalBlobs": pushed.total_blobs,
            "TotalBytes": pushed.total_bytes,
        }));
    }
    let (sent, total) = (output::bytes(pushed.sent_bytes), output::bytes(pushed.total_bytes));
    Ok(pairs![
        ("Source", image.label),
        ("Architecture", image.architecture().to_owned()),
        ("Sent", format!("{} of {} blobs, {sent} of {total}", pushed.sent_blobs, pushed.total_blobs)),
        ("Digest", pushed.digest),
        ("Image", name.reference()),
    ])
}

/// Parses the value of `-platform`.
fn architecture_of(platform: &str) -> anyhow::Result<String> {
    match platform.split('/').collect::<Vec<_>>().as_slice() {
        [architecture] | ["linux", architecture] | ["linux", architecture, "v1" | "v8"] if !["", "linux"].contains(architecture) => {
            Ok(Platform::of(architecture).architecture)
        }
        _ => bail!("-platform {platform:?} is not supported; write linux/ARCHITECTURE, such as linux/amd64 or linux/arm64"),
    }
}
