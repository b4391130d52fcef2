//! `floe app remove`.

use super::contents::{Subject, doomed, listing, names, remains};
use crate::{
    args::{Global, app::RemoveArgs},
    commands::{other_source, project, release, rollout::confirm},
    output::{self, View},
};
use anyhow::ensure;
use floe_api::route::endpoint;
use floe_model::JobId;

pub(super) async fn command(global: &Global, args: &RemoveArgs) -> anyhow::Result<View> {
    let selected = project::require(global, &args.app).await?;
    let project::Selected { client, name } = &selected;
    if let Some(job) = args.app.app.as_ref().filter(|given| *given != name) {
        anyhow::bail!("{job:?} is a job of app {name:?}: name the app to remove all of it");
    }
    let app = super::read(&selected).await?;
    let contents = Subject::App(name).contents(client).await?;
    if global.named_app.as_ref() == Some(name)
        && let Some(other) = other_source::find(global, client).await?
    {
        other.check(args.delete_data.then_some("the data"))?;
    }
    let mut stages = client.in_namespace("*").call(endpoint::Apps, &[], &()).await?.value;
    stages.retain(|other| app.stage.is_empty() && !other.stage.is_empty() && other.name == *name && other.is_named == app.is_named);
    let stages = listing("Kept the stages", stages.iter().map(|other| other.stage.as_str()));
    output::line(format!("Removing app {name:?} in {}", release::target(global, client)?));
    if args.delete_data {
        doomed(&contents).print();
        ensure!(args.yes || confirm(&format!("Delete app {name:?} with its data?"))?, "cancelled");
        let tokens = super::token::remaining(client, name).await?.when(app.is_named && app.stage.is_empty());
        Subject::App(name).delete(client).await?;
        return Ok(stages
            .then(tokens)
            .then(remains(client, &contents, app.is_named && !app.stage.is_empty()))
            .then(View::line(format!("Deleted app {name:?}"))));
    }
    listing("  jobs", contents.jobs.iter().map(JobId::as_str)).print();
    ensure!(args.yes || confirm(&format!("Stop app {name:?}? Its data stays."))?, "cancelled");
    let removal = release::stop_app(client, name).await?;
    Ok(View::line(format!("Removed app {name:?}"))
        .then(listing("Kept the volumes", names(&contents.volumes).chain(names(&contents.shared_volumes))))
        .then(listing("Kept the variables", contents.variables.iter().map(String::as_str)))
        .then(stages)
        .then(View::line("Kept its releases and backups. A deploy brings it back on its data."))
        .then(View::line(format!("To delete the data: {}", release::hint(client, "app remove -delete-data", &removal)))))
}
