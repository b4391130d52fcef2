//! The data steps and new volumes of a deploy. `floe_control::releases` plans them; this reads the repository, and checks that the caller
//! could take each step by hand.

use super::rehearse;
use crate::{core::volume_operations::occasion, http::volume_backups::restore::goal_at};
use crate::{
    core::volume_operations::{backup_of, catalog::Catalog, repository::configured},
    http::{
        Ctx,
        page::run_blocking,
        reply::Failure,
        volume_backups::{self, restore, select::check_mount, start::authorized_set},
    },
};
use floe_control::volumes::restore::source::{Goal, Occasion};
use floe_control::{
    releases::{
        Deploy,
        data::{
            self,
            provide::{self, Content, Rights},
            upgrade,
        },
        placement,
    },
    volumes::{presets::Rigor, restore::Wish},
};
use floe_model::{
    Namespace,
    acl::Capability,
    backup_policy::Consistency,
    data_step::{DataAction, DataStep},
    data_volume::DataVolume,
    release::Release,
    stage::written_volumes,
    volume_operation::VolumeRef,
};
use floe_state::{
    State,
    releases::{ReleaseChange, ReleaseStep},
};

/// What the query asks for.
struct Asked<'q> {
    upgrade: Option<&'q str>,
    from: Option<Namespace>,
    creates_volumes: bool,
    ignores_errors: bool,
    /// The time to which `from` restores databases from their archives, and the present time.
    at: Option<Goal>,
    occasion: Occasion,
}

/// What a deploy does to its app's data.
#[derive(Default)]
pub(super) struct Prepared {
    steps: Vec<DataStep>,
    new_volumes: Vec<VolumeRef>,
    pub(super) warnings: Vec<String>,
    /// Whether the request's steps could not be planned, because those of another release were under way.
    pub(super) is_deferred: bool,
}

impl Prepared {
    /// Whether it chooses nodes, and is quick to repeat. Steps may need a listing of the repository.
    pub(super) fn only_places(&self) -> bool {
        !self.new_volumes.is_empty() && self.steps.is_empty()
    }

    pub(super) fn add_to(&self, release: Release) -> Release {
        Release { steps: self.steps.clone(), new_volumes: self.new_volumes.clone(), ..release }
    }
}

impl<'q> Asked<'q> {
    fn read(ctx: &'q Ctx) -> Result<Self, Failure> {
        let text = |name| ctx.query.get(name).filter(|value| !value.is_empty());
        let flag = |name| ctx.query.flag(name).map_err(Failure::bad);
        let asked = Self {
            upgrade: text("upgrade"),
            from: text("from").map(Namespace::new),
            creates_volumes: flag("create_volumes")?,
            ignores_errors: flag("ignore_errors")?,
            at: ctx.query.get("at").map(|at| goal_at(ctx, at)).transpose()?,
            occasion: occasion(ctx.server()?),
        };
        match &asked.from {
            Some(from) if *from == "*" => Err(Failure::bad("-from names one namespace")),
            _ if asked.at.is_some() && asked.upgrade.is_some() => Err(Failure::bad("-at and -upgrade need a deploy each")),
            None if asked.at.is_some() => Err(Failure::bad("-at is for -from")),
            None if asked.ignores_errors && asked.upgrade.is_none() => Err(Failure::bad("ignore_errors is for upgrade and from")),
            _ => Ok(asked),
        }
    }

    fn has_steps(&self) -> bool {
        self.upgrade.is_some() || self.from.is_some() || self.creates_volumes
    }

    fn rights(&self, ctx: &Ctx, otherwise: Rigor) -> Rights {
        Rights {
            rigor: if self.ignores_errors { Rigor::IgnoreErrors } else { otherwise },
            is_privileged: ctx.principal.is_operator(),
            goal: self.at.unwrap_or_default(),
            occasion: self.occasion.clone(),
        }
    }

    fn upgrade<'a>(&self, state: &'a State, deploy: &'a Deploy) -> Result<Option<upgrade::Upgrade<'a>>, Failure> {
        let name = self.upgrade.filter(|name| !upgrade::has_happened(state, deploy, name));
        name.map(|name| run_blocking(|| upgrade::find(state, deploy, name)))
            .transpose()
            .map_err(|reason| Failure::bad(format!("-upgrade: {reason}")))
    }

    /// The volumes that the jobs write and the namespace lacks, other than the one that an upgrade fills.
    fn missing(&self, state: &State, deploy: &Deploy, upgraded: Option<&DataVolume>) -> Vec<DataVolume> {
        let mut written = if self.from.is_some() || self.creates_volumes { written_volumes(&deploy.jobs) } else { Vec::new() };
        // Outside a stage, a host volume stays where it is.
        written.retain(|volume| (volume.is_named || self.creates_volumes) && Some(volume) != upgraded);
        run_blocking(|| written.retain(|volume| !provide::exists(state, &deploy.namespace, volume)));
        written
    }
}

