//! The `backup` block.

use super::problems;
use crate::generate::job_with;
use floe_model::{Job, Nanos, change::needs_replacement};
use serde_json::{Value, json};

fn with_block(block: Value) -> Job {
    let volumes = json!({"db": {"Type": "host", "Source": "data"}, "models": {"Type": "host", "Source": "models", "ReadOnly": true}});
    job_with(&[("/TaskGroups/0/Volumes", volumes), ("/TaskGroups/0/Backup", block)])
}

#[test]
fn an_empty_block_backs_up_daily_for_30_days() {
    let job = with_block(json!({}));
    assert_eq!(problems(&job), Vec::<String>::new());
    let (group, policy) = (&job.task_groups[0], job.task_groups[0].backup.as_ref().unwrap());
    assert_eq!((policy.schedule.as_str(), policy.keep_within()), ("@daily", Some(Nanos::from_hours(30 * 24))));
    assert_eq!(policy.covered(group, "web.front[0]").into_iter().map(|volume| volume.name).collect::<Vec<_>>(), ["data"]);

    let other = with_block(json!({"KeepDaily": 7, "Volumes": ["db"], "Before": ["/bin/dump"]}));
    assert_eq!(problems(&other), Vec::<String>::new());
    let policy = other.task_groups[0].backup.as_ref().unwrap();
    assert_eq!((policy.keep_within(), policy.task.as_str()), (None, "server"));
    assert_eq!(needs_replacement(&job, &other, "front"), None);
}

#[test]
fn mistakes_are_named() {
    let without_volumes = job_with(&[("/TaskGroups/0/Backup", json!({}))]);
    let blocks = [
        (json!({"Volumes": ["models"]}), "does not write a volume \"models\""),
        (json!({"Volumes": ["data"]}), "does not write a volume \"data\""),
        (json!({"Keep": "6m"}), "keep \"6m\" is not a time"),
        (json!({"Keep": "0d"}), "keep \"0d\" is not a time"),
        (json!({"Keep": "101y"}), "keep \"101y\" is not a time"),
        (json!({"Task": "db", "Before": ["x"]}), "task \"db\" is not in the group"),
        (json!({"Task": "server"}), "only apply to the before and after commands"),
        (json!({"After": [""]}), "after must be a program"),
        (json!({"Schedule": "manual", "TimeZone": "UTC"}), "time_zone has no effect"),
    ];
    for (job, part) in blocks.map(|(block, part)| (with_block(block), part)).into_iter().chain([(without_volumes, "nothing to back up")]) {
        let found = problems(&job);
        assert!(matches!(&found[..], [only] if only.starts_with("group \"front\" -> backup: ") && only.contains(part)), "{found:?}");
    }
}
