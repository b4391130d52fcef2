//! Parses S3 responses, with a node limit and without DTDs. Extracts only the fields that are needed.

use crate::error::Reason;
use percent_encoding::percent_decode_str;
use roxmltree::{Document, Node, ParsingOptions};

/// Maximum number of XML nodes in a response.
const MAX_NODES: u32 = 100_000;

/// A page of a listing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Page<T> {
    pub(crate) entries: Vec<T>,
    /// The marker of the next page; `None` on the last page.
    pub(crate) next: Option<T>,
}

fn invalid(reason: impl ToString) -> Reason {
    Reason::InvalidResponse(reason.to_string())
}

/// Parses a response whose root element must be `root`.
fn parse<T>(body: &[u8], root: &str, extract: impl FnOnce(Node<'_, '_>) -> Result<T, Reason>) -> Result<T, Reason> {
    let text = std::str::from_utf8(body).map_err(invalid)?;
    let options = ParsingOptions { nodes_limit: MAX_NODES, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(invalid)?;
    let element = document.root_element();
    if element.tag_name().name() != root {
        return Err(invalid(format!("it is {:?} where {root} should be", element.tag_name().name())));
    }
    extract(element)
}

/// The text of a child element, or an empty string if there is none.
fn child<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    node.children().find(|c| c.tag_name().name() == name).and_then(|c| c.text()).unwrap_or_default()
}

/// The URL-decoded text of a child element.
fn decoded_child(node: Node<'_, '_>, name: &str) -> Result<String, Reason> {
    let text = child(node, name).replace('+', " ");
    percent_decode_str(&text).decode_utf8().map(std::borrow::Cow::into_owned).map_err(invalid)
}

/// The code and message of an error response; `None` if the body is not one.
pub(crate) fn error(body: &[u8]) -> Option<(String, String)> {
    parse(body, "Error", |root| Ok((child(root, "Code").to_owned(), child(root, "Message").to_owned()))).ok()
}

/// The keys and sizes of a page, and the next continuation token.
pub(crate) fn objects(body: &[u8]) -> Result<Page<(String, u64)>, Reason> {
    parse(body, "ListBucketResult", |root| {
        let mut entries = Vec::new();
        for entry in root.children().filter(|c| c.tag_name().name() == "Contents") {
            let size = child(entry, "Size").parse().map_err(|_| invalid("an object has no size"))?;
            entries.push((decoded_child(entry, "Key")?, size));
        }
        let token = child(root, "NextContinuationToken");
        next_marker(root, (!token.is_empty()).then(|| (token.to_owned(), 0))).map(|next| Page { entries, next })
    })
}

/// The keys and IDs of incomplete uploads, and the marker of the next page.
pub(crate) fn uploads(body: &[u8]) -> Result<Page<(String, String)>, Reason> {
    parse(body, "ListMultipartUploadsResult", |root| {
        let mut entries = Vec::new();
        for entry in root.children().filter(|c| c.tag_name().name() == "Upload") {
            entries.push((child(entry, "Key").to_owned(), child(entry, "UploadId").to_owned()));
        }
        let marker = (child(root, "NextKeyMarker").to_owned(), child(root, "NextUploadIdMarker").to_owned());
        next_marker(root, (!marker.0.is_empty()).then_some(marker)).map(|next| Page { entries, next })
    })
}

/// The marker of the next page, if the listing is truncated.
fn next_marker<T>(root: Node<'_, '_>, marker: Option<T>) -> Result<Option<T>, Reason> {
    match child(root, "IsTruncated") == "true" {
        false => Ok(None),
        true => marker.map(Some).ok_or_else(|| invalid("it is truncated but has no continuation token")),
    }
}

/// The ID of a newly initiated upload.
pub(crate) fn upload_id(body: &[u8]) -> Result<String, Reason> {
    parse(body, "InitiateMultipartUploadResult", |root| {
        let id = child(root, "UploadId");
        if id.is_empty() { Err(invalid("the upload has no id")) } else { Ok(id.to_owned()) }
    })
}

/// The request body that completes an upload: the number and ETag of every part.
pub(crate) fn complete_body(etags: &[String]) -> String {
    let parts = etags.iter().zip(1..).map(|(etag, number)| {
        let etag = etag.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    });
    format!(
        "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{}</CompleteMultipartUpload>",
        parts.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parses_keys_sizes_and_continuation_token() {
        let page = objects(
            br#"<?xml version="1.0"?><ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>true</IsTruncated>
               <Contents><Key>a%2Fb+c%20d</Key><Size>7</Size></Contents><Contents><Size>0</Size><Key>e</Key></Contents>
               <NextContinuationToken>t=1</NextContinuationToken></ListBucketResult>"#,
        );
        let page = page.unwrap();
        assert_eq!(page.entries, [("a/b c d".to_owned(), 7), ("e".to_owned(), 0)]);
        assert_eq!(page.next, Some(("t=1".to_owned(), 0)));
    }

    #[test]
    fn malformed_responses_are_rejected() {
        let parse_error = |body: &[u8]| objects(body).unwrap_err().to_string();
        assert!(parse_error(b"<html>").contains("cannot be read"));
        assert!(parse_error(b"<html/>").contains("ListBucketResult should be"));
        assert!(
            parse_error(b"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>")
                .contains("is truncated but has no continuation token")
        );
        assert!(parse_error(b"<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>").contains("no size"));
        assert!(parse_error(b"<!DOCTYPE a [<!ENTITY x \"y\">]><ListBucketResult/>").contains("cannot be read"), "no DTDs");
        assert!(upload_id(b"<InitiateMultipartUploadResult/>").is_err());
        assert_eq!(error(b"<Error><Code>A</Code><Message>b</Message></Error>"), Some(("A".to_owned(), "b".to_owned())));
        assert_eq!(error(b"gateway"), None);
    }
}
