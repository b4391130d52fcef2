//! Renders the diff between two job versions as text.

mod defaults;

use super::{GREEN, RED, YELLOW, one_line};
use floe_model::{
    JobType, Nanos,
    diff::{DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff},
};
use std::fmt::Write;

/// Maximum characters shown of a value, unless verbose.
const MAX_VALUE_CHARS: usize = 120;
/// Fields that identify a block among others of its kind.
const ID_FIELDS: [&str; 4] = ["Name", "Label", "DestPath", "Destination"];
/// Fields that the API gives in nanoseconds.
const DURATION_FIELDS: [&str; 21] = [
    "ConnectTimeout",
    "Delay",
    "Grace",
    "HealthTimeout",
    "HealthyDeadline",
    "Interval",
    "KillTimeout",
    "LostAfter",
    "MaxClientDisconnect",
    "MaxDelay",
    "MaxRunDuration",
    "MinHealthyTime",
    "ProgressDeadline",
    "ShutdownDelay",
    "Splay",
    "Stagger",
    "StopAfterClientDisconnect",
    "StopOnClientAfter",
    "TTL",
    "Timeout",
    "VaultGrace",
];

/// Renders a job diff. `verbose` also shows unchanged fields and the defaults of added and deleted blocks, and does not truncate values.
pub(crate) fn job(diff: &JobDiff, job_type: JobType, verbose: bool) -> String {
    let diff = &if verbose { diff.clone() } else { defaults::hide(diff, job_type) };
    let mut writer = DiffWriter { text: String::new(), verbose };
    writer.line(0, diff.diff_type, &format!("Job: {:?}", diff.id));
    writer.body(0, "Job", &diff.fields, &diff.objects);
    for group in &diff.task_groups {
        writer.group(group);
    }
    writer.text
}

struct DiffWriter {
    text: String,
    verbose: bool,
}

impl DiffWriter {
    fn line(&mut self, depth: usize, diff_type: DiffType, text: &str) {
        let (mark, style) = match diff_type {
            DiffType::Added => ("+ ", Some(GREEN)),
            DiffType::Deleted => ("- ", Some(RED)),
            DiffType::Edited => ("+/- ", Some(YELLOW)),
            DiffType::None => ("", None),
        };
        let mark = style.map_or_else(String::new, |style| format!("{style}{mark}{style:#}"));
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{:width$}{mark}{}", "", one_line(text), width = 2 * depth);
    }

    fn group(&mut self, group: &TaskGroupDiff) {
        let updates: Vec<String> = group.updates.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
        self.line(0, group.diff_type, &format!("Task Group: {:?}{}", group.name, brackets(&updates)));
        self.body(1, "Group", &group.fields, &group.objects);
        for task in &group.tasks {
            self.task(task);
        }
        self.text.push('\n');
    }

    fn task(&mut self, task: &TaskDiff) {
        self.line(1, task.diff_type, &format!("Task: {:?}{}", task.name, brackets(&task.annotations)));
        self.body(2, "Task", &task.fields, &task.objects);
    }

    fn body(&mut self, depth: usize, block: &str, fields: &[FieldDiff], objects: &[ObjectDiff]) {
        let all = self.verbose;
        for field in fields.iter().filter(|f| all || f.diff_type != DiffType::None) {
            let [old, new] = [&field.old, &field.new].map(|text| self.value(duration(block, &field.name, text).as_ref().unwrap_or(text)));
            let change = match field.diff_type {
                DiffType::Added => new,
                DiffType::Deleted | DiffType::None => old,
                DiffType::Edited => format!("{old} => {new}"),
            };
            self.line(depth, field.diff_type, &format!("{}: {change}{}", field.name, brackets(&field.annotations)));
        }
        for object in objects {
            let name = object.fields.iter().find(|f| f.diff_type == DiffType::None && ID_FIELDS.contains(&f.name.as_str()));
            let name = name.map(|f| format!(" {}", self.value(&f.old))).unwrap_or_default();
            self.line(depth, object.diff_type, &format!("{}{name} {{", object.name));
            self.body(depth + 1, &object.name, &object.fields, &object.objects);
            self.line(depth, DiffType::None, "}");
        }
    }

