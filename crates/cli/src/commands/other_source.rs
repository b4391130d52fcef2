//! Notices that the directory names an app of another repository, as when two teams both call theirs `shop`.

use super::{connect::stated_namespace, origin};
use crate::{args::Global, output};
use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError, apps::SourceComparison, route::endpoint};
use std::path::Path;

/// The directory's app, whose source is not known to be the directory's repository.
pub(super) struct OtherSource {
    app: String,
    namespace: String,
    found: SourceComparison,
}

/// `None` if the command does not take its app from the directory, or the app is the directory's as far as the servers tell.
pub(super) async fn find(global: &Global, client: &ApiClient) -> anyhow::Result<Option<OtherSource>> {
    let Some(app) = global.named_app.clone().filter(|_| stated_namespace(global).is_none()) else { return Ok(None) };
    let found = match compare(client, &app).await {
        // The token may only use variables.
        Err(ApiError::Refused { status: 403 | 404, .. }) => return Ok(None),
        found => found.with_context(|| format!("read the source of app {app:?}"))?,
    };
    let namespace = client.namespace().unwrap_or_default().to_owned();
    Ok((found.is_other || found.is_declared).then_some(OtherSource { app, namespace, found }))
}

/// Asks with the remote first, because Git reads the whole history to find the first commit.
async fn compare(client: &ApiClient, app: &str) -> Result<SourceComparison, ApiError> {
    let ask = async |query: Vec<_>| Ok(client.call(endpoint::CompareAppSource(app.to_owned()), &query, &()).await?.value);
    if let Some(remote) = origin::remote(Path::new(".")) {
        let found: SourceComparison = ask(vec![("repository", remote)]).await?;
        if !found.is_other {
            return Ok(found);
        }
    }
    let file = Path::new("./file");
    ask([origin::source(file), vec![("commit", origin::commit(file))]].concat()).await
}

/// Warns before a command that replaces no key. It must work without a leader, and reports an unreachable cluster in its own way.
pub(super) async fn warn(global: &Global, client: &ApiClient) {
    if let Ok(Some(other)) = find(global, &client.clone().stale(true)).await {
        other.warn();
    }
}

impl OtherSource {
    fn warn(&self) {
        if self.found.is_mirror {
            output::warning(&format!("{}, of which this repository seems to be a copy", self.fact()));
        } else if self.found.is_other {
            output::warning(&format!("{}; if this is a second app, give it another name in its file", self.fact()));
        }
    }

    fn fact(&self) -> String {
        format!("app {:?} is deployed from another source, the {}", self.app, self.found.source)
    }

    /// Refuses or warns before a command replaces or deletes `what`, such as `the key A`; `None` if it only adds.
    pub(super) fn check(&self, what: Option<&str>) -> anyhow::Result<()> {
        let flag = format!("-namespace {}{}", self.namespace, if self.namespace == self.app { "" } else { " in place of -stage" });
        match what {
            Some(what) if self.found.protects_keys => bail!(
                "nothing was changed, because {}, and this would replace or delete {what}.\nIf this is a second app, give it another name \
                 in its file. To change that app, use {flag}",
                self.fact()
            ),
            Some(what) if self.found.is_declared => output::warning(&format!(
                "this changes {what} of app {:?}, which the {} declares; {flag} says that you mean that app",
                self.app, self.found.source
            )),
            _ => self.warn(),
        }
        Ok(())
    }

    /// As [`Self::check`], for the stored keys of a variable that `is_changed` selects.
    pub(super) async fn check_keys(&self, client: &ApiClient, path: &str, is_changed: impl Fn(&String) -> bool) -> anyhow::Result<()> {
        let mut keys = match client.call(endpoint::VariableKeys(path.to_owned()), &[], &()).await {
            // There is no such variable, or the token may only write.
            Err(ApiError::Refused { status: 403 | 404, .. }) => Vec::new(),
            found => found?.value.keys,
        };
        keys.retain(is_changed);
        self.check((!keys.is_empty()).then(|| format!("{} in {path}", keys.join(", "))).as_deref())
    }
}
