//! Check results in the catalog and in the CLI.

use super::{check, checked_web, page_path, wait_health};
use crate::{
    api::{id, text},
    job::{seconds, service},
    world::{HOST, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, net::TcpListener};

#[test]
fn a_failing_instance_stays_listed_and_the_cli_shows_why() {
    world(|world| {
        let agent = world.start_agent("n1");
        let file = world.file("web.json", json!({ "Job": checked_web("web").json() }).to_string());
        let printed = world.floe(&["job", "run", file.to_str().unwrap()]).ok();
        assert!(printed.contains("passing: check \"page\" of service \"web\""), "{printed}");
        let instance = wait_health(&agent, "web", "passing");
        assert_eq!((&instance["Meta"], &instance["Weights"]["Passing"]), (&json!({ "job": "web" }), &json!(7)));
        let alloc = text(&instance["AllocID"]);

        // Neither an agent restart nor an update in place takes the instance out of service.
        assert!(agent.terminate().success());
        agent.start();
        agent.api().run(&checked_web("web").group(|g| g["Update"] = json!({ "MinHealthyTime": seconds(1) })));
        agent.api().wait_alloc(alloc, "is healthy again", |a| a["DeploymentStatus"]["Healthy"] == true);
        assert_eq!(wait_health(&agent, "web", "passing")["ModifyIndex"], instance["ModifyIndex"]);

        fs::remove_file(page_path(&agent, alloc)).unwrap();
        wait_health(&agent, "web", "critical");
        let status = world.floe(&["alloc", "status", alloc]).ok();
        assert!(status.lines().any(|line| line.contains("critical") && line.contains("HTTP 404")), "{status}");
        assert!(world.floe(&["alloc", "checks", alloc]).ok().contains("failure"));
        let results = agent.api().get(&format!("/v1/client/allocation/{alloc}/checks"));
        let result = results.as_object().unwrap().values().next().unwrap();
        assert_eq!(
            json!([result["Check"], result["Status"], result["StatusCode"], result["Mode"]]),
            json!(["page", "failure", 404, "healthiness"])
        );
        fs::write(page_path(&agent, alloc), "").unwrap();
        wait_health(&agent, "web", "passing");
    });
}

#[test]
fn scripts_run_in_the_task_and_a_hanging_check_affects_no_other() {
    world(|world| {
        let agent = world.start_agent("n1");
        let silent = TcpListener::bind((HOST, 0)).unwrap();
        let script =
            |line: &str, timeout| json!({ "Type": "script", "Command": "/bin/sh", "Args": ["-c", line], "Timeout": seconds(timeout) });
        let port = silent.local_addr().unwrap().port().to_string();
        let services = [
            ("exits", script("echo ${NOMAD_TASK_NAME}; exit $(cat /local/code)", 20)),
            ("sleeps", script("sleep 1000", 1)),
            ("hangs", json!({ "Type": "http", "Path": "/", "PortLabel": port, "Timeout": seconds(1000) })),
        ];
        let services = services.map(|(name, fields)| json!({ "Name": name, "OnUpdate": "ignore", "Checks": [check(name, fields)] }));
        let job = service("s", "echo 0 >/local/code; exec sleep 10000").group(|g| g["Services"] = json!(services));
        let alloc = id(&agent.api().run(&job)[0]);
        wait_health(&agent, "exits", "passing");
        for (code, status) in [("1", "warning"), ("2", "critical"), ("0", "passing")] {
            fs::write(agent.data().join(format!("alloc/{alloc}/t/local/code")), code).unwrap();
            wait_health(&agent, "exits", status);
        }
        let result = |name: &str| -> Value {
            let all = agent.api().get(&format!("/v1/client/allocation/{alloc}/checks"));
            all.as_object().unwrap().values().find(|check| check["Check"] == name).unwrap().clone()
        };
        eventually("the script times out", || text(&result("sleeps")["Output"]).contains("timeout").then_some(()));
        assert_eq!((&result("exits")["Output"], &result("hangs")["Status"]), (&json!("exit code 0: t"), &json!("pending")));
        wait_health(&agent, "hangs", "critical");
        agent.api().wait_alloc(&alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
    });
}

#[test]
fn https_checks_verify_the_certificate_unless_skip_verify_is_set() {
    world(|world| {
        let agent = world.start_agent("n1");
        // Without extensions, OpenSSL before 3.2 makes version 1 certificates.
        let script = "cd /local; export OPENSSL_CONF=/dev/null; serve() { port=$1; ciphers=$2; shift 2; openssl genpkey -out $port.key \"$@\"; \
                      openssl req -new -key $port.key -subj /CN=a | openssl x509 -req -signkey $port.key -out $port.pem; \
                      openssl s_server -www -accept $port -key $port.key -cert $port.pem $ciphers & }; \
                      serve 8443 '' -algorithm EC -pkeyopt ec_paramgen_curve:P-256; \
                      serve 8444 '' -algorithm EC -pkeyopt ec_paramgen_curve:P-521; \
                      serve 8445 '-tls1_2 -cipher DEFAULT@SECLEVEL=0' -algorithm RSA -pkeyopt rsa_keygen_bits:1024; \
                      serve 8446 '-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA' -algorithm EC -pkeyopt ec_paramgen_curve:P-256; exec sleep 10000";
        let https = |(name, port, skip): (&str, &str, bool)| {
            let check = check(name, json!({ "Type": "http", "Protocol": "https", "Path": "/", "TLSSkipVerify": skip }));
            json!({ "Name": name, "PortLabel": port, "AddressMode": "driver", "Checks": [check] })
        };
        let lenient = [("lenient", "8443", true), ("p521", "8444", true), ("rsa1024", "8445", true), ("cbc", "8446", true)];
        let services: Vec<_> = lenient.into_iter().chain([("strict", "8443", false)]).map(https).collect();
        let job = service("s", script).network("bridge").group(|g| g["Services"] = json!(services));
        let alloc = id(&agent.api().run(&job)[0]);
        let instance = wait_health(&agent, "lenient", "passing");
        assert_eq!((&instance["Address"], &instance["Port"]), (&agent.api().alloc(&alloc)["NetworkStatus"]["Address"], &json!(8443)));
        let path = format!("/v1/client/allocation/{alloc}/checks");
        eventually("the certificate is refused", || agent.api().get(&path).to_string().contains("invalid peer certificate").then_some(()));
        wait_health(&agent, "strict", "critical");
        wait_health(&agent, "p521", "passing");
        wait_health(&agent, "rsa1024", "passing");
        eventually("the check output explains the cipher mismatch", || {
            agent.api().get(&path).to_string().contains("not only CBC").then_some(())
        });
    });
}
