//! `floe job convert`: converted Compose projects validate, run, and keep users' text and secrets intact.

mod deploy;
mod forms;
mod spread;

use crate::{
    agent::Agent,
    api::id,
    command::{FLOE, Outcome, run},
    images::{image, registry::Registry},
    keyring::kek,
    volume_backups::fixtures::assert_contains,
    world::{World, world},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// `db` serves its volume on a port that is declared nowhere. `seed` writes to that volume once, and `app` prints what it gets.
const SHOP: &str = r#"
x-base: &base
  image: '${IMAGE:?}'
  stop_grace_period: 1s
services:
  db:
    <<: *base
    command: ['echo "$$COMPOSE_NAME ${VERSION:-v1}" >> /data/starts; exec busybox httpd -f -p 5432 -h /data']
    environment: [COMPOSE_NAME=$COMPOSE_PROJECT_NAME, "DB_PASSWORD=${DB_PASSWORD}"]
    volumes: [data:/data]
    healthcheck:
      test: test "$$DB_PASSWORD" = '${DB_PASSWORD}' && busybox wget -qO- http://127.0.0.1:5432/starts
      interval: 1s
    networks: { default: { aliases: [old_db] } }
  seed:
    <<: *base
    command: [echo seeded >> /data/starts]
    volumes: [data:/data]
    depends_on: { db: { condition: service_healthy } }
  app:
    <<: *base
    user: web
    entrypoint: /bin/sh -c
    command:
      - |
        echo '$${HOME} %{x} %%{y} $$$${z}' "$$TEXT" "$$DB_PASSWORD"
        cat /run/secrets/api-key /etc/app.conf /etc/conf.d/a.conf
        busybox wget -qO- http://db:5432/starts && busybox wget -qO- http://old_db:5432/starts > /dev/null && echo done
        exec sleep 1000
    environment:
      TEXT: $${NOMAD_JOB_ID} $$$${a} {{ b }} %{c} "d" \e
    env_file: .env
    secrets: [api-key]
    volumes: [./app.conf:/etc/app.conf:ro, ./conf.d:/etc/conf.d:ro]
    depends_on: { seed: { condition: service_completed_successfully } }
volumes: { data: }
secrets: { api-key: { file: key.txt } }
"#;

fn write_project(world: &World, name: &str, files: &[(&str, &str)]) -> std::path::PathBuf {
    let dir = world.dir().join(name);
    for (file, text) in files {
        fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
        fs::write(dir.join(file), text).unwrap();
    }
    dir
}

/// Runs a shell line in `dir`, in which `floe` is the binary under test.
fn shell(world: &World, dir: &Path, address: &str, line: &str) -> Outcome {
    let script = format!("floe() {{ '{FLOE}' \"$@\"; }}\n{line}");
    let mut command = world.program("sh", &["-ec", &script]);
    command.current_dir(dir).env("FLOE_ADDR", address);
    run(command)
}

fn wait_for_app(agent: &Agent, project: &str) -> String {
    let alloc = agent.api().wait("app runs", &format!("/v1/job/{project}/allocations"), |all| {
        all.as_array()?.iter().find(|alloc| alloc["TaskGroup"] == "app" && alloc["ClientStatus"] == "running").map(id)
    });
    agent.api().wait_output(&alloc, "app", "done\n");
    alloc
}

mod slow {
    use super::*;

    #[test]
    fn converted_projects_run_side_by_side_and_keep_their_data() {
        world(|world| {
            let registry = Registry::start();
            registry.push("app", "v1", &image(world, "app"));
            let agent = world.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
            let address = format!("http://{}", agent.http());
            let env = format!("IMAGE={}\nDB_PASSWORD='s3cr $et\"'\n", registry.name("app:v1"));
            let literal = "{{ key }} ${HOME} <<floe\n";
            let files = [("compose.yaml", SHOP), (".env", &env), ("key.txt", "k3y\n"), ("app.conf", literal), ("conf.d/a.conf", "a\n")];
            let dirs = ["shop", "my_blog"].map(|name| write_project(world, name, &files));
            for dir in &dirs {
                let printed = shell(world, dir, &address, "floe job convert").ok();
                let jobs = shell(world, dir, &address, "cat *.nomad.hcl").ok();
                assert!(jobs.contains("compose {"), "{printed}{jobs}");
                assert!(["s3cr", "k3y"].iter().all(|secret| !jobs.contains(secret) && !printed.contains(secret)), "{printed}{jobs}");
                shell(world, dir, &address, printed.split_once("Next steps\n").unwrap().1).ok();
            }
            for project in ["shop", "my_blog"] {
                let text = r#"${HOME} %{x} %%{y} $${z} ${NOMAD_JOB_ID} $${a} {{ b }} %{c} "d" \e s3cr $et""#;
                let output = agent.api().logs(&wait_for_app(&agent, project), "app", "stdout");
                assert_eq!(output, format!("{text}\nk3y\n{literal}a\n{project} v1\nseeded\ndone\n"));
            }
            shell(world, &dirs[0], &address, "export VERSION=v2; floe job convert -force; floe job run shop.nomad.hcl").ok();
            let fetch = format!("floe alloc exec {} busybox wget -qO- http://db:5432/starts", wait_for_app(&agent, "shop"));
            assert_eq!(shell(world, &dirs[0], &address, &fetch).ok(), "shop v1\nseeded\nshop v2\n");
        });
    }
}

const SETTINGS: &str = r#"
name: ${NAME:-site}
services:
  web:
    build: { context: ., target: production }
    command: 'serve --color #fff --token abc123 "two words" -p$API_KEY'
    ports:
      - 80
      - 8000-8001:9000-9001
      - 53:53/udp
      - 53:53
      - 127.0.0.1:9090:9090
      - { target: 443, published: "8443", host_ip: 10.0.0.5, name: tls }
    environment: { MODE: dev, a.b: 1, EMPTY: "", UNSET: , DATABASE_URL: "postgres://app:hunter2@db/app" }
    volumes: [./uploads:/srv/uploads, ./src:/app/src, /var/run/docker.sock:/var/run/docker.sock]
    labels: [traefik.enable=true]
    restart: on-failure:5
    deploy: { resources: { limits: { memory: 1.5g, cpus: 0.5 } }, placement: { constraints: [a==b] } }
    healthcheck: { test: [CMD, check], start_interval: 1s }
    ulimits: { nofile: { soft: 1024, hard: 2048 } }
    sysctls: [net.core.somaxconn=1024]
    tmpfs: /run:size=1m
    extra_hosts: [a:10.0.0.1, b=10.0.0.2]
    configs: [{ source: motd, target: /etc/motd, mode: 0440 }]
    mispelled: true
  worker: { image: worker, deploy: { replicas: 3 }, ports: ["1:1"] }
  debug: { image: debug, profiles: [tools] }
configs: { motd: { content: "$${a} {{ b }}\n" } }
"#;

const OVERRIDE: &str = "services:\n  web:\n    environment: [MODE=prod]\n---\nservices:\n  worker:\n    ports: !reset []\n";

#[test]
fn settings_are_carried_over_or_named() {
    world(|world| {
        let dir = write_project(
            world,
            "p",
            &[
                ("compose.yaml", SETTINGS),
                ("compose.override.yaml", OVERRIDE),
                ("src/main.py", ""),
                ("uploads/a", ""),
                (".env", "API_KEY=k3y"),
            ],
        );
        let floe = |line: &str| shell(world, &dir, "http://127.0.0.1:1", &format!("floe {line}"));
        let printed = floe("job convert").ok();
        let skipped = printed.split_once("Not carried over\n").unwrap().1.split_once("\n\n").unwrap().0;
        let skipped: Vec<_> = skipped.lines().map(|line| line.trim().trim_start_matches("services.").split(':').next().unwrap()).collect();
        let expected = "web.labels debug web.image, services.worker.image web.healthcheck.start_interval web.ports[4] web.ports[5].name \
                        web.volumes[0] web.volumes[1] web.volumes[2] web.mispelled web.deploy.placement services";
        assert_eq!(skipped.join(" "), expected);
        for step in ["floe image push site-web site-web:latest", "@site.secrets/web.json", "floe job run -var node=NAME site.nomad.hcl"] {
            assert!(printed.contains(step), "{step} is not in {printed}");
        }
        let secrets = dir.join("site.secrets/web.json");
        assert_eq!(secrets.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let secrets: Value = serde_json::from_slice(&fs::read(secrets).unwrap()).unwrap();
        assert_eq!(
            secrets["Items"],
            json!({ "DATABASE_URL": "postgres://app:hunter2@db/app", "command_5": "abc123", "command_7": "-pk3y" })
        );

        floe("job convert").fails(1, &["site.nomad.hcl exists", "-force"]);
        floe("job convert -force -node n1").ok();
        floe("fmt -check site.nomad.hcl").ok();
        floe("job validate site.nomad.hcl").ok();
        floe("job run compose.yaml").fails(1, &["floe job convert"]);
        let job = floe("job run -output site.nomad.hcl").json();
        let (web, worker) = (&job["Job"]["TaskGroups"][0], &job["Job"]["TaskGroups"][1]);
        let port = |port: &Value| format!("{}:{}/{}", port["Value"], port["To"], port["Protocol"].as_str().unwrap_or("both"));
        let ports: Vec<_> = web["Networks"][0]["ReservedPorts"].as_array().unwrap().iter().map(port).collect();
        assert_eq!(ports, ["8000:9000/tcp", "8001:9001/tcp", "53:53/both", "8443:443/tcp"]);
        assert_eq!(port(&web["Networks"][0]["DynamicPorts"][0]), "0:80/tcp");
        let task = &web["Tasks"][0];
        assert_eq!(task["Config"]["image"], "images.floe/site-web:latest");
        assert_eq!(
            task["Config"]["args"],
            json!(["serve", "--color", "#fff", "--token", "${secret.compose.command_5}", "two words", "${secret.compose.command_7}"])
        );
        assert_eq!(task["Config"]["mount"][1]["source"], "site_dir.uploads");
        assert_eq!(task["Config"]["extra_hosts"], json!(["a:10.0.0.1", "b:10.0.0.2"]));
        assert_eq!(task["Env"], json!({ "MODE": "prod", "a.b": "1", "EMPTY": "", "DATABASE_URL": "${secret.compose.DATABASE_URL}" }));
        assert_eq!((&task["Templates"][0]["EmbeddedTmpl"], &task["Templates"][0]["Perms"]), (&json!("${a} {{ b }}\n"), &json!("0440")));
        assert_eq!((&task["Resources"]["MemoryMaxMB"], &task["Resources"]["CPU"]), (&json!(1536), &json!(1000)));
        assert_eq!((&web["RestartPolicy"]["Attempts"], &worker["Count"]), (&json!(5), &json!(3)));
        assert_eq!(worker["Tasks"][0]["Resources"]["MemoryMaxMB"], -1);
        assert!(!worker.to_string().contains("port_1"), "{worker}");
    });
}

#[test]
fn a_single_service_is_pinned_only_on_request() {
    world(|world| {
        let text = "services: { a: { image: a, scale: 2, volumes: [/data] } }\nnetworks: { default: { name: web, external: true } }";
        let dir = write_project(world, "p", &[("compose.yaml", text)]);
        let job = |flags: &str| shell(world, &dir, "http://127.0.0.1:1", &format!("floe job convert {flags} >&2; cat p.nomad.hcl")).ok();
        assert!(!job("").contains("node.unique.name"));
        let pinned = job("-force -node n7");
        assert!(pinned.contains("node.unique.name") && pinned.contains("\"n7\""), "{pinned}");
    });
}

#[test]
fn converting_again_keeps_the_node_or_warns() {
    world(|world| {
        let server = world.start_agent("n1");
        world.agent("n2").client_of(&server).start();
        let dir = write_project(world, "p", &[("compose.yaml", "services: { a: { build: . }, b: { build: . } }")]);
        let sh = |line: &str| shell(world, &dir, &format!("http://{}", server.http()), line).ok();
        assert_contains(&sh("floe job convert"), &["runs on the node n1"]);
        let job = crate::job::service("p", "exec sleep 1000")
            .copies(0)
            .set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "n2" }]));
        server.api().submit(&job);
        let kept = sh("floe job convert -force 2>&1");
        assert!(kept.contains("runs on the node n2") && !kept.contains("volumes stay"), "{kept}");
        let warning = "move the project from node n2 to n1, but its volumes stay on n2";
        assert_contains(&sh("floe job convert -force -node n1 2>&1"), &[warning]);
        sh("floe node eligibility -disable n2");
        assert_contains(&sh("floe job convert -force 2>&1"), &[warning]);
    });
}

