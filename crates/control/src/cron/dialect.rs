//! Rewrites the cron syntax that Nomad and croner read differently into a form that they read alike.

const WEEKDAYS: [&str; 7] = ["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"];
const MONTHS: [&str; 12] =
    ["JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE", "JULY", "AUGUST", "SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"];
/// Nomad counts a step in the year field from this year; croner counts from 0.
const FIRST_YEAR: usize = 1970;
/// The last year that Nomad accepts.
const LAST_YEAR: usize = 2099;

fn abbreviation(name: &str) -> &str {
    name.get(..3).unwrap_or(name)
}

/// Replaces the full names of months and weekdays by their abbreviations, and `?` by `*` outside the two day fields, where croner reads it.
/// An expression without these aliases is returned unchanged.
pub fn expand_aliases(text: &str) -> String {
    rewrite(text, |field, entry| {
        let upper = entry.to_ascii_uppercase();
        let short = WEEKDAYS.iter().chain(&MONTHS).fold(upper.clone(), |entry, name| entry.replace(name, abbreviation(name)));
        let is_wildcard = entry == "?" && !matches!(field, Field::Day | Field::Weekday);
        if is_wildcard { Some("*".to_owned()) } else { (short != upper).then_some(short) }
    })
}

/// Gives a step the range that Nomad implies, where croner would imply another: weekdays end on Saturday, and years start in 1970. Any
/// other expression is returned unchanged.
pub fn bound_steps(text: &str) -> String {
    rewrite(text, |field, entry| {
        let (start, step) = entry.split_once('/')?;
        let step = step.parse::<usize>().ok().filter(|step| *step > 0)?;
        match field {
            Field::Year => (start == "*" && !FIRST_YEAR.is_multiple_of(step)).then(|| format!("{FIRST_YEAR}-{LAST_YEAR}/{step}")),
            Field::Weekday => bound_weekdays(start, step),
            Field::Day | Field::Other => None,
        }
    })
}

/// croner counts up to 7, which is Sunday again.
fn bound_weekdays(start: &str, step: usize) -> Option<String> {
    let named = WEEKDAYS.iter().position(|name| start.eq_ignore_ascii_case(name) || start.eq_ignore_ascii_case(abbreviation(name)));
    match named.or_else(|| start.parse().ok())? {
        7 => Some(format!("0-6/{step}")),
        day @ 1..=6 if (7 - day).is_multiple_of(step) => Some(format!("{start}-{}/{step}", if named.is_some() { "SAT" } else { "6" })),
        _ => None,
    }
}

#[derive(Clone, Copy)]
enum Field {
    Day,
    Weekday,
    Year,
    Other,
}

/// Replaces the comma-separated entries for which `replace` returns a text. If there are none, even the spacing is kept.
fn rewrite(text: &str, replace: impl Fn(Field, &str) -> Option<String>) -> String {
    let fields: Vec<&str> = text.split_whitespace().collect();
    // Only an expression of seven fields starts with the seconds.
    let first = usize::from(fields.len() != 7);
    let rewrite_field = |(position, entries): (usize, &&str)| {
        let field = match first + position {
            3 => Field::Day,
            5 => Field::Weekday,
            6 => Field::Year,
            _ => Field::Other,
        };
        entries.split(',').map(|entry| replace(field, entry).unwrap_or_else(|| entry.to_owned())).collect::<Vec<_>>().join(",")
    };
    let rewritten: Vec<String> = fields.iter().enumerate().map(rewrite_field).collect();
    if rewritten == fields { text.to_owned() } else { rewritten.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_are_expanded() {
        assert_eq!(expand_aliases("? ? ? January-march,may Monday#2,FridayL ?"), "* * ? JAN-MAR,may MON#2,FRIL *");
        for unchanged in ["0  0 ? may mon-fri", "0 0 0 1 * ? *", "@monthly", "", "é é"] {
            assert_eq!(expand_aliases(unchanged), unchanged);
        }
    }

    #[test]
    fn only_steps_that_differ_get_a_range() {
        for (text, bounded) in [
            ("0 0 * * 1/2", "0 0 * * 1-6/2"),
            ("0 0 * * 2,Monday/3", "0 0 * * 2,Monday-SAT/3"),
            ("0 0 * * 7/2", "0 0 * * 0-6/2"),
            ("0 0 1 1 * */4", "0 0 1 1 * 1970-2099/4"),
            ("1/2 0 0 * * mon/2 */4", "1/2 0 0 * * mon-SAT/2 1970-2099/4"),
        ] {
            assert_eq!((bound_steps(text), bound_steps(bounded)), (bounded.to_owned(), bounded.to_owned()));
        }
        for unchanged in ["1/2  */4 1/2 1/2 */2", "0 0 * * 2/2 */2", "0 0 * * SUN/1 2027/4", "0 0 * * 1/0 */0", "0 0 * * 8/1", "@daily"] {
            assert_eq!(bound_steps(unchanged), unchanged);
        }
    }
}
