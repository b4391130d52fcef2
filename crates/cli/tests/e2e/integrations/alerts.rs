//! The alert rules in examples/monitoring, tested with the real `promtool`, which must be on PATH.

mod slow {
    use crate::{
        command::run,
        http::Request,
        integrations::programs::{isolated, shell},
        job::service,
        world::{eventually, world},
    };
    use serde_json::json;

    const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/monitoring");

    #[test]
    fn alert_rules_pass_their_tests() {
        isolated(|world| {
            shell(world, &format!("cd '{EXAMPLES}'; promtool check rules alerts.yml; promtool test rules alerts-test.yml"));
        });
    }

    #[test]
    fn alert_rules_fire_on_an_agents_metrics() {
        world(|world| {
            let agent = world.agent("n1").server_only().start();
            agent.api().submit(&service("unplaced", "true"));
            let series = eventually("a problem", || {
                let text = Request::get("/v1/metrics?format=prometheus").send(agent.http()).ok()?.text();
                let line = text.lines().find(|line| line.starts_with("floe_problem{") && line.contains("warning"))?;
                Some(line.rsplit_once(' ')?.0.to_owned())
            });
            let firing = json!({
                "expr": r#"count(ALERTS{alertname="FloeProblemWarning", alertstate="firing"})"#,
                "eval_time": "10m",
                "exp_samples": [{ "labels": "{}", "value": 1 }],
            });
            let test =
                json!({ "interval": "1m", "input_series": [{ "series": series, "values": "1+0x10" }], "promql_expr_test": [firing] });
            let file = world.file("test.yml", json!({ "rule_files": [format!("{EXAMPLES}/alerts.yml")], "tests": [test] }).to_string());
            run(world.program("promtool", &["test", "rules", file.to_str().unwrap()])).ok();
        });
    }
}