#[test]
fn an_empty_data_file_does_not_become_a_template() {
    world(|world| {
        let dir = write_project(world, "p", &[("compose.yaml", "services: { a: { image: a, volumes: [./db:/data/db] } }"), ("db", "")]);
        let output = shell(world, &dir, "http://127.0.0.1:1", "floe job convert; cat p.nomad.hcl").ok();
        assert!(output.contains("the file db;") && !output.contains("template"), "{output}");
    });
}

const MOUNTS: &str = r"
services:
  a:
    image: a
    volumes:
      - ./data:/a
      - ./data/inner:/b
      - bound:/c
      - { type: volume, source: whole, target: /d, volume: { subpath: part } }
      - ${HERE}/data:/e
volumes:
  whole:
  bound: { driver_opts: { type: none, o: bind, device: /srv } }
";

#[test]
fn job_files_keep_their_volumes_and_need_no_upgrade_or_push() {
    world(|world| {
        let dir = write_project(world, "p", &[("compose.yaml", MOUNTS), ("data/inner/x", "x")]);
        let sh = |line: &str| shell(world, &dir, "http://127.0.0.1:1", line);
        let printed = sh(r#"export HERE="$(pwd -P)"; floe job convert"#).ok();
        assert!(!printed.contains("image push"), "{printed}");
        let job = sh("floe job run -output p.nomad.hcl").json();
        let config = &job["Job"]["TaskGroups"][0]["Tasks"][0]["Config"];
        let sources: Vec<_> = config["mount"].as_array().unwrap().iter().map(|mount| mount["source"].as_str().unwrap()).collect();
        assert_eq!(sources, ["p_dir.data", "p_dir.data.inner", "p_bound", "p_whole"]);
        assert!(config["volumes"][0].as_str().unwrap().ends_with("/p/data:/e:rw"), "{config}");
        assert!(config["compose"].is_null() && !config.to_string().contains("volume_options"), "{config}");
    });
}

const FULL_KEYS: &str = r#"
x-floe: { unknown: 1 }
networks: { default: { external: "${UNSET}" } }
services:
  a:
    build: { context: ., no_cache: "${UNSET}" }
    labels: ["traefik.http.routers.a.rule=Host(`a.example.com`)"]
    ports: ["127.0.0.1:80:80"]
    logging: { options: { max-size: huge } }
    deploy: { update_config: { parallelism: "${UNSET}" } }
    x-floe: 1
  b: { image: b, network_mode: "service:a", environment: [TOKEN=x], volumes_from: [a] }
  once: { image: b, network_mode: "service:a", restart: "no" }
  traefik: { image: traefik, ports: ["443:443"], volumes: [/var/run/docker.sock:/var/run/docker.sock] }
"#;

#[test]
fn without_full_each_service_keeps_its_group_variable_and_restarts() {
    world(|world| {
        let dir = write_project(world, "p", &[("compose.yaml", FULL_KEYS)]);
        let sh = |line: &str| shell(world, &dir, "http://127.0.0.1:1", line);
        let printed = sh("floe job convert -node n1; floe job validate p.nomad.hcl; floe job validate p-once.nomad.hcl").ok();
        assert_contains(
            &printed,
            &["var put nomad/jobs/p/b @p.secrets/b.json", "services.a.labels", "services.b.network_mode", "add -full"],
        );
        let job = sh("floe job run -output p.nomad.hcl").json();
        let groups = job["Job"]["TaskGroups"].as_array().unwrap();
        assert_eq!(groups.iter().map(|group| &group["Name"]).collect::<Vec<_>>(), ["a", "b", "traefik"]);
        assert!(groups.iter().all(|group| group["RestartPolicy"]["Mode"] == "delay"), "{job}");
        assert!(!job.to_string().contains("example.com"), "{job}");
    });
}

#[test]
fn invalid_projects_are_refused_by_path() {
    world(|world| {
        for (index, (service, expected)) in [
            ("{ image: a", "compose.yaml: invalid YAML"),
            ("{ ports: [80] }", "services.a: image or build is missing"),
            ("{ image: '${TAG:?}' }", "services.a.image: required interpolation variable `TAG`"),
            ("{ image: a, ports: ['80:70000'] }", "services.a.ports[0]: \"70000\" is not a port"),
            ("{ image: a, ports: [1-257] }", "more than 256 ports"),
            ("{ image: a, volumes: [data:/data] }", "services.a.volumes[0]: the volume \"data\" is not declared"),
            ("{ image: a, depends_on: [b] }", "services.a.depends_on[0]: the service \"b\" is not defined"),
            ("{ image: a, env_file: missing.env }", "services.a.env_file[0]: missing.env: the file does not exist"),
            ("{ image: a, env_file: open.env }", "open.env:2: the quote is not closed"),
            ("{ image: a, extends: b }", "services.a.extends: the service \"b\" is not defined"),
            ("{ image: a, extends: a }", "services.a.extends: it refers to itself"),
            ("{ image: a, x-floe: { hostname: a } }", "services.a.x-floe.hostname: unknown key"),
        ]
        .into_iter()
        .enumerate()
        {
            let text = format!("services:\n  a: {service}\n");
            let dir = write_project(world, &format!("p{index}"), &[("compose.yaml", &text), ("open.env", "A=1\nB=\"x\n")]);
            world.floe(&["job", "convert", "-full", dir.to_str().unwrap()]).fails(1, &[expected]);
            assert_eq!(fs::read_dir(dir).unwrap().count(), 2, "nothing is written");
        }
    });
}
