//! Functions on RFC 3339 timestamps. None of them reads the clock.

use jiff::{
    Timestamp, ZonedDateTime,
    fmt::strtime,
    tz::{Offset, TimeZone},
};

use super::{Call, FnResult, Function, ValueError, function};

pub(super) const FUNCTIONS: &[Function] = &[function("formatdate", 2, 2, format_date), function("timeadd", 2, 2, time_add)];

/// Parses a timestamp, keeping its UTC offset.
fn parse_timestamp(text: &str) -> Result<ZonedDateTime, ValueError> {
    let invalid = || {
        ValueError::Message(format!("{} is not a timestamp: write for example \"2024-05-01T12:00:00Z\"", crate::diagnostic::quoted(text)))
    };
    let timestamp: Timestamp = text.parse().map_err(|_| invalid())?;
    let offset = if text.ends_with(['Z', 'z']) {
        Offset::UTC
    } else {
        let tail = text.len().checked_sub(6).and_then(|at| text.get(at..)).ok_or_else(invalid)?;
        let (sign, hours, minutes) = match (tail.get(..1), tail.get(1..3), tail.get(4..6)) {
            (Some(sign), Some(hours), Some(minutes)) => (sign, hours, minutes),
            _ => return Err(invalid()),
        };
        let seconds = hours.parse::<i32>().map_err(|_| invalid())? * 3_600 + minutes.parse::<i32>().map_err(|_| invalid())? * 60;
        Offset::from_seconds(if sign == "-" { -seconds } else { seconds }).map_err(|_| invalid())?
    };
    Ok(timestamp.to_zoned_datetime(TimeZone::fixed(offset)))
}

fn time_add(c: &Call<'_>) -> FnResult {
    let at = parse_timestamp(&c.text(0)?)?;
    let span = floe_model::Nanos::parse(&c.text(1)?).map_err(|e| e.to_string())?;
    let sum = at.checked_add(jiff::SignedDuration::from_nanos(span.0)).map_err(|_| "the result is out of range")?;
    let zone = if sum.offset() == Offset::UTC { "Z".to_owned() } else { strftime(&sum, "%:z")? };
    c.make_text(strftime(&sum, "%Y-%m-%dT%H:%M:%S")? + &zone)
}

fn strftime(at: &ZonedDateTime, format: &str) -> Result<String, ValueError> {
    strtime::format(format, at).map_err(|e| ValueError::Message(format!("cannot format the timestamp: {e}")))
}

/// HCL date format tokens and their strftime equivalents.
const FORMAT_TOKENS: &[(&str, &str)] = &[
    ("YYYY", "%Y"),
    ("YY", "%y"),
    ("MMMM", "%B"),
    ("MMM", "%b"),
    ("MM", "%m"),
    ("M", "%-m"),
    ("DD", "%d"),
    ("D", "%-d"),
    ("EEEE", "%A"),
    ("EEE", "%a"),
    ("hh", "%H"),
    ("h", "%-H"),
    ("HH", "%I"),
    ("H", "%-I"),
    ("AA", "%p"),
    ("aa", "%P"),
    ("mm", "%M"),
    ("m", "%-M"),
    ("ss", "%S"),
    ("s", "%-S"),
    ("ZZZZZ", "%:z"),
    ("ZZZZ", "%z"),
];

fn format_date(c: &Call<'_>) -> FnResult {
    let (format, at) = (c.text(0)?, parse_timestamp(&c.text(1)?)?);
    let mut out = String::new();
    let mut rest: &str = &format;
    while let Some(first) = rest.chars().next() {
        c.budget.charge(1)?;
        if let Some(tail) = rest.strip_prefix('\'') {
            let end = tail.find('\'').ok_or("the format has an opening ' without a closing one")?;
            out.push_str(if end == 0 { "'" } else { tail.get(..end).unwrap_or("") });
            rest = tail.get(end + 1..).unwrap_or("");
            continue;
        }
        let run = rest.chars().take_while(|x| *x == first).count() * first.len_utf8();
        let (letters, tail) = rest.split_at(run);
        rest = tail;
        if !first.is_ascii_alphabetic() {
            out.push_str(letters);
            continue;
        }
        match (letters, FORMAT_TOKENS.iter().find(|(name, _)| *name == letters)) {
            (_, Some((_, format))) => out.push_str(&strftime(&at, format)?),
            ("Z" | "ZZZ", None) if at.offset() == Offset::UTC => out.push_str(if letters == "Z" { "Z" } else { "UTC" }),
            ("Z", None) => out.push_str(&strftime(&at, "%:z")?),
            ("ZZZ", None) => out.push_str(&strftime(&at, "%z")?),
            _ => return Err(format!("unknown letters {letters:?} in the format: quote literal text with '...'").into()),
        }
    }
    c.make_text(out)
}
