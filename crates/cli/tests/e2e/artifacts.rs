//! Artifact downloads: the files that tasks receive, servers that fail, hang or send bad content, and cleanup.

use crate::{
    agent::Agent,
    api::{event, events, id, text},
    images::registry::{Gate, Registry, Response},
    job::{Job, batch, service},
    restart::port,
    traffic::wait_page,
    world::{BindMount, HOST, World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

/// Runs a shell script in `dir`, creating the directory first.
fn script(dir: &Path, script: &str) {
    fs::create_dir_all(dir).unwrap();
    let status = Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap();
    assert!(status.success(), "{script}");
}

fn artifact(job: Job, artifact: Value) -> Job {
    job.task(|t| match t["Artifacts"].as_array_mut() {
        Some(all) => all.push(artifact),
        None => t["Artifacts"] = json!([artifact]),
    })
}

fn url(server: &Registry, path: &str) -> String {
    format!("http://{}/{path}", server.address)
}

/// Waits for an allocation of the job to fail and returns its task's last download error.
fn download_error(agent: &Agent, job: &Job) -> String {
    let failed = agent.api().wait("an allocation fails", &job.path("/allocations"), |all| {
        all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
    });
    text(&event(&agent.api().alloc(&failed), "t", "Failed Artifact Download")["DownloadError"]).to_owned()
}

/// Counts the artifact download processes of this test.
fn download_processes(world: &World) -> usize {
    let is_downloader = |process: &Path| {
        let read = |name: &str| fs::read(process.join(name)).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default();
        read("cmdline").contains("fetch-artifacts") && read("cgroup").contains(world.tag())
    };
    fs::read_dir("/proc").unwrap().flatten().filter(|entry| is_downloader(&entry.path())).count()
}

#[test]
fn artifacts_are_available_when_the_task_starts() {
    world(|world| {
        let (server, dir) = (Registry::start(), world.dir().join("files"));
        script(&dir, "mkdir -p app/bin && echo hello >app/bin/greeting && ln -s bin/greeting app/link && tar czf app-7.tar.gz app");
        server.put("/app-7.tar.gz", fs::read(dir.join("app-7.tar.gz")).unwrap());
        server.put("/page.tmpl", "{{ env \"NOMAD_TASK_NAME\" }} renders\n");
        let sums = Command::new("sha256sum").arg("app-7.tar.gz").current_dir(&dir).output().unwrap().stdout;
        server.put("/SUMS", sums);
        let agent = world.start_agent("n1");
        let command = "cat /local/app/link /local/page /secrets/key; ls -n /local/app/bin; exec sleep 10000";
        let job = service("app", command).restarts(3, 1).task(|t| {
            t["Meta"] = json!({ "version": "7" });
            t["Templates"] = json!([{ "SourcePath": "local/page.tmpl", "DestPath": "local/page", "ChangeMode": "noop" }]);
        });
        let checksum_url = format!("file:{}", url(&server, "SUMS"));
        let app = json!({
            "GetterSource": url(&server, "app-${NOMAD_META_version}.tar.gz"), "GetterOptions": { "checksum": checksum_url }, "Chown": true,
        });
        let job = artifact(job, app);
        let job = artifact(
            job,
            json!({ "GetterSource": url(&server, "page.tmpl"), "GetterHeaders": { "Authorization": "Bearer ${NOMAD_GROUP_NAME}" } }),
        );
        let signed = "aws_access_key_id=AK&aws_access_key_secret=hush";
        let key = json!({
            "GetterSource": format!("s3::{}?{signed}", url(&server, "page.tmpl")), "GetterMode": "file", "RelativeDest": "${NOMAD_SECRETS_DIR}/key",
        });
        let job = artifact(job, key);
        let alloc = agent.api().run_one(&job);
        let output = agent.api().wait_output(&alloc, "t", "greeting");
        assert!(output.starts_with("hello\nt renders\n{{ env"), "{output}");
        assert!(output.contains(" 65534 "), "the file belongs to the task's user: {output}");
        let event_types = events(&agent.api().alloc(&alloc), "t");
        assert_eq!(event_types, ["Received", "Task Setup", "Downloading Artifacts", "Started"]);
        let authorizations: Vec<String> = server.requests("/page.tmpl").into_iter().filter_map(|r| r.authorization).collect();
        assert!(authorizations[0] == "Bearer g" && authorizations[1].starts_with("AWS4-HMAC-SHA256 Credential=AK/"), "{authorizations:?}");
        // Downloaded artifacts are not fetched again, even after an agent restart.
        server.clear_log();
        agent.kill();
        agent.start();
        agent.api().put(&format!("/v1/client/allocation/{alloc}/restart"), &json!({}));
        let full = agent.api().wait_alloc(&alloc, "started again", |a| events(a, "t").iter().filter(|e| *e == "Started").count() == 2);
        assert_eq!((events(&full, "t").iter().filter(|e| *e == "Downloading Artifacts").count(), server.requests("").len()), (1, 0));
        assert!(!agent.data().join("alloc").join(&alloc).join("t/private/fetch").exists());
        assert_eq!(download_processes(world), 0);
    });
}

#[test]
fn failed_downloads_are_reported_and_leave_no_files() {
    world(|world| {
        let (server, dir) = (Registry::start(), world.dir().join("files"));
        script(
            &dir,
            "echo x >x && tar -P -cf up.tar --transform 's,^,../../,' x && ln -s / out && tar cf out.tar out \
             && head -c 1000001 /dev/zero >zeros && tar czf bomb.tar.gz x zeros",
        );
        for name in ["up.tar", "out.tar", "bomb.tar.gz"] {
            server.put(&format!("/{name}"), fs::read(dir.join(name)).unwrap());
        }
        server.put("/large", vec![0; 100_001]);
        server.put("/fits", vec![0; 100_000]);
        server.put("/slow", "slow");
        let (gate, serving) = (Arc::new(Gate::default()), server.clone());
        let rule_gate = gate.clone();
        server.rule(move |r, _| r.path.ends_with("/slow").then(|| Response { gate: Some(rule_gate.clone()), ..serving.content(r) }));
        // The other downloads start at the same time, and must finish within this limit.
        let limits = json!({ "http_max_size": "100KB", "http_read_timeout": "15s", "decompression_size_limit": "1MB" });
        let agent = world.agent("n1").set(|c| c["client"]["artifact"] = limits).start();
        let plain = |id: &str, path: &str| artifact(batch(id, "true"), json!({ "GetterSource": url(&server, path) }));
        let out = json!({ "GetterSource": url(&server, "fits"), "RelativeDest": "/local/${NOMAD_META_place}" });
        let cases = [
            (plain("missing", "none"), "/none: the server returned 404"),
            (plain("checksum", "fits?checksum=md5:00000000000000000000000000000000"), "and not 0000"),
            (plain("up", "up.tar"), "escapes the archive"),
            (plain("out", "out.tar"), "the link out points to \"/\""),
            (plain("large", "large"), "more than 100000 bytes"),
            (plain("bomb", "bomb.tar.gz"), "more than 1000000 bytes, which is the node's client.artifact.decompression_size_limit"),
            (plain("slow", "slow"), "longer than 15 s"),
            (
                artifact(batch("elsewhere", "true"), out).task(|t| t["Meta"] = json!({ "place": "../../../x" })),
                "not below the task's directory",
            ),
            (artifact(batch("file", "true"), json!({ "GetterSource": "file:///etc/passwd" })), "client.artifact.file_folders"),
        ];
        cases.iter().for_each(|(job, _)| drop(agent.api().submit(job)));
        for (job, expected) in &cases {
            let error = download_error(&agent, job);
            // The query string may contain credentials, so the error must omit it.
            assert!(error.contains(expected) && error.contains("artifact \"") && !error.contains('?'), "{}: {error}", job.id());
            let task = agent.data().join("alloc").join(id(&agent.api().allocs(job)[0])).join("t");
            assert_eq!(fs::read_dir(task.join("local")).unwrap().count(), 0, "{}", job.id());
            assert!(!task.join("private/fetch").exists(), "{}", job.id());
        }
        gate.open();
        let fits = plain("fits", "fits");
        agent.api().submit(&fits);
        agent.api().wait("the download within the limit completes", &fits.path("/allocations"), |all| {
            (all[0]["ClientStatus"] == "complete").then_some(())
        });
        assert_eq!(download_processes(world), 0);
    });
}

#[test]
fn download_follows_restart_policy_and_stops_with_alloc_or_agent() {
    world(|world| {
        let server = Registry::start();
        server.put("/late", "late");
        let (gate, serving) = (Arc::new(Gate::default()), server.clone());
        let rule_gate = gate.clone();
        // The first request gets a 404, and the next two hang.
        server.rule(move |r, before| match before {
            0 => Some(Response::status(404)),
            1 | 2 => Some(Response { gate: Some(rule_gate.clone()), ..serving.content(r) }),
            _ => None,
        });
        let agent = world.start_agent("n1");
        let job =
            artifact(service("late", "cat /local/late; exec sleep 10000").restarts(3, 1), json!({ "GetterSource": url(&server, "late") }));
        agent.api().submit(&job);
        gate.wait_for_waiter();
        let alloc = id(&agent.api().allocs(&job)[0]);
        let retried = agent.api().wait_alloc(&alloc, "the second attempt is reported", |a| events(a, "t").len() == 6);
        assert_eq!(
            events(&retried, "t")[2..],
            ["Downloading Artifacts", "Failed Artifact Download", "Restarting", "Downloading Artifacts"]
        );
        assert_eq!(download_processes(world), 1);
        agent.kill();
        eventually("the download process exits with the agent", || (download_processes(world) == 0).then_some(()));
        agent.start();
        eventually("the restarted agent retries", || (server.requests("/late").len() == 3).then_some(()));
        agent.api().stop(&job);
        eventually("the download process exits when the allocation stops", || (download_processes(world) == 0).then_some(()));
        let again = job.set(|j| j["ID"] = json!("again"));
        let alloc = agent.api().run_one(&again);
        assert_eq!(agent.api().wait_output(&alloc, "t", "late"), "late");
        gate.open();
    });
}

#[test]
fn update_keeps_old_alloc_until_artifacts_are_fetched() {
    world(|world| {
        let server = Registry::start();
        server.put("/one", "one");
        server.put("/two", "two");
        let agent = world.start_agent("n1");
        let job = |path: &str| artifact(service("app", "cat /local/*; exec sleep 10000"), json!({ "GetterSource": url(&server, path) }));
        let old = agent.api().run_one(&job("one"));
        agent.api().wait_output(&old, "t", "one");
        // Submits the job and waits for a new allocation whose task states contain `expected`.
        let submit_until = |job: &Job, expected: &str| {
            agent.api().submit(job);
            agent.api().wait(expected, &job.path("/allocations"), |all| {
                let new = |a: &&Value| id(a) != old && a["DesiredStatus"] == "run" && a["TaskStates"].to_string().contains(expected);
                all.as_array()?.iter().find(new).map(id)
            })
        };
        let mistyped = submit_until(&job("tow"), "the server returned 404");
        assert!(agent.try_task_pid(&old, "t").is_some());
        let new = submit_until(&job("two"), "\"Started\"");
        assert_eq!(agent.api().wait_output(&new, "t", "two"), "two");
        for stopped in [&old, &mistyped] {
            agent.api().wait_status(stopped, "complete");
        }
        let steps = events(&agent.api().alloc(&new), "t");
        assert_eq!(steps, ["Received", "Downloading Artifacts", "Fetched", "Task Setup", "Started"]);
        assert_eq!(server.requests("/two").len(), 1, "the artifact was fetched only once");
        assert_eq!(fs::read_dir(agent.data().join("alloc/.fetched")).unwrap().count(), 0);
    });
}

#[test]
fn fetches_git_repositories_and_local_files() {
    world(|world| {
        let dir = world.dir().join("files");
        script(
            &dir,
            "chmod 755 .. . && echo shared >shared && mkdir repository && cd repository && git init -q -b main . && git config user.name t \
                         && git config user.email t@t && mkdir sub && echo one >sub/file && git add . && git commit -qm one && git tag v1 \
                         && git clone -q . ../library && git -c protocol.file.allow=always submodule -q add ../library \
                         && echo two >sub/file && git commit -qam two",
        );
        // Runs `git-daemon` directly, because `git daemon` would start it as a child process.
        let serve = "exec $(git --exec-path)/git-daemon --export-all --listen=127.0.0.1 --reuseaddr --base-path=.";
        let mut daemon = world.program("sh", &["-c", serve]);
        daemon.env("GIT_CONFIG_COUNT", "1").env("GIT_CONFIG_KEY_0", "safe.directory").env("GIT_CONFIG_VALUE_0", "*");
        let mut daemon = daemon.current_dir(&dir).stderr(Stdio::null()).spawn().unwrap();
        eventually("git listens", || std::net::TcpStream::connect(("127.0.0.1", 9418)).ok());
        let agent = world.agent("n1").set(|c| c["client"]["artifact"] = json!({ "file_folders": [dir] })).start();
        let job = service("git", "cat /local/head/sub/file /local/head/library/sub/file /local/tag/file /local/shared; exec sleep 10000");
        let source = "git://127.0.0.1/repository";
        let job = artifact(job, json!({ "GetterSource": source, "RelativeDest": "local/head" }));
        let job = artifact(job, json!({ "GetterSource": format!("git::{source}//sub?ref=v1&depth=1"), "RelativeDest": "local/tag" }));
        let job = artifact(job, json!({ "GetterSource": format!("file://{}/shared", dir.display()) }));
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "shared"), "two\none\none\nshared\n");
        daemon.kill().unwrap();
        daemon.wait().unwrap();
    });
}

