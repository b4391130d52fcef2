//! `floe image list` and `floe image remove`.

use super::name::ImageName;
use crate::{
    args::image::ImageListArgs,
    commands::connect::namespace_column,
    output::{self, REGION, View, or_dash, row, table},
};
use anyhow::{Context, bail};
use floe_api::{ApiClient, route::endpoint, uploads::UploadListStub};
use floe_model::upload::{IMAGE_REGISTRY, UploadKind};

/// The number of hexadecimal digits in a shortened digest.
const SHORT_DIGITS: usize = 12;
/// The minimum number of digits in a digest prefix, so that a short name such as `db` is not taken for one.
const MIN_PREFIX_DIGITS: usize = 4;

fn digits(digest: &str) -> &str {
    digest.strip_prefix("sha256:").unwrap_or(digest)
}

fn short(digest: &str) -> String {
    digits(digest).chars().take(SHORT_DIGITS).collect()
}

pub(super) async fn list(client: &ApiClient, args: &ImageListArgs) -> anyhow::Result<View> {
    let query = if args.all { Vec::new() } else { vec![("kind", "image".to_owned())] };
    let mut uploads = client.call(endpoint::Uploads, &query, &()).await?.value;
    uploads.sort_by_key(|upload| std::cmp::Reverse(upload.push_time));
    if args.json {
        return View::json(&uploads);
    }
    let header = row!["Name", namespace_column(client), "Tag", "Digest", "Architecture", "Size", "Pushed", "Jobs"];
    let tags = uploads.iter().flat_map(|upload| names(upload).into_iter().map(move |name| (upload, name)));
    let view = table(header, tags, |(upload, (name, tag))| {
        let digest = if args.verbose { upload.digest.clone() } else { short(&upload.digest) };
        let architecture = if upload.architecture.is_empty() { "any" } else { &upload.architecture };
        let jobs = or_dash(&upload.jobs.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        row![name, upload.namespace, tag, digest, architecture, output::bytes(upload.size), output::age(upload.push_time.0), jobs]
    });
    Ok(view.or("No images found"))
}

/// The name and tag of each of an upload's rows.
fn names(upload: &UploadListStub) -> Vec<(String, String)> {
    let row = |name: &str, tag: &str| (format!("{IMAGE_REGISTRY}/{name}"), tag.to_owned());
    match upload.kind {
        UploadKind::Closure => vec![(upload.name.clone(), "<closure>".to_owned())],
        UploadKind::Image if upload.tags.is_empty() => vec![row(&upload.name, "<none>")],
        UploadKind::Image => upload.tags.iter().filter_map(|tag| tag.rsplit_once(':')).map(|(name, tag)| row(name, tag)).collect(),
    }
}

pub(super) async fn remove(client: &ApiClient, targets: &[String]) -> anyhow::Result<()> {
    if client.namespace() == Some("*") {
        bail!("images are removed from one namespace; name it with -namespace");
    }
    for target in targets {
        let uploads = client.call(endpoint::Uploads, &[], &()).await?.value;
        let (upload, tag) = resolve(&uploads, target)?;
        let query: Vec<_> = tag.iter().map(|tag| ("tag", tag.clone())).collect();
        client.call(endpoint::DeleteUpload(upload.digest.clone()), &query, &()).await.with_context(|| format!("remove {target}"))?;
        // The server removes an image with its last tag.
        output::line(match tag.filter(|_| upload.tags.len() > 1) {
            Some(tag) => format!("Removed tag {tag}; image {} has other tags", short(&upload.digest)),
            None if upload.kind == UploadKind::Closure => format!("Removed closure {} ({})", short(&upload.digest), upload.name),
            None => format!("Removed image {} ({})", short(&upload.digest), upload.tags.first().unwrap_or(&upload.name)),
        });
    }
    Ok(())
}

/// Finds an upload by one of its tags, which is returned too, or else by a digest prefix.
fn resolve<'a>(uploads: &'a [UploadListStub], target: &str) -> anyhow::Result<(&'a UploadListStub, Option<String>)> {
    if let Ok(tag) = ImageName::parse(target).map(|name| name.to_string())
        && let Some(upload) = uploads.iter().find(|upload| upload.tags.contains(&tag))
    {
        return Ok((upload, Some(tag)));
    }
    let prefix = digits(target.rsplit_once('@').map_or(target, |(_, digest)| digest));
    let matches: Vec<_> = uploads.iter().filter(|u| prefix.len() >= MIN_PREFIX_DIGITS && digits(&u.digest).starts_with(prefix)).collect();
    match matches.as_slice() {
        [upload] => Ok((upload, None)),
        [] => bail!("no image {target:?} found; give NAME:TAG or a digest from floe image list{REGION} -all"),
        several => {
            bail!("prefix {target:?} matches several digests: {}", several.iter().map(|u| short(&u.digest)).collect::<Vec<_>>().join(", "))
        }
    }
}
