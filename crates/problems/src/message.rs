//! The content of a notification, independent of the transport.

use crate::text::{duration, escape, one_line, plural, time};
use floe_model::{
    Namespace, Timestamp,
    ids::DEFAULT_NAMESPACE,
    problem::{Notification, NotificationStatus, ObjectType, Problem, Severity},
};
use serde::Serialize;
use std::{collections::BTreeMap, fmt::Write};

/// Shorter variable values are not redacted, because they occur in any text.
const MIN_SECRET_CHARS: usize = 4;
/// The same for variables outside a problem's namespace, which its tasks can rarely read.
const MIN_FOREIGN_SECRET_CHARS: usize = 8;
const REDACTED: &str = "[redacted]";
/// How many lines of a task's output a message has.
const OUTPUT_LINES: usize = 10;
/// How many lines of an update's report a message has.
const REPORT_LINES: usize = 60;

/// A message. Its JSON form is the body of a generic webhook.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Message {
    /// Stays the same if the message is sent again.
    #[serde(rename = "ID")]
    pub id: String,
    /// The cluster's name.
    pub cluster: String,
    /// What the message announces.
    pub status: NotificationStatus,
    /// The highest severity that was notified.
    pub severity: Severity,
    /// When it was queued.
    pub time: Timestamp,
    /// One line.
    pub title: String,
    /// Plain text with everything that `problems` has.
    pub text: String,
    /// The problems, without check output unless the receiver gets task output.
    pub problems: Vec<Problem>,
    /// How many more problems there are.
    pub omitted: u64,
    /// The page of the web UI that shows the problems. Empty without `notifications.ui_url`.
    #[serde(rename = "URL", skip_serializing_if = "String::is_empty")]
    pub url: String,
}

/// The variable values that must not appear in a message.
#[derive(Debug)]
pub struct Secrets(Option<Vec<(Namespace, String)>>);

impl Secrets {
    /// Redacts each line of these values, as it is and in the escaped forms that task events use.
    pub fn new<'a>(values: impl IntoIterator<Item = (&'a Namespace, &'a str)>) -> Self {
        let mut needles = Vec::new();
        for (namespace, line) in values.into_iter().flat_map(|(namespace, value)| value.lines().map(move |line| (namespace, line.trim()))) {
            let forms = [line.to_owned(), line.escape_debug().to_string(), one_line(line)];
            needles.extend(forms.into_iter().filter(|form| form != "...").map(|form| (namespace.clone(), form)));
        }
        needles.retain(|(_, needle)| needle.chars().count() >= MIN_SECRET_CHARS);
        // Longer values go first, so that one that contains another is removed whole.
        needles.sort_by(|a, b| (b.1.len(), b).cmp(&(a.1.len(), a)));
        needles.dedup();
        Self(Some(needles))
    }

    /// For a server that cannot read the variables. All text from tasks is withheld.
    pub fn unknown() -> Self {
        Self(None)
    }

    fn redact(&self, namespace: &Namespace, text: &str) -> String {
        let Some(needles) = &self.0 else { return if text.is_empty() { String::new() } else { REDACTED.to_owned() } };
        let applies = |(owner, needle): &&(Namespace, String)| owner == namespace || needle.chars().count() >= MIN_FOREIGN_SECRET_CHARS;
        let replace =
            |text: String, (_, needle): &(Namespace, String)| if text.contains(needle) { text.replace(needle, REDACTED) } else { text };
        needles.iter().filter(applies).fold(text.to_owned(), replace)
    }
}

/// The end of each problem's task output, by problem ID. `None` if the receiver gets no task output.
pub type Outputs = Option<BTreeMap<String, String>>;

impl Message {
    /// Composes the message for a queued notification.
    pub fn new(notification: &Notification, cluster: &str, secrets: &Secrets, outputs: &Outputs) -> Self {
        let mut problems = notification.problems.clone();
        for problem in problems.iter_mut().filter(|problem| problem.object_type == ObjectType::Job) {
            problem.cause = problem.cause.iter().map(|line| secrets.redact(&problem.namespace, line)).collect();
            problem.check_output =
                if outputs.is_some() { secrets.redact(&problem.namespace, &problem.check_output) } else { String::new() };
        }
        let severity = problems.iter().filter_map(|problem| Some(problem.notified.as_ref()?.severity)).max().unwrap_or_default();
        let mut sections = Vec::from_iter((notification.status == NotificationStatus::Test).then(|| "This receiver works.".to_owned()));
        for problem in &problems {
            let output = outputs.as_ref().and_then(|outputs| outputs.get(&problem.id)).map(|text| secrets.redact(&problem.namespace, text));
            sections.push(describe(problem, notification.status, &output.unwrap_or_default()));
        }
        let Notification { id, status, time, omitted, dropped, .. } = notification.clone();
        sections.extend((omitted > 0).then(|| format!("And {omitted} more; see floe problems.")));
        sections.extend((dropped > 0).then(|| format!("Earlier messages were dropped while this receiver was unreachable: {dropped}.")));
        let title = one_line(&format!("[{cluster}] {}", headline(notification, severity)));
        Self {
            id,
            cluster: cluster.to_owned(),
            status,
            severity,
            time,
            title,
            text: sections.join("\n\n"),
            problems,
            omitted,
            url: String::new(),
        }
    }