/// The app's latest release, if its data steps keep another from beginning.
pub(super) fn busy<'s>(state: &'s State, deploy: &Deploy) -> Option<&'s Release> {
    state.latest_release(&deploy.namespace, &deploy.app).map(|latest| &**latest).filter(|latest| data::is_busy(state, latest))
}

fn place(
    ctx: &Ctx,
    state: &State,
    deploy: &Deploy,
    made: &[(DataVolume, Content)],
    upgraded: Option<VolumeRef>,
) -> Result<Prepared, Failure> {
    let now = ctx.server()?.now();
    let placement::Placement { mut volumes, warnings } = run_blocking(|| placement::place(state, deploy, made, upgraded.as_ref(), now));
    volumes.extend(upgraded);
    Ok(Prepared { new_volumes: volumes, warnings, ..Prepared::default() })
}

/// Where the new volumes would go. A plan reads no repository, and needs none of the permissions of the steps.
pub(super) fn preview(ctx: &Ctx, state: &State, deploy: &Deploy) -> Result<Prepared, Failure> {
    let asked = Asked::read(ctx)?;
    if let Some(busy) = busy(state, deploy) {
        return Ok(Prepared { new_volumes: busy.new_volumes.clone(), ..Prepared::default() });
    }
    let upgrade = asked.upgrade(state, deploy)?;
    let mut missing = asked.missing(state, deploy, upgrade.as_ref().map(|own| &own.target));
    missing.retain(|volume| asked.from.is_some() || !volume.is_named);
    let made: Vec<_> = missing.into_iter().map(|volume| (volume, Content::Empty)).collect();
    let mut prepared = place(ctx, state, deploy, &made, upgrade.as_ref().map(upgrade::Upgrade::place))?;
    prepared.steps.extend(upgrade.iter().flat_map(upgrade::Upgrade::outline));
    Ok(prepared)
}

/// The state in which a plan's jobs find the nodes that their release has chosen.
pub(super) fn with_planned_volumes(ctx: &Ctx, mut state: State, release: &Release) -> Result<State, Failure> {
    if !release.new_volumes.is_empty() {
        let check_index = state.latest_release(&release.namespace, &release.app).map_or(0, |latest| latest.modify_index);
        let steps = vec![ReleaseStep::Create(Box::new(super::shown(release)))];
        rehearse(
            ctx,
            &mut state,
            ReleaseChange { namespace: release.namespace.clone(), app: release.app.clone(), check_index, steps }.into(),
        )?;
    }
    Ok(state)
}

/// Plans and authorizes the steps of a deploy.
pub(super) async fn prepare(ctx: &Ctx, state: &State, deploy: &Deploy) -> Result<Prepared, Failure> {
    let asked = Asked::read(ctx)?;
    if busy(state, deploy).is_some() {
        return Ok(Prepared { is_deferred: asked.has_steps(), ..Prepared::default() });
    }
    let upgrade = asked.upgrade(state, deploy)?;
    let missing = asked.missing(state, deploy, upgrade.as_ref().map(|own| &own.target));
    let mut warnings = Vec::new();
    let made = match &asked.from {
        Some(from) if asked.creates_volumes => copies_for_stage(ctx, state, deploy, from, missing, &mut warnings).await?,
        Some(from) => {
            ctx.check_capability(from, Capability::HostVolumeRead)?;
            originals(state, deploy, from)?
        }
        None => missing.into_iter().filter(|volume| !volume.is_named).map(|volume| (volume, Content::Empty)).collect(),
    };
    let mut prepared = place(ctx, state, deploy, &made, upgrade.as_ref().map(upgrade::Upgrade::place))?;
    prepared.warnings.extend(warnings);
    // An upgrade comes last, because the app is down from its second step on.
    prepared.steps = run_blocking(|| provide::plan(state, deploy, &made, &prepared.new_volumes, &asked.rights(ctx, Rigor::Normal)))?;
    if asked.at.is_some() {
        prepared.warnings.extend(provide::without_archive(&prepared.steps).map_err(|reason| Failure::bad(format!("-at: {reason}")))?);
    }
    if let Some(upgrade) = upgrade {
        prepared.steps.extend(run_blocking(|| upgrade.plan(state, deploy, &asked.rights(ctx, Rigor::Strict)))?);
    }
    for step in &prepared.steps {
        authorize(ctx, state, &deploy.namespace, step).await?;
    }
    Ok(prepared)
}

/// The caller could read the restored files with a job.
fn check_restore_rights(ctx: &Ctx, namespace: &Namespace) -> Result<(), Failure> {
    [Capability::HostVolumeCreate, Capability::SubmitJob].into_iter().try_for_each(|needed| ctx.check_capability(namespace, needed))
}

