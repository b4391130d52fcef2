//! Untrusted text from jobs is escaped in CLI output.

use super::job_file;
use crate::{
    api::id,
    job::{seconds, service, web},
    world::{eventually, world},
};
use serde_json::json;

const MALICIOUS_TEXT: &str = "x\nforged\u{1b}]0;title\u{7}\u{1b}[2J\u{1b}[35m\r\u{9b}";

#[test]
fn a_job_cannot_control_the_terminal_or_register_an_invalid_service_name() {
    world(|world| {
        let api = world.start_agent("n1").api();
        let expect_escaped = |arguments: &[&str]| {
            let outcome = world.floe(&[&["-force-color"], arguments].concat());
            let output = outcome.stdout + &outcome.stderr;
            assert!(output.contains("x\\nforged") && output.contains("\u{1b}[0m"), "{arguments:?}: {output:?}");
            let plain = ["0", "1", "2", "31", "32", "33"].iter().fold(output, |text, code| text.replace(&format!("\u{1b}[{code}m"), ""));
            assert!(!plain.contains("\nforged") && !plain.contains(|c: char| c.is_control() && c != '\n'), "{arguments:?}: {plain:?}");
        };

        let check = json!({ "Name": MALICIOUS_TEXT, "Type": "tcp", "Interval": seconds(1), "Timeout": seconds(1) });
        let alloc = api.run_one(&web("checked").with_service("checked", &[]).group(|g| g["Services"][0]["Checks"] = json!([check])));
        api.wait_alloc(&alloc, "has a passing check", |alloc| alloc.to_string().contains("\"passing\""));
        expect_escaped(&["alloc", "checks", &alloc]);
        expect_escaped(&["alloc", "status", &alloc]);
        api.put("/v1/job/checked/scale", &json!({ "Target": { "Group": "g" }, "Message": MALICIOUS_TEXT }));
        expect_escaped(&["job", "scaling-events", "checked"]);

        let constraint = json!([{ "LTarget": "${attr.kernel.name}", "Operand": "=", "RTarget": MALICIOUS_TEXT }]);
        let unplaced = job_file(world, &service("unplaced", "true").kind("batch").set(|j| j["Constraints"] = constraint));
        expect_escaped(&["job", "plan", &unplaced]);
        expect_escaped(&["job", "run", &unplaced]);
        expect_escaped(&["job", "status", "unplaced"]);

        let missing = service("missing", "").task(|t| t["Config"] = json!({ "command": MALICIOUS_TEXT }));
        let named = web("named").with_service("${NOMAD_META_n}", &[]).set(|j| j["Meta"] = json!({ "n": MALICIOUS_TEXT }));
        for (job, reason) in [(missing, "command"), (named, "service name")] {
            // Disable the progress deadline, so that the deployment fails as soon as its allocation does.
            let job = job.set(|j| j["Update"]["ProgressDeadline"] = json!(0));
            expect_escaped(&["job", "run", &job_file(world, &job)]);
            let alloc = id(&eventually("the job is placed", || api.allocs(&job).pop()));
            assert!(api.wait_status(&alloc, "failed")["TaskStates"].to_string().contains(reason));
            expect_escaped(&["alloc", "status", &alloc]);
        }
        assert!(!world.floe(&["service", "list"]).ok().contains("forged"));
        api.stop_all_jobs();
    });
}
