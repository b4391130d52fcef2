//! `floe deploy` of Compose projects, with what Docker does without a key. tests/compose runs whole stacks.

use super::*;
use crate::volume_backups::fixtures::{Repository, assert_contains};
use std::sync::Arc;

/// A node, and a registry whose `app` has a `VOLUME` and a `HEALTHCHECK`.
struct Site<'a> {
    world: &'a World,
    agent: Arc<Agent>,
    registry: Registry,
}

impl<'a> Site<'a> {
    fn start(world: &'a World) -> Self {
        let (registry, mut image) = (Registry::start(), image(world, "app"));
        registry.push("plain", "latest", &image);
        image.run["Volumes"] = json!({ "/kept": {} });
        image.run["Healthcheck"] = json!({ "Test": ["CMD-SHELL", "test -e /kept/ready"] });
        registry.push("app", "latest", &image);
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).set(|c| {
            c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } });
            c["client"]["images"]["host_paths"] = json!(false);
        });
        Self { world, agent: agent.start(), registry }
    }

    /// `BASE` stands for the keys of a plain service.
    fn write(&self, project: &str, text: &str) {
        let text = text.replace("BASE", "image: REGISTRY/plain, init: true").replace("REGISTRY/", &self.registry.name(""));
        write_project(self.world, project, &[("compose.yaml", &text)]);
    }

    fn sh(&self, project: &str, line: &str) -> Outcome {
        shell(self.world, &self.world.dir().join(project), &format!("http://{}", self.agent.http()), line)
    }

    fn exec(&self, job: &str, script: &str) -> String {
        self.sh("", &format!("floe exec -job {job} sh -c '{script}'")).ok()
    }

    fn live(&self) -> Vec<String> {
        self.agent
            .api()
            .get("/v1/allocations")
            .as_array()
            .unwrap()
            .iter()
            .filter(|alloc| alloc["ClientStatus"] == "running")
            .map(id)
            .collect()
    }
}

const SHOP: &str = r#"
services:
  app:
    image: REGISTRY/app
    init: true
    restart: always
    command: ['sleep 1; echo $$DB_PASSWORD >> /kept/ready; exec busybox httpd -f -p 8000 -h /kept']
    environment: [DB_PASSWORD]
    volumes: [./site:/site]
  proxy: { BASE, user: web, volumes: ['./site/public:/in:ro', 'rows:/rows'] }
  seed: { BASE, command: ['busybox wget -qO- http://app:8000/ready >> /rows/all'], volumes: ['rows:/rows'], depends_on: { app: { condition: service_healthy } } }
volumes: { rows: }
"#;

#[test]
fn a_project_keeps_its_data_and_addresses_through_updates_and_a_rollback() {
    world(|world| {
        let site = Site::start(world);
        site.write("shop", SHOP);
        write_project(world, "shop", &[(".env", "DB_PASSWORD=first"), ("site/public/page", "p1 "), ("site/both", "b1 ")]);
        assert_contains(&site.sh("shop", "floe deploy").ok(), &["seed has exited with code 0"]);
        let lookup = || site.exec("shop-proxy", "busybox nslookup -type=a app. 127.0.0.11");
        let (address, before) = (lookup(), site.live());
        assert_contains(&address, &["Name:"]);
        site.registry.clear_log();
        site.sh("shop", "floe deploy").ok();
        assert_eq!((site.live(), site.registry.requests("").len()), (before, 0));

        site.exec("shop-app", "echo app > /site/both; echo upload > /site/public/upload");
        write_project(world, "shop", &[(".env", "DB_PASSWORD=second"), ("site/public/page", "p2 "), ("site/both", "b2 ")]);
        let output = site.sh("shop", "floe deploy 2>&1; floe job inspect shop-app").ok();
        assert!(output.contains("Warning: app: Kept the app's own version of /site/both") && !output.contains("second"), "{output}");
        let read = "cat /in/page /in/upload /rows/all; busybox wget -qO- http://app:8000/ready";
        let wait_for = |text: &str| {
            site.agent.api().wait(text, "/v1/jobs", |_| (site.exec("shop-proxy", &format!("{read} || :")) == text).then_some(()))
        };
        wait_for("p2 upload\nfirst\nfirst\nsecond\n");
        assert_eq!(lookup(), address);

        site.sh("shop", "floe rollback -yes -keep-secrets=false")
            .fails(0, &["app: the secret DB_PASSWORD returns to its value of release"]);
        wait_for("p1 upload\nfirst\nfirst\nsecond\nfirst\n");
        assert_eq!(site.sh("shop", "floe console shop-app -- cat /site/both").ok(), "app\n");
    });
}

