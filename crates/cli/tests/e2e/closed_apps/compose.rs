//! The networks of a Compose project, and the secrets of its stages.

use super::{Site, probes, reads_images};
use crate::{
    command::Running,
    images::{image, registry::Registry},
    workload_identity::signing_agent,
    world::{World, eventually, world},
};
use serde_json::json;

const SERVER: &str = "image: 'IMAGE', init: true, restart: always, expose: [80], command: [busybox, httpd, -f, -h, /etc]";

fn site<'w>(world: &'w World, registry: &Registry) -> Site<'w> {
    let mut busybox = image(world, "compose");
    busybox.run["Entrypoint"] = json!([]);
    registry.push("app", "v1", &busybox);
    Site { image: registry.name("app:v1"), ..Site::new(world, signing_agent(world, "n1").set(reads_images(world)).start(), None) }
}

#[test]
fn networks_separate_traffic_and_an_internal_one_has_no_way_out() {
    world(|world| {
        let registry = Registry::start();
        let site = site(world, &registry);
        let services = format!(
            "services:\n  front: {{ {SERVER}, networks: [front] }}\n  both: {{ {SERVER}, networks: [front, back] }}\n  \
             back: {{ {SERVER}, networks: [back] }}\n  api: {{ {SERVER}, x-floe: {{ allow_from: [blog] }} }}\nnetworks: {{ front: , back: {{ internal: true }} }}"
        );
        site.write("plain/compose.yaml", &services);
        site.write("shop/compose.yaml", &format!("x-floe: {{ app: shop }}\n{services}"));
        site.write("blog/compose.yaml", &format!("x-floe: {{ app: blog }}\nservices: {{ web: {{ {SERVER} }} }}"));
        site.sh("floe deploy plain; floe deploy shop; floe deploy blog").ok();
        let _on_host = Running::start(world.program("busybox", &["httpd", "-f", "-p", "9001", "-h", "/etc"]));
        for (namespace, project) in [("default", "plain"), ("shop", "shop")] {
            let exec = |service: &str, script: &str| {
                site.sh(&format!("floe exec -namespace {namespace} -job {project}-{service} sh -c '{script}'")).ok()
            };
            let url = |service: &str| {
                format!(
                    "http://{}:80/hello",
                    exec(service, "busybox ip -4 -o addr show eth0").split([' ', '/']).find(|word| word.starts_with("172.")).unwrap()
                )
            };
            let mut urls = Vec::from(["front", "both", "back"].map(|service| (service.to_owned(), url(service))));
            urls.push(("host".to_owned(), "http://172.26.64.1:9001/passwd".to_owned()));
            let script = probes(urls.iter().map(|(label, url)| (label.clone(), url.as_str())));
            for (caller, expected) in [("front", "both front host"), ("both", "back both front host"), ("back", "back both")] {
                eventually(&format!("{project}-{caller} reaches {expected}"), || {
                    let mut reached: Vec<_> = exec(caller, &script).split_whitespace().map(str::to_owned).collect();
                    reached.sort();
                    (reached.join(" ") == expected).then_some(())
                });
            }
        }
        let names = ["api", "both"].map(|name| (name.to_owned(), format!("http://shop-{name}.shop.service.floe/hello")));
        let script = probes(names.iter().map(|(label, url)| (label.clone(), url.as_str())));
        assert_eq!(site.sh(&format!("floe exec -namespace blog -job blog-web sh -c '{script}'")).ok().trim(), "api");
    });
}

#[test]
fn a_stage_gets_no_secret_from_productions_files() {
    world(|world| {
        let registry = Registry::start();
        let site = site(world, &registry);
        let keys = "env_file: web.env, environment: ['URL=redis://:${PASSWORD}@cache'], secrets: [key], volumes: ['./db.key:/db.key:ro']";
        site.write(
            "compose.yaml",
            &format!("x-floe: {{ app: shop }}\nservices: {{ web: {{ {SERVER}, {keys} }} }}\nsecrets: {{ key: {{ file: key.txt }} }}"),
        );
        site.sh("echo PASSWORD=marked-1 >.env; echo API_TOKEN=marked-2 >web.env; echo marked-3 >key.txt; echo marked-4 >db.key").ok();
        let named = ["PASSWORD", ".env.stages", "API_TOKEN", "web.env.pr-1", "key.txt.stages", "db.key.stages"];
        site.sh("floe deploy -stage pr-1").fails(1, &named);
        site.sh("echo PASSWORD=harmless >.env.stages; echo API_TOKEN=test >web.env.stages; echo k | tee key.txt.stages db.key.stages").ok();
        let seen = |stage: &str| {
            site.sh(&format!("floe deploy -stage {stage}")).ok();
            site.sh(&format!(
                "floe exec -stage {stage} -job shop-web sh -c 'echo $URL $API_TOKEN $(cat /run/secrets/key /db.key) $FLOE_STAGE'"
            ))
            .ok()
        };
        assert_eq!(seen("pr-1").trim(), "redis://:harmless@cache test k k pr-1");
        // A stage's own file may repeat production's value.
        site.sh("cp .env .env.qa").ok();
        assert_eq!(seen("qa").trim(), "redis://:marked-1@cache test k k qa");
    });
}
