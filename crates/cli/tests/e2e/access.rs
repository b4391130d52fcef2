//! API access control, for local and remote callers.

use crate::{
    api::id,
    command::run,
    http::Request,
    job::service,
    world::{HOST, World, world},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// The secret ID of a token that a command printed as JSON.
fn secret(token: &Value) -> String {
    token["SecretID"].as_str().unwrap().to_owned()
}

#[test]
fn only_root_needs_no_token() {
    world(|world| {
        let agent = world.start_agent("n1");
        let file = Path::new("/run/floe/tokens/4646");
        assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
        world.floe(&["job", "status"]).ok();
        let as_nobody = |arguments: &[&str]| {
            let flags = ["--reuid", "65534", "--regid", "65534", "--clear-groups", crate::command::FLOE];
            run(world.program("setpriv", &[&flags, arguments].concat()))
        };
        as_nobody(&["job", "status"])
            .fails(1, &["Permission denied: this needs list-jobs in namespace \"default\"; no token was given (-token"]);

        // Policies grant permissions to other users.
        let policy = world.file("dev.hcl", "namespace \"default\" {\n  policy = \"read\"\n}\n");
        world.floe(&["acl", "policy", "apply", "-description", "Developers", "dev", policy.to_str().unwrap()]).ok();
        assert!(world.floe(&["acl", "policy", "list"]).ok().contains("Developers"));
        assert!(world.floe(&["acl", "policy", "info", "dev"]).ok().contains("policy = \"read\""));
        let created = world.floe(&["acl", "token", "create", "-name", "ann", "-policy", "dev", "-ttl", "1h", "-json"]).json();
        let (ann, accessor) = (secret(&created), created["AccessorID"].as_str().unwrap().to_owned());
        as_nobody(&["-token", &ann, "job", "status"]).ok();
        assert!(as_nobody(&["-token", &ann, "acl", "token", "self"]).ok().contains("ann"));
        let job = service("s", "exec sleep 10000");
        let path = world.file("s.json", json!({ "Job": job.json() }).to_string());
        let submit = ["-token", &ann, "job", "run", "-detach", path.to_str().unwrap()];
        fs::set_permissions(world.dir(), PermissionsExt::from_mode(0o755)).unwrap();
        as_nobody(&submit).fails(1, &["Permission denied: this needs register-job in namespace \"default\""]);
        world.floe(&["acl", "token", "update", "-type", "management", &accessor]).ok();
        as_nobody(&submit).ok();
        assert!(!world.floe(&["acl", "token", "list"]).ok().contains(&ann), "a secret is shown once");
        world.floe(&["acl", "token", "delete", &accessor]).ok();
        as_nobody(&["-token", &ann, "job", "status"]).fails(1, &["ACL token not found"]);

        // A process that binds the port while the agent is down and captures the local token cannot use it after the restart.
        let token = world.file("token", format!("{}\n", fs::read_to_string(file).unwrap()));
        let with_file = ["-address", "127.0.0.1:4646", "-token-file", token.to_str().unwrap(), "job", "status"];
        world.floe(&with_file).ok();
        agent.kill();
        agent.start();
        world.floe(&with_file).fails(1, &["ACL token not found"]);
        world.floe(&["job", "stop", "-purge", "s"]).ok();
        agent.api().stop_all_jobs();
    });
}

#[test]
fn remote_api_access_requires_https() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["addresses"] = json!({ "http": "0.0.0.0" })).start();
        let alloc = agent.api().run(&service("s", "exec sleep 10000")).remove(0);
        let token = secret(&world.floe(&["acl", "token", "create", "-type", "management", "-json"]).json());
        let ca_file = world.file("ca.pem", world.floe(&["operator", "ca", "cert"]).ok());
        let https = format!("https://{HOST}:4646");
        let plain = world.outside(|| Request::get("/v1/jobs").send((HOST, 4646).into()).unwrap());
        assert!(plain.status() == 400 && plain.text().contains("write https://"), "{}", plain.text());
        let remote = |arguments: &[&str]| {
            let flags = ["-address", &https, "-ca-cert", ca_file.to_str().unwrap(), "-token", &token];
            world.outside(|| world.floe(&[&flags, arguments].concat()))
        };
        assert!(remote(&["job", "status"]).ok().contains("running"));
        assert_eq!(remote(&["alloc", "exec", &id(&alloc), "echo", "by websocket"]).ok(), "by websocket\n");
        world
            .outside(|| world.floe(&["-address", &https, "-token", &token, "job", "status"]))
            .fails(1, &["certificate", "FLOE_CACERT", "floe operator ca cert"]);
        world
            .outside(|| world.floe(&["-address", &https, "-ca-cert", ca_file.to_str().unwrap(), "job", "status"]))
            .fails(1, &["Permission denied"]);
        // Third-party clients work too, with any host name that resolves to the machine.
        let resolve = format!("floe.example:4646:{HOST}");
        let header = format!("X-Nomad-Token: {token}");
        let curl =
            ["--silent", "--show-error", "--fail", "--cacert", ca_file.to_str().unwrap(), "--header", &header, "--resolve", &resolve];
        let jobs = world.outside(|| run(world.program("curl", &[&curl, ["https://floe.example:4646/v1/jobs"].as_slice()].concat())));
        assert_eq!(jobs.json()[0]["ID"], "s");
        agent.api().stop_all_jobs();
    });
}

/// Creates a self-signed certificate for `floe.test` with the common name `name`. Returns the certificate and key paths.
fn create_certificate(world: &World, name: &str) -> [String; 2] {
    let paths = ["crt", "key"].map(|extension| world.dir().join(format!("site.{extension}")).to_str().unwrap().to_owned());
    let subject = format!("/CN={name}");
    let request_args =
        ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2", "-subj", &subject];
    let output_args = ["-addext", "subjectAltName=DNS:floe.test", "-out", &paths[0], "-keyout", &paths[1]];
    run(world.program("openssl", &[request_args.as_slice(), &output_args].concat())).ok();
    paths
}

#[test]
fn operator_certificate_is_served_and_reloaded_on_change() {
    world(|world| {
        let [certificate, key] = create_certificate(world, "first");
        let agent = world.agent("n1").server_only().set(|c| {
            c["addresses"] = json!({ "http": HOST.to_string() });
            c["tls"] = json!({ "cert_file": certificate, "key_file": key });
        });
        let agent = agent.start();
        let handshake = || {
            let resolve = format!("floe.test:4646:{HOST}");
            let arguments =
                ["--silent", "--verbose", "--cacert", &certificate, "--resolve", &resolve, "https://floe.test:4646/v1/status/leader"];
            run(world.program("curl", &arguments)).stderr
        };
        assert!(handshake().contains("CN=first"), "{}", handshake());
        std::thread::sleep(std::time::Duration::from_millis(20));
        create_certificate(world, "second");
        assert!(handshake().contains("CN=second"), "{}", handshake());
        agent.api().get("/v1/jobs");
    });
}
