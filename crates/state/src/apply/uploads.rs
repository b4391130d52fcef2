//! Applies changes to uploads.

use super::writer::Writer;
use crate::uploads::{Collection, MAX_UPLOADS, UploadChange, UploadRefusal};
use floe_model::{
    Namespace,
    upload::{MAX_TAGS, Upload},
};

impl Writer<'_> {
    pub(super) fn change_uploads(&mut self, change: &UploadChange) -> Result<(), UploadRefusal> {
        match change {
            UploadChange::Put(upload) => self.put_upload(upload)?,
            UploadChange::Remove { namespace, digest, tag } => self.remove_upload(namespace, digest, tag.as_ref())?,
            UploadChange::Collect(retention) => {
                for (upload, collection) in self.state.upload_collection(self.now, *retention) {
                    match collection {
                        Collection::Mark(unused_since) => self.put(Upload { unused_since, ..Upload::clone(&upload) }),
                        Collection::Remove => drop(self.remove::<Upload>(&upload.key())),
                    }
                }
            }
        }
        Ok(())
    }

    fn put_upload(&mut self, upload: &Upload) -> Result<(), UploadRefusal> {
        let namespace = &upload.namespace;
        if self.state.namespace(namespace).is_none() {
            return Err(UploadRefusal::NotFound(format!("namespace {:?}", namespace.as_str())));
        }
        // The digest determines the content, so a repeated push changes only the tags and times.
        let mut row = match self.state.upload(namespace, &upload.digest) {
            Some(stored) => Upload::clone(stored),
            None if self.state.uploads_in(namespace).count() >= MAX_UPLOADS => return Err(UploadRefusal::TooMany),
            None => upload.clone(),
        };
        row.tags.extend(upload.tags.iter().cloned());
        row.tags.sort();
        row.tags.dedup();
        if row.tags.len() > MAX_TAGS {
            return Err(UploadRefusal::TooManyTags);
        }
        let is_moved = |tag: &String| upload.tags.contains(tag);
        let previous: Vec<_> = self.state.uploads_in(namespace).filter(|other| other.tags.iter().any(is_moved)).cloned().collect();
        for other in previous {
            let tags = other.tags.iter().filter(|tag| !is_moved(tag)).cloned().collect();
            self.put(Upload { tags, unused_since: None, ..Upload::clone(&other) });
        }
        self.put(Upload { push_time: self.now, unused_since: None, ..row });
        Ok(())
    }

    fn remove_upload(&mut self, namespace: &Namespace, digest: &str, tag: Option<&String>) -> Result<(), UploadRefusal> {
        let stored = self.state.upload(namespace, digest).filter(|upload| tag.is_none_or(|tag| upload.tags.contains(tag)));
        let mut upload = Upload::clone(stored.ok_or_else(|| UploadRefusal::NotFound("image or closure".to_owned()))?);
        upload.tags.retain(|other| tag.is_some_and(|tag| tag != other));
        if !upload.tags.is_empty() {
            self.put(upload);
            return Ok(());
        }
        if let Some(jobs) = self.state.upload_users().get(&upload.key()) {
            return Err(UploadRefusal::InUse(jobs.iter().take(5).map(|job| format!("{:?}", job.as_str())).collect::<Vec<_>>().join(", ")));
        }
        self.remove::<Upload>(&upload.key());
        Ok(())
    }
}