#[test]
fn download_sandbox_restricts_exec_and_writes() {
    world(|world| {
        // A compromised git. The container alone would allow all four operations.
        let fake_git = "#!/bin/sh\ntry() { \"$@\" 2>/dev/null && printf 'yes ' >&2 || printf 'no ' >&2; }\n\
                     try cp /bin/true /local/true; try /local/true; try touch /dev/shm/file; try touch /secrets/file; exit 1";
        let git = world.file("programs/git", fake_git);
        script(git.parent().unwrap(), "chmod 755 . git");
        let _mount = BindMount::new(git.parent().unwrap(), "/usr/local/sbin");
        let agent = world.agent("n1").env(&[("PATH", "/usr/local/sbin:/usr/bin".to_owned())]).start();
        let job = artifact(service("git", "").kind("batch").restarts(0, 1), json!({ "GetterSource": "git://127.0.0.1/repository" }));
        agent.api().submit(&job);
        let error = download_error(&agent, &job);
        assert!(error.ends_with("yes no no no"), "does the kernel support Landlock? {error}");
    });
}

#[test]
fn fetches_git_over_ssh_with_the_job_key() {
    world(|world| {
        let (dir, home) = (world.dir().join("files"), world.dir().join("home"));
        let keys = "mkdir -m 700 -p .ssh && ssh-keygen -q -t ed25519 -N '' -f key && base64 -w0 key >key.64 && cp key.pub .ssh/authorized_keys && dropbearkey -t ed25519 -f host >/dev/null 2>&1";
        script(&home, keys);
        let repository = "git init -q -b main . && git config user.name t && git config user.email t@t && echo secret >file && git add . && git commit -qm one";
        script(&dir, repository);
        fs::set_permissions(&home, fs::Permissions::from_mode(0o700)).unwrap();
        let _home = BindMount::new(&home, "/root");
        let mut server = world.program("dropbear", &["-F", "-s", "-r", "/root/host", "-P", "/root/pid", "-p", "127.0.0.1:22"]);
        let mut server = server.stderr(Stdio::null()).spawn().unwrap();
        eventually("ssh listens", || std::net::TcpStream::connect(("127.0.0.1", 22)).ok());
        let agent = world.start_agent("n1");
        let source = format!("git::ssh://root@127.0.0.1{}", dir.display());
        let job_with_key = |id: &str, key: &str| {
            let options = json!({ "sshkey": fs::read_to_string(home.join(key)).unwrap() });
            artifact(service(id, "cat /local/file; exec sleep 10000"), json!({ "GetterSource": source, "GetterOptions": options }))
        };
        let alloc = agent.api().run_one(&job_with_key("mine", "key.64"));
        assert_eq!(agent.api().wait_output(&alloc, "t", "secret"), "secret\n");
        script(&home, "ssh-keygen -q -t ed25519 -N '' -f other && base64 -w0 other >other.64");
        let other = job_with_key("other", "other.64").kind("batch").restarts(0, 1);
        agent.api().submit(&other);
        assert!(download_error(&agent, &other).contains("Permission denied"));
        server.kill().unwrap();
        server.wait().unwrap();
    });
}

