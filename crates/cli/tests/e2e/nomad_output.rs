//! Under the name `nomad`, the CLI prints what scripts written for Nomad parse. Under its own name, it keeps its columns.

use crate::{
    api::text,
    command::{FLOE, run},
    job::{batch, service},
    workload_identity::signing_agent,
    world::{World, world},
};
use serde_json::{Value, json};

/// Asserts that each expected line is in the output. `|` stands for the padding between two columns.
#[track_caller]
fn assert_lines(output: &str, expected: &[&str]) {
    let cells = |line: &str| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("|");
    let lines: Vec<String> = output.lines().map(|line| cells(line).replace("|=", " =")).collect();
    for line in expected {
        assert!(lines.iter().any(|found| found == line), "{line:?} is not in\n{output}");
    }
}

/// Checks `-t` and `-quiet`, given the only allocation of the job `web`.
fn check_templates(world: &World, alloc: &Value) {
    let render = |line: &str, template: &str| world.floe(&line.split(' ').chain(["-t", template]).collect::<Vec<_>>());
    let (id, node) = (text(&alloc["ID"]), text(&alloc["NodeID"]));
    for (line, template, expected) in [
        ("node status", "{{range .}}{{.ID}}{{end}}", node.to_string()),
        ("node status -self", r#"{{if eq (index .Meta "absent") ""}}{{.Name | sprig_upper}}{{end}}"#, "N1".to_owned()),
        ("job allocs web", "{{range .}}{{.ID}} {{.CreateTime}}{{end}}", format!("{id} {}", alloc["CreateTime"])),
        ("job status web", "{{(index (index . 0).Allocations 0).ID}}", id.to_string()),
        ("job status", r#"{{range .}}{{if eq .Summary.JobID "web"}}{{len .Allocations}}{{end}}{{end}}"#, "1".to_owned()),
        ("job inspect web", "{{.ID}}{{if .Meta.absent}}!{{end}}", "web".to_owned()),
        ("job history web", "{{range .}}{{.Version}}{{end}}", "0".to_owned()),
    ] {
        assert_eq!(render(line, template).ok(), expected + "\n", "{line}");
    }
    render("job inspect web", "{{.Nmae}}").fails(1, &["no field `Nmae`\n"]);
    render("job inspect web", r#"{{env "HOME"}}"#).fails(1, &["env", "not defined"]);
    render("node status -json", "{{.}}").fails(1, &["cannot be used with"]);
    render("node status -self -stats", "{{.}}").fails(1, &["cannot be used with"]);
    assert_eq!(world.floe(&["node", "status", "-quiet"]).ok(), format!("{node}\n"));
}

#[test]
fn each_name_has_its_headings_columns_and_keys() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let (api, link) = (agent.api(), world.dir().join("nomad"));
        std::os::unix::fs::symlink(FLOE, &link).unwrap();
        let command = |line: &str| world.program(link.to_str().unwrap(), &line.split(' ').collect::<Vec<_>>());
        let nomad = |line: &str| run(command(line)).ok();
        let floe = |line: &str| world.floe(&line.split(' ').collect::<Vec<_>>()).ok();
        let web = service("web", "exec sleep 1000").network("host").dynamic_port("http", 0);
        let file = world.file("web.json", json!({ "Job": web.json() }).to_string());
        let submitted = nomad(&format!("job run {}", file.display()));
        let alloc = api.allocs(&web).remove(0);
        let (id, eval, deployment) = (text(&alloc["ID"]), text(&alloc["EvalID"]), text(&alloc["DeploymentID"]));
        assert!(submitted.contains(&format!("Allocation {:?} created: node ", &id[..8])), "{submitted}");
        assert!(submitted.contains("finished with status \"complete\""), "{submitted}");

        assert_lines(&nomad("node status"), &["ID|Node Pool|DC|Name|Class|Drain|Eligibility|Status"]);
        assert_lines(&nomad("node status -verbose"), &["ID|Node Pool|DC|Name|Class|Address|Version|Drain|Eligibility|Status"]);
        assert_lines(&floe("node status"), &["ID|Node Pool|DC|Name|Class|Eligibility|Status"]);
        assert_lines(&floe("node status -verbose"), &["ID|Node Pool|DC|Name|Class|Eligibility|Status"]);
        let allocations = "ID|Node ID|Task Group|Version|Desired|Status|Created|Modified";
        assert_lines(
            &nomad("node status -self"),
            &["Drain = false", "Class = <none>", "Host Resource Utilization", "CPU|Memory|Disk|Alloc Count", allocations],
        );
        assert_lines(&nomad("node status -self -verbose"), &["Driver|Detected|Healthy|Message|Time", "Attributes", "Meta"]);
        assert_lines(&nomad("job status web"), &["Periodic = false", "Parameterized = false", "Deployed", allocations]);
        assert_lines(&floe("job status web"), &["Version = 0", "ID|Node ID|Node Name|Task Group|Version|Desired|Status|Created|Modified"]);
        assert_lines(&nomad(&format!("deployment status {deployment}")), &["Deployed"]);
        assert!(floe(&format!("deployment status {deployment}")).contains("\n\nTask Group  "));
        let task = ["Task \"t\" is \"running\"", "Label|Dynamic|Address", "Finished At = N/A", "Total Restarts = 0"];
        assert_lines(&nomad(&format!("alloc status {id}")), &task);
        assert_lines(&nomad(&format!("alloc status -short {id}")), &["Name|State|Last Event|Time|Lifecycle"]);
        assert_lines(&floe(&format!("alloc status {id}")), &["Task \"t\" is running", "Restarts = 0"]);
        assert_lines(&nomad(&format!("eval status {eval}")), &["TriggeredBy = job-register", "Placement Failures = false"]);
        assert_lines(&nomad("eval list"), &["ID|Priority|Triggered By|Job ID|Namespace|Node ID|Status|Placement Failures"]);
        assert_lines(&nomad("server members"), &["Name|Address|Port|Status|Leader|Raft Version|Build|Datacenter|Region"]);
        assert_lines(&nomad(&format!("job plan {}", file.display())), &["Scheduler dry-run:", "- All tasks successfully allocated."]);

        api.submit(&batch("nightly", "true").set(|j| j["Periodic"] = json!({ "Spec": "0 3 1 1 *" })));
        assert_lines(&nomad("job status nightly"), &["Periodic = true", "No instances of periodic job found"]);
        assert_lines(&nomad("job periodic force -detach nightly"), &["Force periodic successful"]);
        assert_lines(&nomad("job status nightly"), &["Children Job Summary", "Previously Launched Jobs", "ID|Status"]);
        assert_lines(&floe("job status nightly"), &["Children", "ID|Status|Failed Allocations|Submit Date|Outcome"]);
        api.submit(&batch("worker", "true").set(|j| j["ParameterizedJob"] = json!({ "Payload": "optional" })));
        nomad("job dispatch -detach worker");
        assert_lines(&nomad("job status worker"), &["Parameterized Job", "Parameterized Job Summary", "Dispatched Jobs"]);

        floe("var put a/b k=v");
        assert_eq!(serde_json::from_str::<Value>(&nomad("var get a/b")).unwrap()["Items"]["k"], "v");
        assert_eq!(serde_json::from_str::<Value>(&nomad("var list")).unwrap()[0]["Path"], "a/b");
        assert_lines(&floe("var get a/b"), &["k = v"]);
        assert_eq!([nomad("var get -item k a/b"), floe("var get -item k a/b")], ["v", "v\n"]);
        check_templates(world, &alloc);

        run(command("job status absent")).fails(1, &["No job(s) with prefix or ID \"absent\" found"]);
        for (layout, message) in [("floe", "no job with id \"absent\" found"), ("other", "FLOE_OUTPUT is \"other\"")] {
            let mut overridden = command("job status absent");
            overridden.env("FLOE_OUTPUT", layout);
            run(overridden).fails(1, &[message]);
        }
        let mut stop = world.command(&["job", "stop", "-detach", "web"]);
        stop.env("FLOE_OUTPUT", "nomad");
        assert_eq!(api.get(&format!("/v1/evaluation/{}", run(stop).ok().trim()))["JobID"], "web");
    });
}

#[test]
fn the_cli_in_a_task_uses_the_task_api_socket() {
    world(|world| {
        let api = signing_agent(world, "n1").start().api();
        let job = batch("over-socket", &format!("{FLOE} service list -json && echo listed")).driver("raw_exec").task(|t| {
            t["Identity"] = json!({ "Env": true });
            t["Env"] = json!({ "NOMAD_ADDR": "${NOMAD_UNIX_ADDR}" });
            t["Resources"]["MemoryMB"] = json!(256);
        });
        api.submit(&job);
        let alloc = api.wait("the job is placed", &job.path("/allocations"), |allocs| Some(allocs[0]["ID"].as_str()?.to_owned()));
        api.wait_output(&alloc, "t", "listed");
    });
}
