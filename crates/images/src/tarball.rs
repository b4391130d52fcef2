//! Streaming tar reader. Parses GNU long names and PAX attributes itself, in order to limit their size.
//!
//! The tar crate only decodes header blocks here. Its reader either buffers extended headers without a limit or ignores the sizes in them,
//! and it splits PAX records at newlines.

use crate::{
    error::LayerError,
    limits::{MAX_ENTRIES, MAX_EXTENSION_BYTES},
};
use std::io::{self, Read};
use tar::{EntryType, Header};

/// The tar block size.
const BLOCK_BYTES: u64 = 512;
/// The largest size that fits a header in octal: 8 GiB less one byte.
const MAX_OCTAL_SIZE: u64 = (8 << 30) - 1;

/// A tar entry.
pub(crate) struct Entry<'a> {
    /// The raw path.
    pub(crate) path: Vec<u8>,
    /// The link target.
    pub(crate) link: Vec<u8>,
    pub(crate) kind: EntryType,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    pub(crate) mode: u32,
    /// Seconds since the Unix epoch.
    pub(crate) mtime: i64,
    /// Content size in bytes.
    pub(crate) size: u64,
    /// Where the content starts in the archive.
    pub(crate) offset: u64,
    pub(crate) content: &'a mut dyn Read,
}

/// Values from the extended headers that precede an entry.
#[derive(Default)]
struct Extensions {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    uid: Option<u64>,
    gid: Option<u64>,
    mtime: Option<i64>,
    size: Option<u64>,
}

