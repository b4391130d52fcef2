//! `floe volume move`, which `floe node drain` uses too.

use super::{
    backup::selector,
    operation::{self, start_error},
};
use crate::{
    args::{VolumeMoveArgs, VolumeWaitArgs},
    output,
};
use anyhow::Context;
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{VolumeMoveRequest, VolumeSelector},
};
use std::process::ExitCode;

/// Moves of several volumes to one node. Each is an operation of its own. The leader commits those of one allocation together, or fails them all.
pub(in crate::commands) struct Moves<'a> {
    /// Each volume with its namespace; `None` means the client's.
    pub(in crate::commands) volumes: &'a [(Option<String>, VolumeSelector)],
    pub(in crate::commands) target: &'a str,
}

impl Moves<'_> {
    fn requests(&self, dry_run: bool) -> impl Iterator<Item = (Vec<(&'static str, String)>, VolumeMoveRequest)> {
        self.volumes.iter().enumerate().map(move |(n, (namespace, volume))| {
            let others = self.volumes.iter().enumerate().filter(|(m, (other, _))| *m != n && other == namespace);
            let together = others.map(|(_, (_, other))| other.clone()).collect();
            let query = namespace.iter().map(|namespace| ("namespace", namespace.clone())).collect();
            (query, VolumeMoveRequest { volume: volume.clone(), target_node: self.target.to_owned(), together, dry_run })
        })
    }

    /// Fails unless every move could start now.
    pub(in crate::commands) async fn check(&self, client: &ApiClient) -> anyhow::Result<()> {
        for (query, request) in self.requests(true) {
            client.call(endpoint::MoveVolume, &query, &request).await.with_context(|| format!("move volume {:?}", request.volume.name))?;
        }
        Ok(())
    }

    /// Starts all moves, and then follows them.
    pub(in crate::commands) async fn run(&self, client: &ApiClient, wait: VolumeWaitArgs) -> anyhow::Result<ExitCode> {
        let mut started = Vec::new();
        for (query, request) in self.requests(false) {
            match client.call(endpoint::MoveVolume, &query, &request).await {
                Ok(response) => started.push(response.value),
                Err(error) => {
                    if !started.is_empty() {
                        output::warning(
                            "only some of the moves have started; those that would separate the volumes of an allocation will fail",
                        );
                        let _detached = operation::started(client, &started, VolumeWaitArgs { detach: true, ..wait }).await?;
                    }
                    return Err(start_error(error).context(format!("move volume {:?}", request.volume.name)));
                }
            }
        }
        operation::started(client, &started, wait).await
    }
}

pub(super) async fn command(client: &ApiClient, args: &VolumeMoveArgs) -> anyhow::Result<ExitCode> {
    let volumes: Vec<_> = args.volumes.iter().map(|name| (None, selector(name, &args.select))).collect();
    let moves = Moves { volumes: &volumes, target: &args.target };
    if volumes.len() > 1 {
        moves.check(client).await?;
    }
    moves.run(client, args.wait).await
}
