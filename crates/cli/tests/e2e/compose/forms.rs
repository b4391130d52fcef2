//! Traefik's labels, `include` and `extends`, as `job convert -full` writes them.

use super::*;

/// What the command prints, and the job's groups.
fn convert(world: &World, files: &[(&str, &str)]) -> (String, Value) {
    let dir = write_project(world, "p", files);
    let floe = |line: &str| shell(world, &dir, "http://127.0.0.1:1", line);
    (
        floe("floe job convert -full -force -node n1; floe job validate p.nomad.hcl").ok(),
        floe("floe job run -output p.nomad.hcl").json()["Job"]["TaskGroups"].take(),
    )
}

const HASH: &str = "$2a$04$W43a255nbieiLCPW6xAAUOuH7KV4SwZ9/JY8KJkUlHy3Mv.9zhHsq";
const ROUTES: &str = r#"
x-floe: { middlewares: { office@file: { allow: [192.0.2.0/24] } } }
services:
  proxy:
    image: traefik:v3
    command: --providers.docker
    ports: ["443:443"]
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
    labels: ["traefik.http.middlewares.auth.basicAuth.users=ops:HASH", "traefik.http.middlewares.both.chain.middlewares=auth@docker,office@file"]
  web:
    image: a
    expose: [9000, 8000]
    depends_on: [proxy]
    labels:
      traefik.http.routers.site.rule: Host(`a.example.com`) || Host(`b.example.com`)
      traefik.http.routers.admin.rule: (Host(`a.example.com`, `b.example.com`)) && PathPrefix(`/admin/`)
      traefik.http.routers.admin.middlewares: both
      traefik.http.routers.admin.entrypoints: websecure
"#;

#[test]
fn routes_are_published_with_their_protection_or_not_at_all() {
    world(|world| {
        let convert =
            |from: &str, to: &str| convert(world, &[("compose.yaml", &ROUTES.replace(from, to).replace("HASH", &HASH.replace('$', "$$")))]);
        let (_, groups) = convert("", "");
        let (admin, site) = (&groups[0]["Services"][1], &groups[0]["Services"][2]);
        assert_eq!(groups.as_array().unwrap().len(), 1);
        assert_eq!((&site["Hostnames"], &site["PortLabel"]), (&json!(["a.example.com", "b.example.com"]), &json!("ingress_8000")));
        assert_eq!(
            json!(["Paths", "Allow", "BasicAuth"].map(|key| &admin["Ingress"][key])),
            json!([["/admin"], ["192.0.2.0/24"], { "ops": HASH }])
        );
        assert!(!convert("providers.docker", "providers.docker.exposedByDefault=false").1.to_string().contains("example.com"));
        for (from, to, reason) in [
            ("middlewares: both", "middlewares: sso@file", "defined outside the project"),
            ("basicAuth.users", "forwardauth.address", "a setting that ingress lacks"),
            ("basicAuth.users", "basicauth.usersfile", "lists no users"),
            ("ops:HASH", "ops:{SHA}x", "not bcrypt"),
            ("`/admin/`", "`/admin`", "but not /admin.php"),
            ("PathPrefix(`/admin/`)", "ClientIP(`10.0.0.0/8`)", "its rule must"),
            ("websecure", "vpn", "may be private"),
            ("admin.entrypoints", "admin.tls.options", "tls.options"),
            ("--providers.docker", "--entrypoints.websecure.http.middlewares=auth", "may restrict access"),
            ("443:443", "10.0.0.1:443:443", "may restrict access"),
            ("--providers.docker", "--entrypoints.websecure.address=10.0.0.1:443", "may restrict access"),
            ("depends_on: [proxy]", "x-floe: { hostnames: [c.example.com] }", "would bypass"),
        ] {
            let (printed, groups) = convert(from, to);
            assert_contains(&printed, &["no route is published", reason]);
            assert!(!groups.to_string().contains("example.com"), "{to}");
        }
    });
}

#[test]
fn included_and_extended_files_keep_their_paths_and_variables() {
    world(|world| {
        let (printed, groups) = convert(
            world,
            &[
                (
                    "compose.yaml",
                    "include: [db/compose.yaml]\nservices: { web: { extends: { file: lib/base.yaml, service: b }, environment: [B=own, 'TAG=${TAG:-none}'] } }",
                ),
                ("compose.override.yaml", "services: { db: { environment: { MORE: yes } } }"),
                (".env", "OUTER=outer"),
                (
                    "lib/base.yaml",
                    "services: { a: { image: a, env_file: a.env, volumes: [./data:/data] }, b: { extends: a, env_file: ../.env, environment: { B: base } } }",
                ),
                ("lib/a.env", "A=file"),
                ("lib/data/x", ""),
                (
                    "db/compose.yaml",
                    "name: other\nservices: { db: { image: 'db:$TAG', env_file: e, environment: [TAG, OUTER, 'TEXT=$$TAG'], volumes: [./data:/data] } }",
                ),
                ("db/e", "E=$TAG"),
                ("db/.env", "TAG=15\nOUTER=inner"),
            ],
        );
        let (db, web) = (&groups[0]["Tasks"][0], &groups[1]["Tasks"][0]);
        assert_eq!((&db["Config"]["image"], &db["Config"]["mount"][0]["source"]), (&json!("db:15"), &json!("p_dir.db.data")));
        assert_eq!(db["Env"], json!({ "TAG": "15", "OUTER": "outer", "TEXT": "$TAG", "MORE": "yes", "E": "15" }));
        assert_eq!(web["Env"], json!({ "A": "file", "B": "own", "OUTER": "outer", "TAG": "none" }));
        assert_contains(&printed, &["the volume p_dir.lib.data "]);
    });
}