/// Calls `visit` for each entry.
pub(crate) fn for_each<R: Read>(reader: R, visit: impl FnMut(Entry<'_>) -> Result<(), LayerError>) -> Result<(), LayerError> {
    for_each_up_to(MAX_ENTRIES, reader, visit)
}

/// Like [`for_each`], with a custom limit on the number of entries.
pub(crate) fn for_each_up_to<R: Read>(
    max_entries: u64,
    mut reader: R,
    mut visit: impl FnMut(Entry<'_>) -> Result<(), LayerError>,
) -> Result<(), LayerError> {
    let mut extensions = Extensions::default();
    let (mut count, mut offset) = (0, 0);
    while let Some(header) = next_header(&mut reader).map_err(LayerError::Corrupt)? {
        count += 1;
        if count > max_entries {
            return Err(LayerError::TooManyEntries);
        }
        offset += BLOCK_BYTES;
        let size = size(&header, &extensions)?;
        let mut content = reader.by_ref().take(size);
        match header.entry_type() {
            EntryType::XGlobalHeader => {}
            EntryType::XHeader => parse_pax(&read_extension(&mut content)?, &mut extensions)?,
            EntryType::GNULongName => extensions.path = Some(trim_nul(read_extension(&mut content)?)),
            EntryType::GNULongLink => extensions.link = Some(trim_nul(read_extension(&mut content)?)),
            _ => visit(build_entry(&header, std::mem::take(&mut extensions), offset, &mut content)?)?,
        }
        io::copy(&mut content, &mut io::sink()).map_err(LayerError::Corrupt)?;
        if content.limit() > 0 {
            return Err(LayerError::Corrupt(io::ErrorKind::UnexpectedEof.into()));
        }
        // The last entry may lack its padding: `umoci insert` writes none.
        let padded = size.next_multiple_of(BLOCK_BYTES);
        io::copy(&mut reader.by_ref().take(padded - size), &mut io::sink()).map_err(LayerError::Corrupt)?;
        offset += padded;
    }
    Ok(())
}

/// Reads a header block. `None` at the end of the input or at a block of zeros.
fn next_header(reader: &mut impl Read) -> io::Result<Option<Header>> {
    let mut header = Header::new_old();
    match io::copy(&mut reader.take(BLOCK_BYTES), &mut header.as_mut_bytes().as_mut_slice())? {
        0 => return Ok(None),
        BLOCK_BYTES => {}
        _ => return Err(io::ErrorKind::UnexpectedEof.into()),
    }
    if header.as_bytes().iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let stored = header.cksum()?;
    header.set_cksum();
    if header.cksum()? == stored { Ok(Some(header)) } else { Err(io::Error::other("archive header checksum mismatch")) }
}

/// Returns the size of an entry's content. For 8 GiB or more, PAX archives store the size in the extended header and a placeholder in the
/// entry's header.
fn size(header: &Header, extensions: &Extensions) -> Result<u64, LayerError> {
    use EntryType::{GNULongLink, GNULongName, XGlobalHeader, XHeader};
    let in_header = header.entry_size().map_err(LayerError::Corrupt)?;
    match extensions.size.filter(|_| !matches!(header.entry_type(), XGlobalHeader | XHeader | GNULongName | GNULongLink)) {
        None => Ok(in_header),
        Some(size) if [size, 0, MAX_OCTAL_SIZE].contains(&in_header) => Ok(size),
        Some(size) => Err(LayerError::Invalid(format!("an entry has size {in_header} in its header and {size} in its extended header"))),
    }
}

fn build_entry<'a, R: Read + 'a>(
    header: &Header,
    extensions: Extensions,
    offset: u64,
    content: &'a mut io::Take<R>,
) -> Result<Entry<'a>, LayerError> {
    let number = |extensions: Option<u64>, in_header: std::io::Result<u64>| extensions.map_or(in_header, Ok).map_err(LayerError::Corrupt);
    let mtime = extensions.mtime.unwrap_or_else(|| header.mtime().ok().and_then(|n| i64::try_from(n).ok()).unwrap_or(0));
    Ok(Entry {
        path: extensions.path.unwrap_or_else(|| header.path_bytes().into_owned()),
        link: extensions.link.or_else(|| header.link_name_bytes().map(|l| l.into_owned())).unwrap_or_default(),
        kind: header.entry_type(),
        uid: number(extensions.uid, header.uid())?,
        gid: number(extensions.gid, header.gid())?,
        mode: header.mode().map_err(LayerError::Corrupt)? & 0o7777,
        mtime,
        size: content.limit(),
        offset,
        content,
    })
}

fn read_extension<R: Read>(entry: &mut io::Take<R>) -> Result<Vec<u8>, LayerError> {
    let size = entry.limit();
    if size > MAX_EXTENSION_BYTES {
        return Err(LayerError::Invalid(format!(
            "an entry has {size} bytes of names and attributes, and at most {MAX_EXTENSION_BYTES} are allowed"
        )));
    }
    let mut content = Vec::new();
    entry.read_to_end(&mut content).map_err(LayerError::Corrupt)?;
    Ok(content)
}

/// Strips the NUL terminator from a long name.
fn trim_nul(mut content: Vec<u8>) -> Vec<u8> {
    while content.last() == Some(&0) {
        content.pop();
    }
    content
}

/// Splits off one PAX record, `<length> <key>=<value>\n`, and returns its key and value. The value may contain any byte.
fn next_record<'a>(content: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let digits = content.split(|byte| *byte == b' ').next()?;
    let (record, rest) = content.split_at_checked(std::str::from_utf8(digits).ok()?.parse().ok()?)?;
    let mut parts = record.get(digits.len() + 1..)?.strip_suffix(b"\n")?.splitn(2, |byte| *byte == b'=');
    *content = rest;
    Some((parts.next()?, parts.next()?))
}

fn parse_pax(mut content: &[u8], extensions: &mut Extensions) -> Result<(), LayerError> {
    while !content.is_empty() {
        let (key, value) = next_record(&mut content).ok_or_else(|| LayerError::Corrupt(io::Error::other("malformed PAX record")))?;
        let number = || std::str::from_utf8(value).ok().and_then(|text| text.parse::<u64>().ok());
        match key {
            b"path" => extensions.path = Some(value.to_vec()),
            b"linkpath" => extensions.link = Some(value.to_vec()),
            b"uid" => extensions.uid = number(),
            b"gid" => extensions.gid = number(),
            b"size" => extensions.size = Some(number().ok_or_else(|| LayerError::Invalid("an entry's size is not a number".to_owned()))?),
            b"mtime" => extensions.mtime = std::str::from_utf8(value).ok().and_then(|t| t.split('.').next()?.parse().ok()),
            key if key.starts_with(b"GNU.sparse.") => return Err(LayerError::Invalid("not supported yet: sparse files".to_owned())),
            // Extended attributes are ignored: they would have no effect in a task, but some would on the host.
            _ => {}
        }
    }
    Ok(())
}