/// The latest backup in `from` for each `missing` volume of a stage.
async fn copies_for_stage(
    ctx: &Ctx,
    state: &State,
    deploy: &Deploy,
    from: &Namespace,
    missing: Vec<DataVolume>,
    warnings: &mut Vec<String>,
) -> Result<Vec<(DataVolume, Content)>, Failure> {
    let wanted = written_volumes(&deploy.jobs);
    if wanted.is_empty() {
        return Err(Failure::bad("-from: the jobs write no volume"));
    }
    let kept = wanted.iter().filter(|volume| !missing.contains(volume));
    warnings
        .extend(kept.map(|volume| format!("the {volume} keeps its data; delete it, or remove its stage, to start from a backup again")));
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    ctx.check_capability(from, Capability::HostVolumeRead)?;
    let (server, listing) = (ctx.server()?, volume_backups::list_repository(ctx).await?);
    let catalog = Catalog::new(server, state, &listing);
    let backups: Vec<_> = catalog
        .backups
        .iter()
        .filter(|backup| volume_backups::is_restorable(backup) && *from == *backup.labels.namespace)
        .cloned()
        .collect();
    let find = |volume| run_blocking(|| provide::original_backup(state, (&deploy.namespace, from), volume, &backups, server.now()));
    if wanted.iter().all(|volume| matches!(find(volume), Ok(None))) {
        return Err(Failure::bad(format!("-from: namespace {from:?} has no backup of these jobs' volumes")));
    }
    let mut made = Vec::new();
    for volume in &missing {
        let is_skipped = ctx.query.all("skip").any(|name| name == volume.name);
        let Some(backup) = (if is_skipped { None } else { find(volume)? }) else {
            warnings.extend((!is_skipped).then(|| format!("the {volume} starts empty, because namespace {from:?} has no backup of it")));
            made.extend((!volume.is_named).then(|| (volume.clone(), Content::Empty)));
            continue;
        };
        check_restore_rights(ctx, from)?;
        let current = run_blocking(|| floe_control::volumes::restore::current(state, &backup))?;
        if let Some(doubt) = catalog.doubt(&backup, current.as_ref()) {
            return Err(Failure::bad(format!(
                "-from: {doubt}: back the volume up again, or restore a chosen backup with floe volume restore"
            )));
        }
        warnings.extend(restore::backup_warnings(state, &backup, &backups));
        made.push((volume.clone(), Content::Backup(Box::new(backup))));
    }
    Ok(made)
}

/// Fails if the app could not bring its volumes along from the namespace that the request names, and the caller may know why.
pub(super) fn check_originals(ctx: &Ctx, state: &State, deploy: &Deploy) -> Result<(), Failure> {
    let asked = Asked::read(ctx)?;
    let from = asked.from.filter(|from| !asked.creates_volumes && ctx.check_capability(from, Capability::HostVolumeRead).is_ok());
    from.map_or(Ok(()), |from| originals(state, deploy, &from).map(drop))
}

/// The named volumes that an app brings along from its earlier namespace.
fn originals(state: &State, deploy: &Deploy, from: &Namespace) -> Result<Vec<(DataVolume, Content)>, Failure> {
    let mut wanted = written_volumes(&deploy.jobs);
    wanted.retain(|volume| volume.is_named);
    if wanted.is_empty() {
        return Err(Failure::bad("-from: the jobs write no named volume"));
    }
    let mut made = Vec::new();
    for volume in &wanted {
        let original = run_blocking(|| provide::original_volume(state, &deploy.namespace, from, volume));
        let original = original.map_err(|reason| Failure::bad(format!("-from: {reason}")))?;
        made.extend(original.map(|known| (volume.clone(), Content::Volume(Box::new(known)))));
    }
    Ok(made)
}

/// Checks the permissions that the step's own route needs, and that a restore would overwrite nothing.
async fn authorize(ctx: &Ctx, state: &State, namespace: &Namespace, step: &DataStep) -> Result<(), Failure> {
    let volume = &step.volume;
    match step.action {
        DataAction::StopWriters => ctx.check_capability(namespace, Capability::DeregisterJob),
        DataAction::Create => ctx.check_capability(namespace, Capability::HostVolumeCreate),
        DataAction::BackUp | DataAction::SaveFiles => {
            ctx.check_capability(&volume.namespace, Capability::HostVolumeCreate)?;
            configured(ctx.server()?).map_err(Failure::bad)?;
            let mut backup = backup_of(volume, state.known_volume(&volume.key()).and_then(|known| known.policy).as_ref());
            if step.action == DataAction::SaveFiles {
                backup.consistency = Consistency::Stop;
            }
            authorized_set(ctx, state, &volume.namespace, backup).map(drop)
        }
        DataAction::Fill => {
            check_restore_rights(ctx, namespace)?;
            for source in step.source.iter() {
                check_restore_rights(ctx, &source.namespace)?;
                check_mount(ctx, source, true)?;
            }
            check_mount(ctx, volume, false)?;
            restore::check(ctx, state, &Wish::default(), step.operation.as_slice()).await
        }
        // The others need no more than the backup, or than registering the jobs.
        _ => Ok(()),
    }
}
