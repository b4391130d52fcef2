//! Hash and UUID functions.

use sha1::Digest as _;

use super::{Call, FnResult, Function, ValueError, function};

pub(super) const FUNCTIONS: &[Function] = &[
    function("sha256", 1, 1, |c| c.make_text(hex::encode(sha2::Sha256::digest(c.text(0)?.as_bytes())))),
    function("sha512", 1, 1, |c| c.make_text(hex::encode(sha2::Sha512::digest(c.text(0)?.as_bytes())))),
    function("md5", 1, 1, |c| c.make_text(hex::encode(md5::Md5::digest(c.text(0)?.as_bytes())))),
    function("sha1", 1, 1, |c| c.make_text(hex::encode(sha1::Sha1::digest(c.text(0)?.as_bytes())))),
    function("uuidv4", 0, 0, |c| uuid(c, 4, c.random()?.to_vec())),
    function("uuidv5", 2, 2, uuid_v5),
];

/// Resolves a UUID or an RFC 4122 namespace name. The predefined namespaces differ in one digit.
fn namespace(name: &str) -> Result<Vec<u8>, ValueError> {
    let digit = match name {
        "dns" => '0',
        "url" => '1',
        "oid" => '2',
        "x500" => '4',
        other => return parse_uuid(other).ok_or_else(|| "the namespace must be dns, url, oid, x500 or a UUID".into()),
    };
    parse_uuid(&format!("6ba7b81{digit}-9dad-11d1-80b4-00c04fd430c8")).ok_or_else(|| "the namespace is not a UUID".into())
}

fn parse_uuid(uuid: &str) -> Option<Vec<u8>> {
    if uuid.len() != 36 || !uuid.is_ascii() {
        return None;
    }
    hex::decode(uuid.replace('-', "")).ok().filter(|bytes| bytes.len() == 16)
}

fn uuid_v5(c: &Call<'_>) -> FnResult {
    let mut hash = sha1::Sha1::new();
    hash.update(namespace(&c.text(0)?)?);
    hash.update(c.text(1)?.as_bytes());
    uuid(c, 5, hash.finalize().iter().copied().take(16).collect())
}

fn uuid(c: &Call<'_>, version: u8, mut bytes: Vec<u8>) -> FnResult {
    if let Some(version_byte) = bytes.get_mut(6) {
        *version_byte = (*version_byte & 0x0f) | (version << 4);
    }
    if let Some(variant_byte) = bytes.get_mut(8) {
        *variant_byte = (*variant_byte & 0x3f) | 0x80;
    }
    let mut text = hex::encode(bytes);
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    c.make_text(text)
}