#[test]
fn a_rollback_keeps_the_present_secrets() {
    world(|world| {
        let site = Site::start(world);
        let deploy = |version: u32, more: &str| {
            let keys = format!("environment: [V={version}, DB_PASSWORD, 'URL=db://a:${{DB_PASSWORD}}@db', {more}], secrets: [key]");
            site.write("shop", &format!("services: {{ web: {{ BASE, {keys} }} }}\nsecrets: {{ key: {{ file: ./key }} }}"));
            write_project(world, "shop", &[(".env", &format!("DB_PASSWORD=p{version}")), ("key", &format!("k{version}"))]);
            site.sh("shop", "floe deploy").ok();
        };
        deploy(1, "OLD_TOKEN=old");
        deploy(2, "NEW_TOKEN=new");
        let kept = site.sh("shop", "floe rollback -yes");
        assert_contains(&kept.stderr, &["OLD_TOKEN has no present value", "NEW_TOKEN is taken away"]);
        assert!(!kept.stderr.contains("returns to"), "{kept:#?}");
        kept.ok();
        let values = || site.exec("shop-web", "echo $V $DB_PASSWORD $URL $OLD_TOKEN $NEW_TOKEN $(cat /run/secrets/key)");
        assert_eq!(values(), "1 p2 db://a:p2@db old k2\n");
        site.agent.api().put("/v1/release/shop/rollback", &serde_json::json!({ "Number": 2 }));
        site.sh("shop", "floe releases status -monitor; floe rollback -yes -to 1 -keep-secrets").ok();
        assert_eq!(values(), "1 p2 db://a:p2@db old k2\n");
        site.sh("shop", "floe rollback -yes -to 1 -keep-secrets=false").fails(0, &["DB_PASSWORD returns", "URL returns", "key returns"]);
        assert_eq!(values(), "1 p1 db://a:p1@db old k1\n");

        write_project(world, "shop", &[("key", "")]);
        site.sh("shop", "floe deploy").fails(1, &["nothing was deployed", "web: the secret key had a value, and is now empty"]);
        write_project(world, "shop", &[("key", "k3")]);
        site.sh("shop", "DB_PASSWORD= floe deploy").fails(1, &["web: the secret DB_PASSWORD had a value, and is now empty"]);
        assert_eq!(values(), "1 p1 db://a:p1@db old k1\n");

        for secrets in ["", "secrets: [key]"] {
            write_project(world, "shop", &[("key", "")]);
            site.write("shop", &format!("services: {{ web: {{ BASE, {secrets} }} }}\nsecrets: {{ key: {{ file: ./key }} }}"));
            site.sh("shop", "floe deploy").ok();
        }
    });
}

#[test]
fn a_second_replica_leaves_the_first_running() {
    world(|world| {
        let site = Site::start(world);
        let deploy = |keys: &str| {
            site.write("shop", &format!("services: {{ web: {{ BASE, restart: always, expose: [80], {keys} }} }}"));
            site.sh("shop", "floe deploy").ok();
            site.live()
        };
        let (one, two) = (deploy("scale: 1"), deploy("scale: 2"));
        assert!(two.len() == 2 && two.contains(&one[0]), "{one:?} {two:?}");
        let single = deploy("scale: 1");
        assert_eq!(site.exec("shop-web", "busybox hostname"), "web\n");
        assert!(!deploy("scale: 2, hostname: other").contains(&single[0]));
    });
}

