//! `floe stage`.

use super::{
    app::{self, Subject},
    client,
    connect::stated_namespace,
    release,
    rollout::confirm,
    scope,
};
use crate::{
    args::{Global, stage::StageCommand},
    output::{self, View},
};
use anyhow::ensure;
use floe_api::{ApiClient, route::endpoint};
use floe_model::{
    app::{STAGE_SEPARATOR, namespace_of},
    ids::DEFAULT_NAMESPACE,
    stage::{STAGE_KEY, TEMPORARY_BACKUPS_KEY},
};

pub(super) async fn command(global: &Global, command: &StageCommand) -> anyhow::Result<View> {
    refuse_other_namespace(global)?;
    let (StageCommand::Create { name } | StageCommand::Remove { name, .. }) = command else { return list(global).await };
    let global = &Global { stage: Some(name.clone()), namespace: None, ..global.clone() };
    let client = &client(global)?;
    match (command, scope::stage_exists(client).await?) {
        (StageCommand::Remove { yes, .. }, true) => remove(global, client, name, *yes).await,
        (StageCommand::Remove { .. }, false) => absent(global, client, name).await,
        (_, true) => Ok(View::line(format!("Stage {name:?} already exists"))),
        (_, false) => scope::create(global, client, &Vec::new()).await.map(|()| View::default()),
    }
}

/// The directory selects the app. With `-namespace blog` in shop's directory, a user means blog's stage, and would delete shop's.
fn refuse_other_namespace(global: &Global) -> anyhow::Result<()> {
    // An unnamed app's stages do not depend on its namespace, which its users may keep in the environment.
    let stated = if global.named_app.is_some() { stated_namespace(global) } else { global.namespace.clone() };
    let is_neutral = |name: &str| name == "*" || (name == DEFAULT_NAMESPACE && global.named_app.is_none());
    let Some(stated) = stated.filter(|name| !is_neutral(name)) else { return Ok(()) };
    let app = stated.split_once(STAGE_SEPARATOR).map_or(stated.as_str(), |(app, _)| app);
    let own = global.named_app.as_ref().map_or("names no app".to_owned(), |own| format!("is that of app {own:?}"));
    ensure!(
        global.named_app.as_deref() == Some(app),
        "this command takes the app from the directory, which {own}, and not from the namespace {stated:?}: \
         run it in the right app's directory, without that namespace"
    );
    Ok(())
}

/// Outside an app's directory, the command looks only among the stages of unnamed apps, so it names those of that name that apps have.
/// If the environment names such an app, its stage was meant, and the command has failed.
async fn absent(global: &Global, client: &ApiClient, name: &str) -> anyhow::Result<View> {
    let meant = stated_namespace(&Global { stage: None, ..global.clone() });
    let all = if global.named_app.is_none() { client.call(endpoint::Namespaces, &[], &()).await?.value } else { Vec::new() };
    for stage in all.iter().filter(|namespace| namespace.meta.contains_key(STAGE_KEY)).map(|namespace| namespace.name.as_str()) {
        if let Some((app, _)) = stage.split_once(STAGE_SEPARATOR).filter(|(_, own)| *own == name) {
            let advice = format!(
                "app {app:?} keeps its stage {name:?}: repeat this in its directory, or run floe app remove -delete-data -namespace {stage} {app}"
            );
            ensure!(!meant.as_deref().is_some_and(|meant| [app, stage].contains(&meant)), advice);
            output::warning(&advice);
        }
    }
    Ok(View::line(format!("There is no stage {name:?}")))
}

async fn list(global: &Global) -> anyhow::Result<View> {
    let prefix = namespace_of(global.named_app.as_deref(), Some("")).unwrap_or_default();
    let all = client(global)?.call(endpoint::Namespaces, &[], &()).await?.value;
    let stages = all.iter().filter(|namespace| namespace.meta.contains_key(STAGE_KEY));
    Ok(stages.filter_map(|stage| stage.name.as_str().strip_prefix(&prefix)).map(View::line).collect())
}

async fn remove(global: &Global, client: &ApiClient, name: &str, is_confirmed: bool) -> anyhow::Result<View> {
    let subject = global.named_app.as_deref().map_or(Subject::Stage(name), Subject::App);
    let contents = subject.contents(client).await?;
    output::line(format!("Removing stage {name:?} in {}", release::target(global, client)?));
    app::doomed(&contents).print();
    ensure!(is_confirmed || confirm(&format!("Delete stage {name:?}?"))?, "cancelled");
    let namespace = client.call(endpoint::ReadNamespace(client.namespace().unwrap_or(name).to_owned()), &[], &()).await?.value;
    subject.delete(client).await?;
    Ok(app::remains(client, &contents, namespace.meta.contains_key(TEMPORARY_BACKUPS_KEY))
        .then(View::line(format!("Removed stage {name:?}"))))
}
