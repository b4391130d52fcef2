//! Finds the builds that use the image of another, and puts those others first.

use super::Build;
use crate::{Conversion, Error};
use floe_model::StringMap;
use std::collections::BTreeSet;

/// Starts an additional context that is the image of a service.
pub(super) const SERVICE_PREFIX: &str = "service:";

/// The images after a Dockerfile's `FROM` and `from=`, with `arguments` or else the defaults of its `ARG`s.
pub(super) fn used_images(dockerfile: &str, mut arguments: StringMap) -> BTreeSet<String> {
    let mut stages = BTreeSet::new();
    let mut images = BTreeSet::new();
    for line in dockerfile.replace('\r', "").replace("\\\n", " ").replace(['"', '\''], "").lines() {
        let line = expand(line, &arguments);
        let mut words = line.split_whitespace();
        match words.next().unwrap_or_default().to_ascii_uppercase().as_str() {
            "ARG" => {
                for (name, value) in words.filter_map(|word| word.split_once('=')) {
                    arguments.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                }
            }
            "FROM" => {
                images.extend(words.find(|word| !word.starts_with("--")).filter(|name| !stages.contains(*name)).map(str::to_owned));
                stages.extend(words.nth(1).map(str::to_ascii_lowercase));
            }
            "COPY" | "RUN" => {
                let options = words.map_while(|word| word.strip_prefix("--")).flat_map(|word| word.trim_start_matches("mount=").split(','));
                images.extend(
                    options.filter_map(|option| option.strip_prefix("from=")).filter(|name| !stages.contains(*name)).map(str::to_owned),
                );
            }
            _ => {}
        }
    }
    images
}

/// Replaces `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`.
pub(super) fn expand(line: &str, arguments: &StringMap) -> String {
    /// No image has a longer name, and `ARG`s that repeat each other would grow exponentially.
    const MAX_VALUE_BYTES: usize = 512;
    let mut parts = line.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let bare = part.split_at(part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()));
        let (name, rest) = part.strip_prefix('{').and_then(|inner| inner.split_once('}')).unwrap_or(bare);
        let (name, default) = name.split_once(":-").unwrap_or((name, ""));
        text += arguments.get(name).filter(|value| (1..=MAX_VALUE_BYTES).contains(&value.len())).map_or(default, String::as_str);
        text += rest;
    }
    text
}

/// The form in which BuildKit compares an image with the names of contexts.
fn short_name(image: &str) -> &str {
    image.trim_start_matches("docker.io/").trim_start_matches("library/").trim_end_matches(":latest")
}

/// Sets the `bases` of the builds, and sorts them. `built_by` maps each service to the one whose build it uses.
pub(crate) fn resolve(built_by: &StringMap, out: &mut Conversion) -> Result<(), Error> {
    let mut pending = std::mem::take(&mut out.builds);
    let images: StringMap = pending.iter().map(|build| (short_name(&build.local_name).to_owned(), build.service.clone())).collect();
    for build in &mut pending {
        for (name, service) in std::mem::take(&mut build.bases) {
            match built_by.get(&service) {
                Some(builder) => build.bases.extend([(name, builder.clone())]),
                None => out.refuse(&place(build), format!("{SERVICE_PREFIX}{service} has no build, or its profile is not enabled")),
            }
        }
        for name in build.used_images.iter().map(|image| short_name(image)).filter(|name| *name != short_name(&build.local_name)) {
            build.bases.extend(images.get(name).map(|service| (name.to_owned(), service.clone())));
        }
    }
    while let Some(first) = pending.first() {
        let is_ready = |build: &Build| build.bases.values().all(|base| out.builds.iter().any(|done| done.service == *base));
        let next = pending.iter().position(is_ready).ok_or_else(|| Error::new(place(first), "the builds need each other's images"))?;
        out.builds.push(pending.remove(next));
    }
    Ok(())
}

fn place(build: &Build) -> String {
    format!("services.{}.build", build.service)
}