#[test]
fn a_stage_gets_its_own_secrets_by_every_route_and_shared_ones_are_named() {
    world(|world| {
        let site = Site::start(world);
        let keys = "env_file: [.env, mail.env], environment: ['URL=db://a:${DB_PASSWORD}@db', API_TOKEN], secrets: [key]";
        site.write("shop", &format!("services: {{ web: {{ BASE, {keys} }} }}\nsecrets: {{ key: {{ file: ./key }} }}"));
        let files = [
            (".env", "DB_PASSWORD=live\nPAY=live\nDERIVED=x-${DB_PASSWORD}"),
            (".env.qa", "DB_PASSWORD=test\nPAY=sandbox"),
            ("mail.env", "SMTP_PASSWORD=both"),
            ("key", "live-key"),
            ("key.qa", "test-key"),
        ];
        write_project(world, "shop", &files);
        site.sh("shop", "floe deploy -stage qa").fails(1, &["SMTP_PASSWORD", "set it in mail.env.qa"]);
        world.file("shop/mail.env.stages", "SMTP_PASSWORD=both");
        let output = site.sh("shop", "floe deploy -stage qa 2>&1").ok();
        assert_contains(&output, &["the same SMTP_PASSWORD as", "API_TOKEN is set neither"]);
        let values = site.exec("-stage qa shop-web", "echo $DB_PASSWORD $PAY $DERIVED $URL; cat /run/secrets/key");
        assert_eq!(values, "test sandbox x-test db://a:test@db\ntest-key");
        assert_contains(&site.sh("shop", "DB_PASSWORD=other floe deploy -dry-run -stage qa 2>&1").ok(), &["your environment overrides"]);

        let job = crate::job::service("api", "true").template(r#"{{ nomadVar "a@default" }}{{ secret "kv/live" }}"#, "local/a");
        world.file("shop/api.json", json!({ "Job": job.json() }).to_string());
        let output = site.sh("shop", "floe deploy -dry-run -stage qa api.json 2>&1").ok();
        assert_eq!(output.matches("is not the stage's own").count(), 2, "{output}");
    });
}

#[test]
fn a_first_deploy_starts_the_database_that_a_migration_awaits_by_itself() {
    world(|world| {
        let site = Site::start(world);
        let project = "services:
  db: { BASE, restart: always, command: ['echo up >/index.html; exec busybox httpd -f -p 8000 -h /'] }
  migrate: { BASE, command: ['for try in $$(busybox seq 40); do busybox wget -qO- http://db:8000/ && exit; sleep 1; done; false'] }
  app: { BASE, restart: always, depends_on: { migrate: { condition: service_completed_successfully } } }";
        site.write("shop", project);
        site.sh("shop", "floe deploy").ok();
        assert_eq!(site.live().len(), 2);
    });
}

#[test]
fn bad_input_is_named_before_anything_is_sent() {
    world(|world| {
        let site = Site::start(world);
        write_project(world, "p", &[("big/file", "")]);
        fs::File::create(world.dir().join("p/big/file")).unwrap().set_len(2 << 30).unwrap();
        for (keys, expected) in [
            ("BASE, command: $UNSET", "`UNSET` is not set"),
            ("BASE, volumes: [./app.yml:/app.yml]", "app.yml does not exist"),
            ("BASE, volumes: [/var/run/docker.sock:/s]", "no Docker daemon"),
            ("BASE, volumes: [./big:/big]", "more than 1 GiB"),
            ("BASE, volumes: [/srv/x:/x]", "services.floe.client.images.allowHostPaths = true; # a"),
            ("BASE, secrets: [outside]", "floe var set nomad/jobs/p-a/a outside=@FILE"),
            ("BASE, network_mode: 'container:vpn'", "a service of this project"),
            ("image: REGISTRY/missing", "/missing"),
        ] {
            site.write(
                "p",
                &format!("services: {{ a: {{ {keys}, environment: [TOKEN=x] }} }}\nsecrets: {{ outside: {{ external: true }} }}"),
            );
            site.sh("p", "PATH=; floe deploy").fails(1, &[expected]);
        }
        ["/v1/jobs", "/v1/vars", "/v1/uploads"].iter().for_each(|path| assert_eq!(site.agent.api().get(path), json!([])));
    });
}

mod slow {
    use super::*;

    #[test]
    fn replicas_and_a_finished_service_are_saved_restored_and_moved() {
        world(|world| {
            let site = Site::start(world);
            site.write(
                "p",
                r#"
x-floe: { backup: true }
services:
  seed: { BASE, command: ['echo row >> /d/rows'], volumes: ['d:/d'] }
  web: { BASE, volumes: ['d:/d', './up:/up'], depends_on: [seed] }
  worker: { image: REGISTRY/app, init: true, healthcheck: { disable: true }, deploy: { replicas: 2 } }
volumes: { d: }"#,
            );
            site.sh("p", "floe deploy; floe volume backup p_worker_kept.1").ok();
            assert_contains(&site.sh("p", "floe volume backup p_d").ok(), &["p_path.up"]);
            site.exec("p-web", "echo later >> /d/rows");
            site.sh("p", "floe volume restore -yes p_d p_path.up").ok();
            assert_eq!(site.exec("p-web", "cat /d/rows"), "row\n");
            // The restore's own outage stays listed for a few seconds.
            site.agent.api().wait("nothing is down", "/v1/problems", |problems| (!problems.to_string().contains("-down")).then_some(()));

            let _second = world.agent("n2").client_of(&site.agent).start();
            let command = "floe volume move p_d p_path.up p_worker_kept.0 p_worker_kept.1 n2";
            site.sh("p", "floe deploy -node n2").fails(1, &[command]);
            let advice = site.sh("p", "floe node drain -enable -detach n1 2>&1").ok();
            assert!(advice.contains("floe deploy -node NAME") && !advice.contains("volume"), "{advice}");
            site.sh("p", "floe job stop p-seed; floe job stop p-web; floe job stop -purge p-worker").ok();
            site.sh("p", command).ok();
            assert_contains(&site.sh("p", "floe deploy -dry-run").ok(), &["on node n2"]);
        });
    }

    #[test]
    fn failed_services_run_again_at_the_next_deploy() {
        world(|world| {
            let site = Site::start(world);
            site.write(
                "p",
                r#"
services:
  migrate: { BASE, command: ['test -e /d/tried || { touch /d/tried; echo no table; exit 1; }'], volumes: ['d:/d'] }
  app: { BASE, volumes: ['d:/d'], depends_on: { migrate: { condition: service_completed_successfully } } }
volumes: { d: }"#,
            );
            assert_contains(&site.sh("p", "floe deploy 2>&1 || echo exit $?").ok(), &["no table", "exit 2"]);
            site.sh("p", "floe deploy").ok();
            let crashed = site.live().remove(0);
            site.sh("p", &format!("floe alloc signal -s KILL {crashed}")).ok();
            site.agent.api().wait_status(&crashed, "failed");
            site.sh("p", "floe deploy").ok();

            let app = site.live().remove(0);
            crate::storage::power_off(&site.agent, &[(&app, "app")]);
            site.agent.start();
            site.agent.api().wait_output(&app, "app", "hello from app\nhello from app\n");

            site.write("p", "services: { renamed: { BASE, volumes: ['d:/d'] } }\nvolumes: { d: }");
            site.sh("p", "floe deploy").fails(1, &["has none of these services"]);
            site.sh("p", "floe deploy -prune").ok();
            assert_eq!((site.exec("p-renamed", "echo /d/*").as_str(), site.live().len()), ("/d/tried\n", 1));
        });
    }

    #[test]
    fn projects_share_an_external_network_and_services_a_namespace() {
        world(|world| {
            let site = Site::start(world);
            site.write(
                "one",
                r#"
services:
  vpn: { BASE, container_name: gate, networks: [shared], ports: ['127.0.0.1:18080:8000'] }
  web: { BASE, network_mode: 'service:vpn', command: ['exec busybox httpd -f -p 8000 -h /etc'] }
  private: { BASE }
networks: { shared: { external: true } }"#,
            );
            site.write("two", "services: { app: { BASE } }\nnetworks: { default: { name: shared, external: true } }");
            site.sh("", "floe deploy one; floe deploy two/compose.yaml").ok();
            assert_eq!(site.exec("two-app", "busybox wget -qO- http://gate:8000/hello"), "hello from app\n");
            assert!(!site.exec("two-app", "busybox timeout 3 busybox nslookup -type=a private. || :").contains("Name:"));
            assert_eq!(
                site.sh("", "curl -s 127.0.0.1:18080/hello; curl -s 127.0.0.2:18080 || echo refused").ok(),
                "hello from app\nrefused\n"
            );
        });
    }

    #[test]
    fn the_steps_of_a_conversion_apply_a_changed_secret() {
        world(|world| {
            let site = Site::start(world);
            site.write("p", "services: { a: { BASE, environment: [TOKEN] } }");
            for value in ["old", "new"] {
                let printed = site.sh("p", &format!("export TOKEN={value}; floe job convert -force")).ok();
                site.sh("p", printed.split_once("Next steps\n").unwrap().1).ok();
                assert_eq!(site.exec("p", "echo $TOKEN").trim(), value);
            }
        });
    }
}

#[test]
fn a_private_key_keeps_its_mode_in_a_new_job() {
    world(|world| {
        let site = Site::start(world);
        site.write("shop", "services: { web: { BASE, user: web, stop_grace_period: 10m, volumes: ['./host_key:/key:ro'] } }");
        let output = site.sh("shop", "echo private >host_key; chmod 644 host_key; floe deploy; chmod 600 host_key; floe deploy 2>&1").ok();
        assert_contains(&output, &["stop the job shop-web", "cuts its stop_grace_period to 30s", "floe deploy -pull"]);
        let seen = || site.exec("shop-web", "busybox stat -c %a:%u /key; cat /key >/dev/stdout");
        assert_eq!(seen(), "644:0\nprivate\n");
        site.sh("shop", "floe job stop shop-web; floe deploy; floe deploy").ok();
        assert_eq!(seen(), "600:101\nprivate\n");
    });
}

#[test]
fn a_stage_is_removed_with_the_files_that_it_only_read() {
    world(|world| {
        let site = Site::start(world);
        site.write("shop", "services: { web: { BASE, volumes: ['./init:/init:ro'] } }");
        site.sh("shop", "mkdir init; touch init/file; floe deploy -stage qa").ok();
        let copy = site.agent.data().join("named_volumes/qa/shop_path.init");
        assert!(copy.exists());
        site.sh("shop", "floe stage remove -yes qa").ok();
        assert!(!copy.exists());
    });
}
