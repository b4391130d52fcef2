//! What an app or a stage has, and the release that deletes it.

use crate::{
    commands::{origin, release},
    output::View,
};
use anyhow::Context;
use floe_api::{ApiClient, apps::AppContents, route::endpoint};
use floe_model::JobId;
use std::collections::BTreeSet;

/// What is listed or deleted.
#[derive(Clone, Copy)]
pub(in crate::commands) enum Subject<'a> {
    /// An app, or a stage of a named one.
    App(&'a str),
    /// A stage of unnamed apps, with all of its namespace.
    Stage(&'a str),
}

/// A line that lists `names`, if there are any.
pub(super) fn listing<'n>(title: &str, names: impl IntoIterator<Item = &'n str>) -> View {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    View::line(format!("{title}: {}", names.join(", "))).when(!names.is_empty())
}

pub(super) fn names(all: &[String]) -> impl Iterator<Item = &str> {
    all.iter().map(String::as_str)
}

impl Subject<'_> {
    fn request(self) -> (String, Vec<(&'static str, String)>) {
        let (Self::App(name) | Self::Stage(name)) = self;
        (name.to_owned(), vec![("stage", matches!(self, Self::Stage(_)).to_string())])
    }

    pub(in crate::commands) async fn contents(self, client: &ApiClient) -> anyhow::Result<AppContents> {
        let (name, query) = self.request();
        Ok(client.call(endpoint::AppContents(name), &query, &()).await?.value)
    }

    /// Has the servers delete it, and waits for that.
    pub(in crate::commands) async fn delete(self, client: &ApiClient) -> anyhow::Result<()> {
        let (name, mut query) = self.request();
        query.push(("person", origin::person()));
        match client.call(endpoint::DeleteAppWithData(name), &query, &()).await {
            Err(error @ floe_api::ApiError::Refused { status: ..500, .. }) => Err(error).context("nothing was removed"),
            started => {
                release::await_deletion(client, started.context("the removal may have started: repeat the command")?.value.release).await
            }
        }
    }
}

/// What a deletion deletes.
pub(in crate::commands) fn doomed(contents: &AppContents) -> View {
    listing("  jobs", contents.jobs.iter().map(JobId::as_str))
        .then(listing("  volumes, with their data", names(&contents.volumes)))
        .then(listing("  variables", names(&contents.variables)))
}

/// What a deletion keeps.
pub(in crate::commands) fn remains(client: &ApiClient, contents: &AppContents, do_backups_expire: bool) -> View {
    let saved = contents.saved_volumes.join(", ");
    let term = if do_backups_expire { "until they are a week old" } else { "until you run restic forget" };
    let flag = client.namespace().map(|name| format!(" -namespace {name}")).unwrap_or_default();
    let namespace = client.namespace().unwrap_or(floe_model::ids::DEFAULT_NAMESPACE);
    let kept_archive =
        |name| View::line(format!("Kept the archive of {name}, until you delete {namespace}/{name} in the store of archives"));
    listing("Kept the volumes of nodes and of other jobs", names(&contents.shared_volumes))
        .then(View::line(format!("Kept the backups of {saved}, {term}: see floe volume backups{flag}")).when(!saved.is_empty()))
        .then(contents.archived_volumes.iter().map(kept_archive).collect::<View>())
}
