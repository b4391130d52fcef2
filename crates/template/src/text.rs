//! String functions: splitting, regular expressions and encodings. The piped value is the last argument.

use crate::{
    bytes::{from_text, to_text},
    lookup::{expect_args, fail, has_read_secrets, string_arg},
};
use base64::{
    Engine,
    alphabet::{self, Alphabet},
    engine::general_purpose::{GeneralPurpose, PAD, STANDARD, URL_SAFE},
};
use gtmpl_ng::{FuncError, Value};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

type FuncResult = Result<Value, FuncError>;

/// Maximum size of a compiled regular expression.
const MAX_PATTERN_BYTES: usize = 1 << 20;

pub(crate) fn unary(name: &str, args: &[Value], f: impl FnOnce(String) -> String) -> FuncResult {
    expect_args(name, args, 1)?;
    Ok(Value::from(f(string_arg(name, args, 0)?)))
}

fn binary(name: &str, args: &[Value], f: impl FnOnce(String, String) -> String) -> FuncResult {
    expect_args(name, args, 2)?;
    Ok(Value::from(f(string_arg(name, args, 0)?, string_arg(name, args, 1)?)))
}

/// Checks a result's size before building it, because replacing each character with a long string can exhaust memory.
pub(crate) fn check_size(name: &str, bytes: usize) -> Result<(), FuncError> {
    if bytes <= crate::MAX_OUTPUT_BYTES {
        return Ok(());
    }
    fail(format!("{name}: the result would have {bytes} bytes, more than {}", crate::MAX_OUTPUT_BYTES))
}

pub(crate) fn to_lower(args: &[Value]) -> FuncResult {
    unary("toLower", args, |s| s.chars().flat_map(|c| c.to_lowercase().take(1)).collect())
}

pub(crate) fn to_upper(args: &[Value]) -> FuncResult {
    // Keep characters whose upper case is several characters, such as ß, because Go maps each character to exactly one.
    unary("toUpper", args, |s| s.chars().map(|c| c.to_uppercase().next().filter(|_| c.to_uppercase().len() == 1).unwrap_or(c)).collect())
}

