//! Handling of byte order marks, UTF-16 and CRLF line endings.

use serde_json::Value as Json;

use crate::{FilesError, Format};

const BOM: char = '\u{feff}';

/// Decodes a UTF-8 file and removes its byte order mark.
///
/// # Errors
/// If the file has another encoding.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, FilesError> {
    if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err(FilesError::Other("it is encoded as UTF-16: save it as UTF-8".to_owned()));
    }
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let line = 1 + error.as_bytes().iter().take(error.utf8_error().valid_up_to()).filter(|&&byte| byte == b'\n').count();
        FilesError::Other(format!("line {line} is not valid UTF-8: save the file as UTF-8"))
    })?;
    if text.starts_with(BOM) {
        text.remove(0);
    }
    Ok(text)
}

/// Returns a warning if a string in `job`, which is API JSON, has CRLF line endings and the source has no explicit `\r\n` escape.
pub(crate) fn crlf_warning(job: &Json, source: &str, format: Format) -> Option<String> {
    // In HCL and Nix, an explicit `\r\n` escape shows that CRLF is intended. JSON can write CRLF only as an escape, so it always gets the
    // warning.
    if format != Format::Json && source.contains("\\r\\n") {
        return None;
    }
    let description = find_crlf(job, "the job")?;
    Some(format!(
        "{description} has CRLF (Windows) line endings, which shells and most programs reject: save the job file, and the files that it reads, with \
         LF line endings"
    ))
}

/// Returns a description of the first string in `value` that contains CRLF. `name` is the description of `value` itself.
fn find_crlf(value: &Json, name: &str) -> Option<String> {
    match value {
        Json::String(text) => text.contains("\r\n").then(|| name.to_owned()),
        Json::Array(items) => items.iter().find_map(|item| find_crlf(item, name)),
        Json::Object(fields) => fields.iter().find_map(|(key, field)| match fields.get("DestPath") {
            Some(destination) => find_crlf(field, &format!("the template {destination}")),
            None => find_crlf(field, &format!("the value of {key:?}")),
        }),
        _ => None,
    }
}
