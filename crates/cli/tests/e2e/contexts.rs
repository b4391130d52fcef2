//! Contexts, and the ways to an agent: SSH with a real sshd, HTTPS, Unix sockets, and the proxy of `floe ui`.

use crate::{
    api::text,
    command::{Outcome, Running, run},
    http::Request,
    job::service,
    sshd::Sshd,
    world::{HOST, World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::json;
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tokio_tungstenite::tungstenite::{self, Message, client::IntoClientRequest};

/// Runs a command on the workstation, which cannot reach the agents' loopback.
fn floe(world: &World, sshd: &Sshd<'_>, arguments: &[&str]) -> Outcome {
    world.outside(|| run(sshd.floe(arguments)))
}

fn management_token(world: &World) -> String {
    text(&world.floe(&["acl", "token", "create", "-type", "management", "-json"]).json()["SecretID"]).to_owned()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn socket_directories(world: &World) -> Vec<PathBuf> {
    let paths = fs::read_dir(world.tmp()).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().contains("floe-ssh-")).collect()
}

fn wait_disconnected(world: &World, sshd: &Sshd<'_>) {
    eventually("ssh has ended", || (sshd.connections().is_empty() && socket_directories(world).is_empty()).then_some(()));
}

#[test]
fn commands_work_over_ssh() {
    world(|world| {
        let (agent, sshd) = (world.start_agent("n1"), Sshd::start(world, "n1"));
        let floe = |arguments: &[&str]| floe(world, &sshd, arguments);
        floe(&["job", "status"]).fails(1, &["cannot reach the agent at http://127.0.0.1:4646"]);
        assert!(floe(&["context", "add", "prod", &sshd.address()]).ok().contains("now current"));
        assert_eq!(mode(&world.dir().join("workstation/floe/contexts.json")), 0o600);

        let job = service("s", "echo started; until [ -e /alloc/cut ]; do sleep 0.1; done; echo resumed; exec sleep 10000");
        let file = world.file("s.json", json!({ "Job": job.json() }).to_string());
        let logins = sshd.logins();
        floe(&["job", "run", file.to_str().unwrap()]).ok();
        assert_eq!(sshd.logins(), logins + 1);
        let alloc = text(&agent.api().allocs(&job)[0]["ID"]).to_owned();
        assert_eq!(floe(&["-context", "prod", "exec", &alloc, "echo", "-n", "inside"]).ok(), "inside");
        let snapshot = world.dir().join("state.snap");
        floe(&["operator", "snapshot", "save", snapshot.to_str().unwrap()]).ok();
        floe(&["operator", "snapshot", "verify", snapshot.to_str().unwrap()]).ok();
        assert!(floe(&["config", "reload"]).stderr.contains("only the agent n1 of context prod"));
        // A token replaces root's.
        floe(&["-token", "wrong", "job", "status"]).fails(1, &["ACL token not found"]);
        sshd.configure_client(&format!("Host inner\n  HostName {HOST}\n  Port {}\n  ProxyJump root@n1\n", sshd.port()));
        assert!(floe(&["-address", "ssh://root@inner", "job", "status"]).ok().contains("running"));
        wait_disconnected(world, &sshd);

        let logs = world.outside(|| Running::start(sshd.floe(&["logs", "-f", &alloc])));
        logs.wait_for("started");
        assert_eq!(socket_directories(world).iter().map(|path| mode(path)).collect::<Vec<_>>(), [0o700]);
        logs.signal(Signal::SIGKILL);
        wait_disconnected(world, &sshd);

        let logs = world.outside(|| Running::start(sshd.floe(&["logs", "-f", "s"])));
        logs.wait_for("started");
        sshd.cut_connections();
        world.floe(&["exec", &alloc, "touch", "/alloc/cut"]).ok();
        logs.wait_for("resumed");
        drop(logs);
        wait_disconnected(world, &sshd);

        let lost = std::thread::scope(|scope| {
            let session = scope.spawn(|| floe(&["exec", "-i=false", &alloc, "sh", "-c", "echo up > /alloc/up; sleep 1000"]));
            eventually("the command runs", || {
                agent.api().send(Request::get(&format!("/v1/client/fs/cat/{alloc}?path=alloc/up"))).text().starts_with("up").then_some(())
            });
            sshd.cut_connections();
            session.join().unwrap()
        });
        assert_ne!(lost.code, Some(0));
        // What ssh says depends on whether a read or a write notices the cut.
        let has_reason = lost.stderr.contains(&HOST.to_string()) || lost.stderr.contains("Broken pipe");
        assert!(lost.stderr.contains("lost the SSH connection to ssh://root@n1: ") && has_reason, "{lost:#?}");

        // The task API's socket needs a token.
        let pid = agent.task_pid(&alloc, "t");
        let socket = format!("unix:///proc/{pid}/root/secrets/api.sock");
        world.floe(&["-address", &socket, "job", "status"]).fails(1, &["the task API needs a token"]);
        assert!(world.floe(&["-address", &socket, "-token", &management_token(world), "job", "status"]).ok().contains("running"));
    });
}

#[test]
fn failures_are_named_and_the_next_server_is_used() {
    world(|world| {
        let agent = world.agent("n1").server_only().start();
        let (first, second) = (Sshd::start(world, "n1"), Sshd::start(world, "n2"));
        let closed = Sshd::start_with(world, "closed", "AllowTcpForwarding no");
        let floe = |arguments: &[&str]| floe(world, &second, arguments);
        let status = |address: &str| floe(&["-address", address, "job", "status"]);
        status("ssh://root@n1:1").fails(1, &["Connection refused"]);
        status("ssh://nobody-here@n1").fails(1, &["Permission denied (publickey)", "ssh-add"]);
        status("ssh://root@n1?api-port=1").fails(1, &["no agent responds on port 1", "Connection refused"]);
        status(&closed.address()).fails(1, &["administratively prohibited", "AllowTcpForwarding"]);
        status("ssh://-v").fails(1, &["the host name is invalid"]);
        floe(&["context", "add", "down", "ssh://root@n1:1"]).fails(1, &["Connection refused", "Nothing was saved"]);

        let hosts = r#"a = { address = "10.0.0.1"; role = "server"; targetHost = "n1"; };
            b = { address = "10.0.0.2"; role = "server"; targetHost = "n2"; };
            c = { address = "10.0.0.3"; role = "server"; targetHost = "closed"; };
            d = { address = "10.0.0.4"; role = "client"; };"#;
        world.file("site/hosts.nix", format!("{{ cluster.name = \"site\"; hosts = {{ {hosts} }}; }}"));
        let flake = world.file("site/flake.nix", "{ }");
        floe(&["context", "add", "site", flake.parent().unwrap().to_str().unwrap()]).ok();
        assert_eq!(floe(&["context", "show", "-json"]).json()["Addresses"], json!([first.address(), second.address(), closed.address()]));

        let events = world.outside(|| Running::start(second.floe(&["events", "-index", "1", "-topic", "Job"])));
        agent.api().submit(&service("before", "true"));
        events.wait_for("before");
        drop(first);
        agent.api().submit(&service("after", "true"));
        events.wait_for("after");
        // The restarted agent has a new operator token, which arrives over the same connection or a new one.
        agent.kill();
        agent.start();
        agent.api().submit(&service("restarted", "true"));
        events.wait_for("restarted");
        drop(events);

        let other = world.agent("other").server_only().start();
        let other = format!("{}?api-port={}", second.address(), other.http().port());
        floe(&["context", "add", "mixed", &second.address(), &other]).fails(1, &["different clusters"]);

        let written = floe(&["job", "stop", "-detach", "before"]);
        assert!(written.stderr.contains("using another server") && written.stderr.contains("Connection refused"), "{written:#?}");
        written.ok();
        wait_disconnected(world, &second);
    });
}

#[test]
fn https_context_keeps_its_ca_and_token_to_itself() {
    world(|world| {
        world.agent("n1").server_only().set(|c| c["addresses"] = json!({ "http": "0.0.0.0" })).start();
        let (token, ca) = (management_token(world), world.file("ca.pem", world.floe(&["operator", "ca", "cert"]).ok()));
        let with_env = |env: &[(&str, &str)], arguments: &[&str]| {
            let mut command = world.command(arguments);
            command.env("XDG_CONFIG_HOME", world.dir().join("config")).env_remove("FLOE_CONTEXT").envs(env.iter().copied());
            world.outside(|| run(command))
        };
        let floe = |arguments: &[&str]| with_env(&[], arguments);
        let (https, down, ca_file) = (format!("https://{HOST}:4646"), format!("https://{HOST}:1"), ca.to_str().unwrap());
        floe(&["context", "add", "prod", &https]).fails(1, &["UnknownIssuer", "FLOE_CACERT", "operator ca cert"]);
        floe(&["context", "add", "prod", &down, &https, "-ca-cert", ca_file, "-token", &token]).ok();
        floe(&["context", "add", "prod", &https]).fails(1, &["exists"]);
        floe(&["context", "add", "other", &down, "-offline"]).ok();
        floe(&["job", "status"]).ok();
        assert!(!(floe(&["context", "show"]).ok() + &floe(&["context", "list", "-json"]).ok()).contains(&token));

        // An explicit address gets nothing of the context, and a context nothing that was meant for an address.
        floe(&["-address", &https, "-ca-cert", ca_file, "job", "status"]).fails(1, &["no token was given"]);
        with_env(&[("NOMAD_ADDR", &https), ("NOMAD_CACERT", ca_file)], &["job", "status"]).fails(1, &["no token was given"]);
        with_env(&[("FLOE_ADDR", &down), ("FLOE_TOKEN", "wrong")], &["-context", "prod", "job", "status"]).ok();
        with_env(&[("FLOE_TOKEN", "wrong")], &["job", "status"]).fails(1, &["ACL token not found"]);
        with_env(&[("FLOE_ADDR", &down), ("FLOE_CONTEXT", "prod")], &["job", "status"]).fails(1, &["unset one"]);
        with_env(&[("FLOE_CONTEXT", "other")], &["job", "status"]).fails(1, &[&down]);
        floe(&["-context", "prd", "job", "status"]).fails(1, &["the contexts are: other, prod"]);

        fs::remove_file(&ca).unwrap();
        floe(&["context", "update", "prod", &format!("https://{HOST}:2")]).fails(1, &["give the token again"]);
        floe(&["context", "update", "prod", &https]).ok();
        floe(&["job", "status"]).ok();
        floe(&["context", "use", "other"]).ok();
        floe(&["job", "status"]).fails(1, &[&down]);
        floe(&["context", "remove", "other"]).ok();
        floe(&["job", "status"]).fails(1, &["http://127.0.0.1:4646"]);
    });
}

/// Starts `floe ui` through SSH, and returns it with its link.
fn start_ui(sshd: &Sshd<'_>) -> (Running, String) {
    let ui = Running::start(sshd.floe(&["-address", &sshd.address(), "ui", "-show-url"]));
    let link = ui.wait_for("\n").trim().to_owned();
    (ui, link)
}

#[test]
fn ui_proxy_serves_one_browser_and_lends_no_token() {
    world(|world| {
        let (agent, sshd) = (world.start_agent("n1"), Sshd::start(world, "n1"));
        let alloc = agent.api().run_one(&service("s", "exec sleep 10000"));
        let (ui, link) = start_ui(&sshd);
        let (url, secret) = link.strip_prefix("http://").unwrap().split_once("#ott=").unwrap();
        let (host, entry) = url.split_at(url.find('/').unwrap());
        let address: SocketAddr = host.parse().unwrap();
        let send = |request: Request| request.send(address).unwrap();
        assert_eq!(send(Request::get("/v1/status/leader")).status(), 403);
        let opened = send(Request::get(entry));
        assert_eq!((opened.status(), opened.header("location")), (303, Some("/ui/")));
        assert_eq!(send(Request::get(entry)).status(), 403, "the link works once");

        let (cookie, origin) = (opened.header("set-cookie").unwrap().split(';').next().unwrap(), format!("http://{host}"));
        let browse = |request: Request| send(request.header("Cookie", cookie).header("Origin", &origin));
        assert!(browse(Request::get("/v1/jobs")).text().contains("no token was given"));
        let exchange = Request::new("POST", "/v1/acl/token/onetime/exchange").body(json!({ "OneTimeSecretID": secret }).to_string());
        let token = text(&browse(exchange).json()["Token"]["SecretID"]).to_owned();
        let jobs = || Request::get("/v1/jobs").header("X-Nomad-Token", &token);
        assert_eq!(browse(jobs()).json()[0]["ID"], "s");
        assert_eq!(send(jobs().header("Cookie", cookie).header("Origin", "http://127.0.0.1:1")).status(), 403);
        assert_eq!(browse(jobs().header("Sec-Fetch-Site", "same-site")).status(), 403);

        let exec = format!("ws://{host}/v1/client/allocation/{alloc}/exec?task=t&tty=false&ws_handshake=true&command=%5B%22cat%22%5D");
        let mut exec = exec.into_client_request().unwrap();
        exec.headers_mut().insert("cookie", cookie.parse().unwrap());
        exec.headers_mut().insert("origin", origin.parse().unwrap());
        let mut socket = tungstenite::client(exec, TcpStream::connect(address).unwrap()).unwrap().0;
        for frame in [json!({ "version": 1, "auth_token": token }), json!({ "stdin": { "data": "aGk=" } })] {
            socket.send(Message::text(frame.to_string())).unwrap();
        }
        while !socket.read().unwrap().to_string().contains("aGk=") {}
        drop(socket);

        ui.signal(Signal::SIGINT);
        assert!(ui.wait().success());
        wait_disconnected(world, &sshd);
    });
}

mod slow {
    use super::*;

    /// Opens `url` in Chromium, and waits until the page's title contains `title`.
    fn browse(world: &World, profile: &str, url: &str, title: &str) {
        let profile = world.dir().join(profile);
        let mut chromium = world.program("chromium", &["--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"]);
        chromium.args(["--remote-debugging-port=0", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]);
        chromium.arg(format!("--user-data-dir={}", profile.display())).arg(url).env("HOME", world.dir().join("home"));
        let chromium = Running::start(chromium);
        eventually(&format!("{url} shows {title:?}"), || {
            let port: u16 = fs::read_to_string(profile.join("DevToolsActivePort")).ok()?.lines().next()?.parse().ok()?;
            let pages = Request::get("/json").send(([127, 0, 0, 1], port).into()).ok()?.json();
            pages.as_array()?.iter().any(|page| text(&page["title"]).contains(title)).then_some(())
        });
        chromium.signal(Signal::SIGTERM);
        chromium.wait();
    }

    #[test]
    fn chromium_signs_in_through_ssh_and_over_https() {
        world(|world| {
            // The title has the cluster's name only after signing in.
            let agent = world.agent("n1").server_only().set(|c| c["server"]["cluster_name"] = json!("harbour"));
            agent.set(|c| c["addresses"] = json!({ "http": "0.0.0.0" })).start();
            let database = world.dir().join("home/.pki/nssdb");
            fs::create_dir_all(&database).unwrap();
            let sshd = Sshd::start(world, "n1");
            let (_ui, link) = start_ui(&sshd);
            browse(world, "ssh-profile", &link, "harbour");

            let link = world.floe(&["ui", "-show-url"]).ok().trim().replace("http://", "https://");
            let ca = world.file("browser.pem", world.floe(&["operator", "ca", "cert", "-browser"]).ok());
            let database = format!("sql:{}", database.display());
            run(world.program("certutil", &["-d", &database, "-A", "-t", "C,,", "-n", "floe", "-i", ca.to_str().unwrap()])).ok();
            browse(world, "https-profile", &link, "harbour");
            for entry in fs::read_dir(world.tmp()).unwrap().map(|entry| entry.unwrap().path()) {
                if entry.to_str().unwrap().contains("chromium") {
                    fs::remove_dir_all(&entry).or_else(|_| fs::remove_file(&entry)).unwrap();
                }
            }
        });
    }
}