/// Capitalizes the first letter of each word.
pub(crate) fn to_title(args: &[Value]) -> FuncResult {
    unary("toTitle", args, |s| {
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

pub(crate) fn trim_space(args: &[Value]) -> FuncResult {
    unary("trimSpace", args, |s| s.trim().to_owned())
}

/// `trim CHARACTERS TEXT`.
pub(crate) fn trim(args: &[Value]) -> FuncResult {
    binary("trim", args, |set, s| s.trim_matches(|c| set.contains(c)).to_owned())
}

pub(crate) fn trim_prefix(args: &[Value]) -> FuncResult {
    binary("trimPrefix", args, |prefix, s| s.strip_prefix(&prefix).unwrap_or(&s).to_owned())
}

pub(crate) fn trim_suffix(args: &[Value]) -> FuncResult {
    binary("trimSuffix", args, |suffix, s| s.strip_suffix(&suffix).unwrap_or(&s).to_owned())
}

/// `indent SPACES TEXT`: indents every non-empty line.
pub(crate) fn indent(args: &[Value]) -> FuncResult {
    expect_args("indent", args, 2)?;
    let (spaces, subject) = (crate::numbers::count_arg("indent", args, 0)?, string_arg("indent", args, 1)?);
    let lines = subject.matches('\n').count().saturating_add(1);
    check_size("indent", lines.saturating_mul(spaces).saturating_add(subject.len()))?;
    let margin = " ".repeat(spaces);
    let line = |l: &str| if l.trim_end_matches('\n').is_empty() { l.to_owned() } else { format!("{margin}{l}") };
    Ok(Value::from(subject.split_inclusive('\n').map(line).collect::<String>()))
}

/// `replaceAll OLD NEW TEXT`.
pub(crate) fn replace_all(args: &[Value]) -> FuncResult {
    expect_args("replaceAll", args, 3)?;
    let (old, new, subject) = (string_arg("replaceAll", args, 0)?, string_arg("replaceAll", args, 1)?, string_arg("replaceAll", args, 2)?);
    check_size("replaceAll", subject.matches(old.as_str()).count().saturating_mul(new.len()).saturating_add(subject.len()))?;
    Ok(Value::from(subject.replace(&old, &new)))
}

pub(crate) fn compile_pattern(name: &str, source: &str) -> Result<regex::Regex, FuncError> {
    let built = regex::RegexBuilder::new(&crate::pattern::translate(source)).size_limit(MAX_PATTERN_BYTES).build();
    built.or_else(|e| {
        let detail = if has_read_secrets() { String::new() } else { format!(": {e}") };
        fail(format!("{name}: the pattern is not a regular expression{detail}"))
    })
}

/// `regexMatch PATTERN TEXT`.
pub(crate) fn regex_match(args: &[Value]) -> FuncResult {
    expect_args("regexMatch", args, 2)?;
    Ok(Value::from(compile_pattern("regexMatch", &string_arg("regexMatch", args, 0)?)?.is_match(&string_arg("regexMatch", args, 1)?)))
}

/// `regexReplaceAll PATTERN NEW TEXT`; `$1` in the new text is what the first group matched.
pub(crate) fn regex_replace_all(args: &[Value]) -> FuncResult {
    const NAME: &str = "regexReplaceAll";
    expect_args(NAME, args, 3)?;
    let (pattern, new, subject) =
        (compile_pattern(NAME, &string_arg(NAME, args, 0)?)?, string_arg(NAME, args, 1)?, string_arg(NAME, args, 2)?);
    let mut out = String::new();
    let mut end = 0;
    for found in pattern.captures_iter(&subject) {
        let Some(whole) = found.get(0) else { continue };
        out.push_str(subject.get(end..whole.start()).unwrap_or_default());
        found.expand(&new, &mut out);
        end = whole.end();
        check_size(NAME, out.len())?;
    }
    out.push_str(subject.get(end..).unwrap_or_default());
    Ok(Value::from(out))
}

/// Splits the trimmed text like Go's `strings.Split`. Empty text yields no fields.
fn fields<'a>(subject: &'a str, separator: &'a str) -> impl Iterator<Item = &'a str> {
    let subject = subject.trim();
    let keeps_empty = !subject.is_empty() && !separator.is_empty();
    subject.split(separator).filter(move |field| keeps_empty || !field.is_empty())
}

/// `split SEPARATOR TEXT`.
pub(crate) fn split(args: &[Value]) -> FuncResult {
    expect_args("split", args, 2)?;
    let (separator, subject) = (string_arg("split", args, 0)?, string_arg("split", args, 1)?);
    Ok(Value::Array(fields(&subject, &separator).map(Value::from).collect()))
}

/// `splitToMap BETWEEN_PAIRS WITHIN_PAIR TEXT`; a field that is not a pair is left out.
pub(crate) fn split_to_map(args: &[Value]) -> FuncResult {
    const NAME: &str = "splitToMap";
    expect_args(NAME, args, 3)?;
    let (between, within, subject) = (string_arg(NAME, args, 0)?, string_arg(NAME, args, 1)?, string_arg(NAME, args, 2)?);
    Ok(crate::items::item_map("", fields(&subject, &between).filter_map(|pair| pair.split_once(&within))))
}

/// `join SEPARATOR LIST`.
pub(crate) fn join(args: &[Value]) -> FuncResult {
    expect_args("join", args, 2)?;
    let separator = string_arg("join", args, 0)?;
    match args.get(1) {
        Some(Value::Array(items)) => {
            let parts = items.iter().map(|i| string_arg("join", std::slice::from_ref(i), 0)).collect::<Result<Vec<_>, _>>()?;
            check_size("join", parts.iter().map(String::len).sum::<usize>().saturating_add(separator.len().saturating_mul(parts.len())))?;
            Ok(Value::from(parts.join(&separator)))
        }
        Some(Value::Nil | Value::NoValue) => Ok(Value::from("")),
        _ => fail("join: the second argument must be a list"),
    }
}

fn decode(name: &str, alphabet: &Alphabet, args: &[Value]) -> FuncResult {
    expect_args(name, args, 1)?;
    let engine = GeneralPurpose::new(alphabet, PAD.with_decode_allow_trailing_bits(true));
    let bytes = engine.decode(string_arg(name, args, 0)?.replace(['\r', '\n'], ""));
    bytes.map_or_else(|_| fail(format!("{name}: the text is not base64 of this kind")), |bytes| Ok(Value::from(to_text(&bytes))))
}

pub(crate) fn base64_decode(args: &[Value]) -> FuncResult {
    decode("base64Decode", &alphabet::STANDARD, args)
}

pub(crate) fn base64_encode(args: &[Value]) -> FuncResult {
    unary("base64Encode", args, |s| STANDARD.encode(from_text(&s)))
}

pub(crate) fn base64_url_decode(args: &[Value]) -> FuncResult {
    decode("base64URLDecode", &alphabet::URL_SAFE, args)
}

pub(crate) fn base64_url_encode(args: &[Value]) -> FuncResult {
    unary("base64URLEncode", args, |s| URL_SAFE.encode(from_text(&s)))
}

pub(crate) fn sha256_hex(args: &[Value]) -> FuncResult {
    unary("sha256Hex", args, |s| hex::encode(Sha256::digest(from_text(&s))))
}

/// `hmacSHA256Hex TEXT KEY`.
pub(crate) fn hmac_sha256_hex(args: &[Value]) -> FuncResult {
    const NAME: &str = "hmacSHA256Hex";
    expect_args(NAME, args, 2)?;
    let keyed = Hmac::<Sha256>::new_from_slice(&from_text(&string_arg(NAME, args, 1)?));
    let mac = keyed.or_else(|_| fail(format!("{NAME}: the key cannot be used")))?.chain_update(from_text(&string_arg(NAME, args, 0)?));
    Ok(Value::from(hex::encode(mac.finalize().into_bytes())))
}

pub(crate) fn md5_sum(args: &[Value]) -> FuncResult {
    unary("md5sum", args, |s| hex::encode(md5::Md5::digest(from_text(&s))))
}