    /// Quotes a value, truncating it if it is long.
    fn value(&self, text: &str) -> String {
        match text.char_indices().nth(MAX_VALUE_CHARS) {
            Some((end, _)) if !self.verbose => format!("{:?}...", text.get(..end).unwrap_or(text)),
            _ => format!("{text:?}"),
        }
    }
}

/// Formats a field's value as in a job file, such as `5m`. `None` if the field is not a duration.
fn duration(block: &str, field: &str, nanos: &str) -> Option<String> {
    let is_duration = match block {
        // Only a driver or plugin knows what these fields mean.
        "Config" | "Policy" => false,
        "Wait" => true,
        _ => DURATION_FIELDS.contains(&field),
    };
    let text = Nanos(nanos.parse().ok().filter(|_| is_duration)?).to_string();
    Some(text.replace("m0s", "m").replace("h0m", "h"))
}

fn brackets(items: &[String]) -> String {
    if items.is_empty() { String::new() } else { format!(" ({})", items.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(diff_type: DiffType, name: &str, old: &str, new: &str) -> FieldDiff {
        FieldDiff { diff_type, name: name.to_owned(), old: old.to_owned(), new: new.to_owned(), annotations: Vec::new() }
    }

    fn plain(text: &str) -> String {
        anstream::adapter::strip_str(text).to_string()
    }

    #[test]
    fn diff_is_indented_by_depth() {
        let long = "x".repeat(MAX_VALUE_CHARS + 1);
        let service = ObjectDiff {
            diff_type: DiffType::Edited,
            name: "Service".to_owned(),
            fields: vec![field(DiffType::None, "Name", "www", "www"), field(DiffType::Edited, "PortLabel", "a", "b")],
            objects: Vec::new(),
        };
        let task = TaskDiff {
            diff_type: DiffType::Edited,
            name: "t".to_owned(),
            fields: vec![field(DiffType::Added, "Env[A]", "", "1\n2"), field(DiffType::Deleted, "User", "nobody", "")],
            annotations: vec!["forces create/destroy update".to_owned()],
            ..TaskDiff::default()
        };
        let count = FieldDiff { annotations: vec!["forces create".to_owned()], ..field(DiffType::Edited, "Count", "1", "2") };
        let group = TaskGroupDiff {
            diff_type: DiffType::Edited,
            name: "g".to_owned(),
            fields: vec![count],
            objects: vec![service],
            tasks: vec![task],
            updates: [("create".to_owned(), 1)].into(),
        };
        let fields = vec![field(DiffType::Edited, "Name", &long, "short")];
        let diff = JobDiff { diff_type: DiffType::Edited, id: "web".to_owned(), fields, objects: vec![], task_groups: vec![group] };
        let shown = plain(&job(&diff, JobType::Service, false));
        let expected = [
            "+/- Job: \"web\"".to_owned(),
            format!("+/- Name: {:?}... => \"short\"", "x".repeat(MAX_VALUE_CHARS)),
            "+/- Task Group: \"g\" (1 create)".to_owned(),
            "  +/- Count: \"1\" => \"2\" (forces create)".to_owned(),
            "  +/- Service \"www\" {".to_owned(),
            "    +/- PortLabel: \"a\" => \"b\"".to_owned(),
            "  }".to_owned(),
            "  +/- Task: \"t\" (forces create/destroy update)".to_owned(),
            "    + Env[A]: \"1\\n2\"".to_owned(),
            "    - User: \"nobody\"".to_owned(),
            String::new(),
        ];
        assert_eq!(shown.lines().collect::<Vec<_>>(), expected);
        let all = plain(&job(&diff, JobType::Service, true));
        assert!(all.contains(&format!("{long:?} =>")) && all.contains("    Name: \"www\"\n"), "{all}");
    }
}