#[test]
fn fetches_from_google_cloud_storage() {
    world(|world| {
        let dir = world.dir().join("files");
        // In this test the GCS host name resolves to this machine, and only this certificate is trusted.
        let certificate = "printf '[req]\\ndistinguished_name=d\\nx509_extensions=x\\n[d]\\n[x]\\nbasicConstraints=CA:FALSE\\n\
                           subjectAltName=DNS:storage.googleapis.com\\n' >conf && mkdir certs bucket && openssl req -x509 -config conf -subj /CN=store \
                           -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -keyout key -out certs/ca-certificates.crt && echo afar >bucket/notes";
        script(&dir, certificate);
        let hosts = world.file("hosts", format!("127.0.0.1 localhost\n{HOST} storage.googleapis.com\n"));
        let (_trust, _hosts_file) = (BindMount::new(&dir.join("certs"), "/etc/ssl/certs"), BindMount::new(&hosts, "/etc/hosts"));
        let accept = format!("{HOST}:443");
        let mut store =
            world.program("openssl", &["s_server", "-WWW", "-accept", &accept, "-cert", "certs/ca-certificates.crt", "-key", "key"]);
        let mut store = store.current_dir(&dir).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        eventually("the store listens", || std::net::TcpStream::connect((HOST, 443)).ok());
        let agent = world.start_agent("n1");
        let source = "gcs::https://www.googleapis.com/storage/v1/bucket/notes";
        let alloc = agent.api().run_one(&artifact(service("s", "cat /local/notes; exec sleep 10000"), json!({ "GetterSource": source })));
        assert_eq!(agent.api().wait_output(&alloc, "t", "afar"), "afar\n");
        store.kill().unwrap();
        store.wait().unwrap();
    });
}

#[test]
fn example_serves_a_downloaded_page() {
    world(|world| {
        let (server, dir) = (Registry::start(), world.dir().join("files"));
        script(&dir, "mkdir site && echo 'a page from afar' >site/index.html && tar czf site.tar.gz site");
        server.put("/site.tar.gz", fs::read(dir.join("site.tar.gz")).unwrap());
        let agent = world.start_agent("n1");
        let example = format!("{}/../../examples/artifact.hcl", env!("CARGO_MANIFEST_DIR"));
        world.floe(&["job", "run", "-var", &format!("from=http://{}", server.address), &example]).ok();
        let alloc = agent.api().get("/v1/job/site/allocations")[0].clone();
        assert_eq!(wait_page(HOST, port(&agent.api().alloc(&id(&alloc)), "http")), "a page from afar\n");
    });
}
