//! String functions: splitting, regular expressions and encodings. The piped value is the last argument.

use crate::{
    bytes::{from_text, to_text},
    lookup::{exactly, failed, knows_secrets, text},
};
use base64::{
    Engine,
    alphabet::{self, Alphabet},
    engine::general_purpose::{GeneralPurpose, PAD, STANDARD, URL_SAFE},
};
use gtmpl_ng::{FuncError, Value};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

type Answer = Result<Value, FuncError>;

/// Maximum size of a compiled regular expression.
const MAX_PATTERN_BYTES: usize = 1 << 20;

pub(crate) fn of_one(name: &str, args: &[Value], f: impl FnOnce(String) -> String) -> Answer {
    exactly(name, args, 1)?;
    Ok(Value::from(f(text(name, args, 0)?)))
}

fn of_two(name: &str, args: &[Value], f: impl FnOnce(String, String) -> String) -> Answer {
    exactly(name, args, 2)?;
    Ok(Value::from(f(text(name, args, 0)?, text(name, args, 1)?)))
}

/// Checks a result's size before building it, because replacing each character with a long string can exhaust memory.
pub(crate) fn bounded(name: &str, bytes: usize) -> Result<(), FuncError> {
    if bytes <= crate::MAX_OUTPUT_BYTES {
        return Ok(());
    }
    failed(format!("{name}: the result would have {bytes} bytes, more than {}", crate::MAX_OUTPUT_BYTES))
}

pub(crate) fn to_lower(args: &[Value]) -> Answer {
    of_one("toLower", args, |s| s.chars().flat_map(|c| c.to_lowercase().take(1)).collect())
}

pub(crate) fn to_upper(args: &[Value]) -> Answer {
    // Go maps one character to one, so ß stays.
    of_one("toUpper", args, |s| s.chars().map(|c| c.to_uppercase().next().filter(|_| c.to_uppercase().len() == 1).unwrap_or(c)).collect())
}

/// Capitalizes the first letter of each word.
pub(crate) fn to_title(args: &[Value]) -> Answer {
    of_one("toTitle", args, |s| {
        let mut out = String::with_capacity(s.len());
        let (mut in_word, mut after_joiner) = (false, false);
        for c in s.chars() {
            if in_word {
                out.push(c)
            } else {
                out.extend(c.to_uppercase())
            }
            // Unicode word boundaries: a single apostrophe, full stop or colon does not end a word.
            let is_joiner = matches!(c, '\'' | '’' | '.' | ':');
            in_word = c.is_alphabetic() || (in_word && (c.is_numeric() || c == '_' || (is_joiner && !after_joiner)));
            after_joiner = is_joiner;
        }
        out
    })
}

pub(crate) fn trim_space(args: &[Value]) -> Answer {
    of_one("trimSpace", args, |s| s.trim().to_owned())
}

/// `trim CHARACTERS TEXT`.
pub(crate) fn trim(args: &[Value]) -> Answer {
    of_two("trim", args, |set, s| s.trim_matches(|c| set.contains(c)).to_owned())
}

pub(crate) fn trim_prefix(args: &[Value]) -> Answer {
    of_two("trimPrefix", args, |prefix, s| s.strip_prefix(&prefix).unwrap_or(&s).to_owned())
}

pub(crate) fn trim_suffix(args: &[Value]) -> Answer {
    of_two("trimSuffix", args, |suffix, s| s.strip_suffix(&suffix).unwrap_or(&s).to_owned())
}

/// `indent SPACES TEXT`: indents every non-empty line.
pub(crate) fn indent(args: &[Value]) -> Answer {
    exactly("indent", args, 2)?;
    let (spaces, subject) = (crate::numbers::count("indent", args, 0)?, text("indent", args, 1)?);
    let lines = subject.matches('\n').count().saturating_add(1);
    bounded("indent", lines.saturating_mul(spaces).saturating_add(subject.len()))?;
    let margin = " ".repeat(spaces);
    let line = |l: &str| if l.trim_end_matches('\n').is_empty() { l.to_owned() } else { format!("{margin}{l}") };
    Ok(Value::from(subject.split_inclusive('\n').map(line).collect::<String>()))
}

/// `replaceAll OLD NEW TEXT`.
pub(crate) fn replace_all(args: &[Value]) -> Answer {
    exactly("replaceAll", args, 3)?;
    let (old, new, subject) = (text("replaceAll", args, 0)?, text("replaceAll", args, 1)?, text("replaceAll", args, 2)?);
    bounded("replaceAll", subject.matches(old.as_str()).count().saturating_mul(new.len()).saturating_add(subject.len()))?;
    Ok(Value::from(subject.replace(&old, &new)))
}

fn pattern(name: &str, source: &str) -> Result<regex::Regex, FuncError> {
    let built = regex::RegexBuilder::new(&crate::pattern::translate(source)).size_limit(MAX_PATTERN_BYTES).build();
    built.or_else(|e| {
        let why = if knows_secrets() { String::new() } else { format!(": {e}") };
        failed(format!("{name}: the pattern is not a regular expression{why}"))
    })
}