    /// The result of an unattended update, which has failed if the notification is firing.
    pub fn of_update(notification: &Notification, cluster: &str, report: &str) -> Self {
        let verb = if notification.status == NotificationStatus::Firing { "failed" } else { "succeeded" };
        Self {
            title: one_line(&format!("[{cluster}] Unattended update {verb}")),
            text: report.lines().take(REPORT_LINES).map(one_line).collect::<Vec<_>>().join("\n"),
            ..Self::new(notification, cluster, &Secrets::unknown(), &None)
        }
    }

    /// Adds a link. It comes first, where a receiver's length limit cannot cut it.
    #[must_use]
    pub fn linked(self, url: String) -> Self {
        Self { text: format!("{url}\n\n{}", self.text), url, ..self }
    }

    /// The forms for a receiver that refuses this message: the problems' summaries if the title lacks some, the title alone, and then a
    /// title that names no object.
    pub fn short_forms(&self) -> Vec<Self> {
        const NOTE: &str = "This receiver refused the full message; see floe problems.";
        let omitted = self.omitted + self.problems.len() as u64;
        let neutral = match (self.status, self.severity) {
            (NotificationStatus::Resolved, _) => "A problem has ended",
            (_, Severity::Critical) => "Critical: There is a new problem",
            (_, Severity::Warning) => "Warning: There is a new problem",
        };
        let line = |problem: &Problem| format!("{}: {}\n", if problem.is_open() { "Open" } else { "Ended" }, one_line(&summary(problem)));
        let listed = (self.problems.len() > 1).then(|| (self.title.clone(), self.problems.iter().map(line).collect::<String>() + NOTE));
        let titles = [self.title.clone(), format!("[{}] {neutral}", self.cluster)].map(|title| (title, NOTE.to_owned()));
        let form = |(title, text)| Self { title, text, problems: Vec::new(), omitted, url: String::new(), ..self.clone() };
        listed.into_iter().chain(titles).map(form).collect()
    }
}

fn summary(problem: &Problem) -> String {
    match problem.namespace.as_str() {
        "" | DEFAULT_NAMESPACE => problem.summary.clone(),
        namespace => format!("{} (namespace {namespace})", problem.summary),
    }
}

fn headline(notification: &Notification, severity: Severity) -> String {
    let Some(first) = notification.problems.first() else { return "Test notification".to_owned() };
    let same_state = notification.problems.iter().filter(|problem| problem.is_open() == first.is_open()).count();
    let more = same_state - 1 + usize::try_from(notification.omitted).unwrap_or(0);
    let label = match severity {
        _ if !first.resolution.is_empty() => "Closed",
        _ if !first.is_open() && same_state < notification.problems.len() => "Partly resolved",
        _ if !first.is_open() => "Resolved",
        Severity::Critical => "Critical",
        Severity::Warning => "Warning",
    };
    let rest = if more > 0 { format!(", and {}", plural(more, "more problem")) } else { String::new() };
    format!("{label}: {}{rest}", summary(first))
}

fn describe(problem: &Problem, status: NotificationStatus, output: &str) -> String {
    if let Some(end) = problem.end_time {
        let lasted = duration(end.since(problem.start_time));
        return format!("Ended at {}, after {lasted}: {}. {}", time(end), summary(problem), problem.resolution).trim_end().to_owned();
    }
    let prefix = if status == NotificationStatus::Resolved { "Still open: " } else { "" };
    let mut text = format!("{prefix}{} ({}, since {})", summary(problem), problem.severity, time(problem.start_time));
    let mut line = |label: &str, value: &str| {
        if !value.is_empty() {
            write!(text, "\n  {label}{value}").expect("invariant: writing to a string cannot fail");
        }
    };
    problem.cause.iter().for_each(|cause| line("", cause));
    line("Check output: ", &problem.check_output);
    line("Next: ", &problem.next_step);
    line("$ ", &problem.command);
    let lines: Vec<_> = output.lines().filter(|line| !line.trim().is_empty()).collect();
    for output_line in lines.iter().skip(lines.len().saturating_sub(OUTPUT_LINES)) {
        line("| ", &escape(&output_line.replace('\t', " ").chars().take(200).collect::<String>()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_short_form_names_every_problem_and_the_last_none() {
        let problem = |summary: &str| Problem { summary: summary.to_owned(), next_step: "wait".to_owned(), ..Problem::default() };
        let notification = Notification { problems: vec![problem("shop is down"), problem("blog is down")], ..Notification::default() };
        let forms = Message::new(&notification, "prod", &Secrets::unknown(), &None).short_forms();
        let has = |form: &Message| ["shop", "blog", "wait"].map(|word| form.title.contains(word) || form.text.contains(word));
        assert_eq!(forms.iter().map(has).collect::<Vec<_>>(), [[true, true, false], [true, false, false], [false; 3]]);
    }
}
