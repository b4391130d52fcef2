//! Writes apps.

use super::writer::Writer;
use crate::versions;
use crate::{
    apps::{App, AppChange},
    command::{Outcome, Refusal},
    tenancy::{TenancyChange, TenancyRefusal},
};
use floe_model::{
    Job, Namespace,
    release::Release,
    stage::{STAGE_KEY, TEMPORARY_BACKUPS_KEY},
    tenancy::NamespaceSpec,
};

impl Writer<'_> {
    pub(super) fn change_app(&mut self, change: &AppChange) -> Result<Outcome, Refusal> {
        match change {
            AppChange::Create(app) => self.create_app(app)?,
            AppChange::Delete { namespace, name, with_namespace } => {
                let app = self.state.app_or_new(namespace, name);
                let is_releasing = self.state.latest_release(namespace, name).is_some_and(|release| release.is_running());
                if is_releasing || !self.state.members(&app).is_empty() {
                    return Err(TenancyRefusal::InUse(format!("app {name:?}"), "jobs or a running release".to_owned()).into());
                }
                if *with_namespace {
                    self.tenancy(&TenancyChange::DeleteNamespace(namespace.clone()))?;
                }
                let releases: Vec<_> = self.state.releases_of(namespace, name).map(|release| release.key()).collect();
                releases.iter().for_each(|key| drop(self.remove::<Release>(key)));
                self.remove::<App>(&app.key());
            }
        }
        Ok(Outcome::Done)
    }

    fn create_app(&mut self, app: &App) -> Result<(), Refusal> {
        if self.state.named_app(&app.namespace).is_some() {
            return Ok(());
        }
        let has_created_namespace = self.state.namespace(&app.namespace).is_none();
        if has_created_namespace {
            // A stage has the restrictions of its original.
            let original = self.state.namespace(&app.name.as_str().into()).unwrap_or_default();
            let mut namespace = NamespaceSpec { name: app.namespace.clone(), ..NamespaceSpec::clone(&original) };
            if !app.stage.is_empty() {
                namespace.meta.extend([STAGE_KEY, TEMPORARY_BACKUPS_KEY].map(|key| (key.to_owned(), "true".to_owned())));
            }
            self.tenancy(&TenancyChange::PutNamespace(namespace))?;
        }
        let row = self.state.app_or_new(&app.namespace, &app.name);
        self.put(App { is_named: true, has_created_namespace, stage: app.stage.clone(), ..row });
        Ok(())
    }

    pub(super) fn describe_app(&mut self, app: &App) {
        let row = self.state.app_or_new(&app.namespace, &app.name);
        self.put(App { source: app.source.clone(), data: app.data.clone(), broken: app.broken.clone(), ..row });
    }

    pub(super) fn record_app_data(&mut self, release: &Release, job: &Job) {
        if self.state.cluster_version() >= versions::APPS_SINCE {
            let mut app = self.state.app_or_new(&release.namespace, &release.app);
            app.record_data(job, release.number);
            self.put(app);
        }
    }

    pub(super) fn remove_apps_of(&mut self, namespace: &Namespace) {
        let keys: Vec<_> = self.state.apps.values().filter(|app| app.namespace == *namespace).map(|app| app.key()).collect();
        keys.iter().for_each(|key| drop(self.remove::<App>(key)));
    }
}
