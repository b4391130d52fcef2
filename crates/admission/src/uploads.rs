//! Pins pushed images to their digests, and keeps tasks on the architecture that their image or closure was built for.

use floe_model::{
    Job, Namespace, Task, Value,
    container::compose::has_compose_settings,
    phrase::Phrase,
    upload::{IMAGE_REGISTRY, Upload, UploadKind, UploadRef, digest_hex, is_valid_tag, require_architecture},
};
use floe_state::State;

/// Pins the uploads that a job's tasks refer to. Returns a message for each that the cluster lacks.
pub(crate) fn pin(job: &mut Job, state: &State) -> Result<Vec<String>, String> {
    let mut missing = Vec::new();
    for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
        if has_compose_settings(task) {
            let name = task.name.clone();
            let in_task = |message: String| format!("task {name:?}: {message}");
            missing.extend(pin_files(task, &job.namespace, state).map_err(in_task)?.into_iter().map(in_task));
        }
        let Some(reference) = UploadRef::of(task) else { continue };
        let in_task = |message: String| format!("task {:?}: {message}", task.name);
        let Some(upload) = find(reference, &job.namespace, state).map_err(in_task)? else {
            missing.push(in_task(not_uploaded(reference, &job.namespace)));
            continue;
        };
        if let Some(mismatch) = state.architecture_mismatch(upload) {
            return Err(in_task(mismatch));
        }
        if reference.kind == UploadKind::Image {
            let pinned = pinned(reference, upload);
            task.config.insert("image".to_owned(), pinned.into());
        }
        require_architecture(task, &upload.architecture);
    }
    Ok(missing)
}

/// Pins the images of files that the task's mounts name.
fn pin_files(task: &mut Task, namespace: &Namespace, state: &State) -> Result<Vec<String>, String> {
    fn blocks(value: &mut Value) -> &mut [Value] {
        match value {
            Value::Array(items) => items,
            single => std::slice::from_mut(single),
        }
    }
    let mounts = task.config.iter_mut().filter(|(key, _)| ["mount", "mounts"].contains(&key.as_str())).flat_map(|(_, value)| blocks(value));
    let mut missing = Vec::new();
    for files in mounts.filter_map(|mount| mount.get_mut("volume_options")).flat_map(blocks).filter_map(|options| options.get_mut("files"))
    {
        let Some(reference) = files.as_str().and_then(UploadRef::image) else { continue };
        match find(reference, namespace, state)? {
            Some(upload) => *files = pinned(reference, upload).into(),
            None => missing.push(not_uploaded(reference, namespace)),
        }
    }
    Ok(missing)
}

fn pinned(reference: UploadRef<'_>, upload: &Upload) -> String {
    format!("{IMAGE_REGISTRY}/{}@{}", reference.name, upload.digest)
}

/// The pinned reference and the upload of a pushed image.
///
/// # Errors
/// If the reference is invalid, or the namespace has no such image.
pub fn pushed_image<'a>(reference: UploadRef<'_>, namespace: &'a Namespace, state: &'a State) -> Result<(String, &'a Upload), String> {
    let upload = find(reference, namespace, state)?.ok_or_else(|| not_uploaded(reference, namespace))?;
    Ok((pinned(reference, upload), upload))
}

fn find<'a>(reference: UploadRef<'_>, namespace: &'a Namespace, state: &'a State) -> Result<Option<&'a Upload>, String> {
    let tag = reference.tag();
    if reference.kind == UploadKind::Image && !is_valid_tag(&tag) {
        return Err(format!("write a pushed image as {IMAGE_REGISTRY}/NAME:TAG, in lower case and without runtime variables"));
    }
    let found = match reference.digest {
        Some(digest) if digest_hex(digest).is_none() => return Err(format!("the {}'s digest must be sha256:HEX", reference.kind)),
        Some(digest) => state.upload(namespace, digest),
        None => state.uploads_in(namespace).find(|upload| upload.tags.contains(&tag)),
    };
    Ok(found.map(|upload| &**upload).filter(|upload| upload.kind == reference.kind))
}

fn not_uploaded(reference: UploadRef<'_>, namespace: &Namespace) -> String {
    let (namespace, digest) = (namespace.as_str(), reference.digest.map(|digest| format!("@{digest}")).unwrap_or_default());
    match reference.kind {
        UploadKind::Closure => format!("its store paths are not uploaded to namespace {namespace:?} yet; floe deploy sends them"),
        UploadKind::Image => {
            let tag = reference.tag();
            format!("image {IMAGE_REGISTRY}/{tag}{digest} is not in namespace {namespace:?}; {} SOURCE {tag}", Phrase::AwaitsImage)
        }
    }
}