/// `regexMatch PATTERN TEXT`.
pub(crate) fn regex_match(args: &[Value]) -> Answer {
    exactly("regexMatch", args, 2)?;
    Ok(Value::from(pattern("regexMatch", &text("regexMatch", args, 0)?)?.is_match(&text("regexMatch", args, 1)?)))
}

/// `regexReplaceAll PATTERN NEW TEXT`; `$1` in the new text is what the first group matched.
pub(crate) fn regex_replace_all(args: &[Value]) -> Answer {
    const NAME: &str = "regexReplaceAll";
    exactly(NAME, args, 3)?;
    let (pattern, new, subject) = (pattern(NAME, &text(NAME, args, 0)?)?, text(NAME, args, 1)?, text(NAME, args, 2)?);
    let mut out = String::new();
    let mut end = 0;
    for found in pattern.captures_iter(&subject) {
        let Some(whole) = found.get(0) else { continue };
        out.push_str(subject.get(end..whole.start()).unwrap_or_default());
        found.expand(&new, &mut out);
        end = whole.end();
        bounded(NAME, out.len())?;
    }
    out.push_str(subject.get(end..).unwrap_or_default());
    Ok(Value::from(out))
}

/// Go's `strings.Split` of the trimmed text, and nothing if that is empty.
fn fields<'a>(subject: &'a str, separator: &'a str) -> impl Iterator<Item = &'a str> {
    let subject = subject.trim();
    let keeps_empty = !subject.is_empty() && !separator.is_empty();
    subject.split(separator).filter(move |field| keeps_empty || !field.is_empty())
}

/// `split SEPARATOR TEXT`.
pub(crate) fn split(args: &[Value]) -> Answer {
    exactly("split", args, 2)?;
    let (separator, subject) = (text("split", args, 0)?, text("split", args, 1)?);
    Ok(Value::Array(fields(&subject, &separator).map(Value::from).collect()))
}

/// `splitToMap BETWEEN_PAIRS WITHIN_PAIR TEXT`; a field that is not a pair is left out.
pub(crate) fn split_to_map(args: &[Value]) -> Answer {
    const NAME: &str = "splitToMap";
    exactly(NAME, args, 3)?;
    let (between, within, subject) = (text(NAME, args, 0)?, text(NAME, args, 1)?, text(NAME, args, 2)?);
    Ok(crate::items::map_of("", fields(&subject, &between).filter_map(|pair| pair.split_once(&within))))
}

/// `join SEPARATOR LIST`.
pub(crate) fn join(args: &[Value]) -> Answer {
    exactly("join", args, 2)?;
    let separator = text("join", args, 0)?;
    match args.get(1) {
        Some(Value::Array(items)) => {
            let pieces = items.iter().map(|i| text("join", std::slice::from_ref(i), 0)).collect::<Result<Vec<_>, _>>()?;
            bounded("join", pieces.iter().map(String::len).sum::<usize>().saturating_add(separator.len().saturating_mul(pieces.len())))?;
            Ok(Value::from(pieces.join(&separator)))
        }
        Some(Value::Nil | Value::NoValue) => Ok(Value::from("")),
        _ => failed("join: the second argument must be a list"),
    }
}

fn decode(name: &str, alphabet: &Alphabet, args: &[Value]) -> Answer {
    exactly(name, args, 1)?;
    let engine = GeneralPurpose::new(alphabet, PAD.with_decode_allow_trailing_bits(true));
    let bytes = engine.decode(text(name, args, 0)?.replace(['\r', '\n'], ""));
    bytes.map_or_else(|_| failed(format!("{name}: the text is not base64 of this kind")), |bytes| Ok(Value::from(to_text(&bytes))))
}

pub(crate) fn base64_decode(args: &[Value]) -> Answer {
    decode("base64Decode", &alphabet::STANDARD, args)
}

pub(crate) fn base64_encode(args: &[Value]) -> Answer {
    of_one("base64Encode", args, |s| STANDARD.encode(from_text(&s)))
}

pub(crate) fn base64_url_decode(args: &[Value]) -> Answer {
    decode("base64URLDecode", &alphabet::URL_SAFE, args)
}

pub(crate) fn base64_url_encode(args: &[Value]) -> Answer {
    of_one("base64URLEncode", args, |s| URL_SAFE.encode(from_text(&s)))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

pub(crate) fn sha256_hex(args: &[Value]) -> Answer {
    of_one("sha256Hex", args, |s| hex(&Sha256::digest(from_text(&s))))
}

/// `hmacSHA256Hex TEXT KEY`.
pub(crate) fn hmac_sha256_hex(args: &[Value]) -> Answer {
    const NAME: &str = "hmacSHA256Hex";
    exactly(NAME, args, 2)?;
    let keyed = Hmac::<Sha256>::new_from_slice(&from_text(&text(NAME, args, 1)?));
    let mac = keyed.or_else(|_| failed(format!("{NAME}: the key cannot be used")))?.chain_update(from_text(&text(NAME, args, 0)?));
    Ok(Value::from(hex(&mac.finalize().into_bytes())))
}

pub(crate) fn md5_sum(args: &[Value]) -> Answer {
    of_one("md5sum", args, |s| hex(&md5::Md5::digest(from_text(&s))))
}
