//! Checks every entry of the route table against the server: its permission, and its response type.

use crate::{access::OPERATOR, world::World};
use floe_api::{
    Method,
    route::{Permission, specs},
};
use serde_json::Value;

/// The smallest policy that grants a permission, with namespaced ones in `namespace`.
fn policy(permission: Permission, namespace: &str) -> Option<String> {
    let body = match permission {
        Permission::Namespace(c) | Permission::Alloc(c) | Permission::Eval(c) | Permission::Deployment(c) => {
            format!("capabilities = [\"{c}\"]")
        }
        Permission::Variable(c) => format!("variables {{\n path \"*\" {{ capabilities = [\"{c}\"] }}\n }}"),
        Permission::Area(area, level) if namespace == "default" => {
            return Some(format!("{area:?} {{ policy = \"{level}\" }}").to_lowercase());
        }
        _ => return None,
    };
    Some(format!("namespace \"{namespace}\" {{\n{body}\n}}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_requires_exactly_its_declared_permission() {
    let (world, mut mismatches) = (World::with_acl(OPERATOR).await, Vec::new());
    for spec in specs().filter(|spec| spec.permission != Permission::Public) {
        let mut callers = vec![("unknown", "no-such-token".to_owned(), false)];
        if spec.permission != Permission::Handler || spec.name == "BootstrapAcl" {
            callers.push(("anonymous", String::new(), false));
        }
        for namespace in ["default", "other"] {
            if let Some(rules) = policy(spec.permission, namespace) {
                // CSI snapshots belong to a plugin, so their routes also require plugin read access, as documented.
                let needs_plugin = matches!(spec.name, "CsiSnapshots" | "DeleteCsiSnapshot");
                let rules = if needs_plugin { rules + "\nplugin { policy = \"read\" }" } else { rules };
                // An app is deleted together with its jobs.
                let rules = if spec.name.starts_with("DeleteApp") { rules.replace('[', "[\"purge-job\", ") } else { rules };
                // A dump is for those who could restore it and read it with a job.
                let rules = if spec.name == "VolumeDump" { rules.replace('[', "[\"submit-job\", ") } else { rules };
                callers.push((namespace, world.token_with(namespace, &rules).await, namespace == "default"));
            }
        }
        let path = spec.path_with(&["none"; 4]) + "?namespace=default&command=%5B%22ls%22%5D";
        for (caller, token, is_allowed) in callers {
            // Only the status is read, because some responses never end.
            let status = world.send_streaming(spec.method.as_str(), &path, &token).await.status();
            if (status != 403) != is_allowed {
                mismatches.push(format!("{} as {caller}: {status}", spec.name));
            }
        }
    }
    assert_eq!(mismatches, [""; 0]);
    world.stop().await;
}

/// Whether a value has the schema's type, and no field that the schema lacks.
fn conforms(value: &Value, schema: &Value, document: &Value) -> bool {
    if let Some(reference) = schema["$ref"].as_str() {
        return conforms(value, document.pointer(&reference[1..]).unwrap(), document);
    }
    let Some(kind) = schema["type"].as_str() else {
        return schema["anyOf"].as_array().is_none_or(|options| options.iter().any(|option| conforms(value, option, document)));
    };
    let field = |name: &str| schema["properties"].get(name).or(schema.get("additionalProperties"));
    match value {
        Value::Null => kind == "null",
        Value::Bool(_) => kind == "boolean",
        Value::Number(number) => kind == "number" || kind == "integer" && !number.is_f64(),
        Value::String(_) => kind == "string" && schema["enum"].as_array().is_none_or(|values| values.contains(value)),
        Value::Array(items) => kind == "array" && items.iter().all(|item| conforms(item, &schema["items"], document)),
        Value::Object(map) => kind == "object" && map.iter().all(|(name, value)| field(name).is_some_and(|s| conforms(value, s, document))),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_the_openapi_document() {
    let world = World::populated().await;
    let (document, mut checked) = (world.get("/v1/openapi.json").await.ok(), 0);
    let alloc = world.server.view().allocs().find(|a| a.node_id == "n1" && a.job_id == "web").unwrap().clone();
    for spec in specs().filter(|spec| spec.method == Method::Get) {
        let content = &document["paths"][spec.path.replace('*', "")]["get"]["responses"]["200"]["content"]["application/json"];
        if content.is_null() || content.get("x-stream").is_some() {
            continue;
        }
        for id in ["web", "www", "n1", "default", alloc.id.as_str(), alloc.eval_id.as_str(), alloc.deployment_id.as_str()] {
            let response = world.get(&spec.path_with(&[id])).await;
            if response.status == 200 {
                assert!(conforms(&response.json(), &content["schema"], &document), "{}: {}", response.request_line, response.text());
                checked += 1;
            }
        }
    }
    assert!(checked > 100, "{checked}");
    world.stop().await;
}
