//! Requests through ingress while a backend's machine is partitioned away.

mod slow {
    use super::super::{IngressNode, echo};
    use crate::{
        command::Running,
        world::{eventually, hosts::partition, world},
    };
    use serde_json::json;

    /// Responds to each request with the node's name, and keeps the connection open. Paths under `/slow` take two seconds.
    const KEEP_ALIVE: &str = r#"while read -r line; do
        case $line in "GET /slow"*) busybox sleep 2 ;; esac
        [ -n "${line%?}" ] || printf 'HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n%s;' "$1"
    done"#;

    #[test]
    fn connections_to_a_dead_machine_do_not_hang() {
        world(|world| {
            let n1 = IngressNode::start(world, "n1", None, &json!({}));
            let (n2, _caddy) = (IngressNode::start(world, "n2", Some(&n1.agent), &json!({})), n1.start_caddy());
            let site = echo("site", "", json!({ "Hostnames": ["site.internal"] })).kind("system").template(KEEP_ALIVE, "local/site");
            n1.api.submit(&site.script("exec busybox nc -ll -p 8080 -e /bin/sh /local/site ${node.unique.name}"));
            let on_n2 = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "n2" }]);
            n1.api.run_one(&echo("chat", "chat", json!({ "Hostnames": ["chat.internal"] })).set(|j| j["Constraints"] = on_n2));
            let fetch_all = || n1.curl(n1.host, &["--insecure", "--parallel", "--max-time", "20", "https://site.internal/[1-20]"]).stdout;
            eventually("both instances respond", || Some(fetch_all()).filter(|all| all.contains("n1;") && all.contains("n2;")));
            n1.wait_for("https://chat.internal/", "from chat");
            let upgrade = ["-kN", "--http1.1", "-HConnection: Upgrade", "-HUpgrade: websocket", "https://chat.internal/"];
            let socket = n1.host.run(|| Running::start(n1.request(&upgrade)));
            // Wait long enough for n2 to have responded to a ping.
            socket.wait_for("tick 10\n");
            // Leave Caddy with more idle connections to n2 than the next requests use.
            assert!(n1.curl(n1.host, &["--insecure", "--parallel", "https://site.internal/slow[1-50]"]).stdout.contains("n2;"));

            partition(&[n1.host, n2.host], &[(n1.host, n2.host)]);
            assert_eq!(fetch_all(), "n1;".repeat(20));
            socket.wait();
            partition(&[n1.host, n2.host], &[]);
        });
    }
}
