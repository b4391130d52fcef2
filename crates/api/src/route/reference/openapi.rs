//! Assembles the OpenAPI 3.1 document.

use super::schema::Schemas;
use crate::route::{Permission, RouteSpec, endpoint::BODIES};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn parameters(spec: &RouteSpec) -> Vec<Value> {
    let options = spec.options;
    let groups = [
        (matches!(spec.permission, Permission::Namespace(_) | Permission::Variable(_) | Permission::Handler), "namespace"),
        (options.blocking, "index:int wait stale:bool"),
        (options.list, "prefix filter per_page:int next_token reverse:bool"),
        (options.idempotent, "idempotency_token"),
        (true, options.query),
    ];
    let declared = groups.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, names)| names.split_whitespace());
    let kinds: BTreeMap<_, _> = declared.map(|name| name.split_once(':').unwrap_or((name, ""))).collect();
    let query = kinds.into_iter().map(|(name, kind)| {
        let schema = match kind {
            "" => json!({"type": "string"}),
            "bool" => json!({"type": "boolean"}),
            "int" => json!({"type": "integer"}),
            "list" => json!({"type": "array", "items": {"type": "string"}}),
            _ => panic!("{}: parameter {name} has the unknown type {kind}", spec.name),
        };
        json!({"name": name, "in": "query", "schema": schema})
    });
    let path = spec.path.split('/').filter_map(|segment| segment.strip_prefix('{')).map(|name| name.trim_end_matches(['*', '}']));
    path.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}})).chain(query).collect()
}

fn operation(spec: &RouteSpec, request: Value, response: Value) -> Value {
    let is_empty = |content: &Value| content["application/json"]["schema"]["type"] == "null";
    let mut operation = json!({
        "operationId": spec.name,
        "tags": [spec.section],
        "description": spec.summary,
        "x-permission": spec.permission.to_string().replace('`', ""),
        "parameters": parameters(spec),
        "responses": {"default": {"$ref": "#/components/responses/Error"}},
    });
    if spec.permission == Permission::Public {
        operation["security"] = json!([]);
    }
    if spec.options.websocket {
        operation["responses"]["101"] = json!({"description": "WebSocket", "x-client-frames": request, "x-server-frames": response});
        return operation;
    }
    if !is_empty(&request) {
        operation["requestBody"] = json!({"content": request, "x-max-bytes": spec.options.max_body});
    }
    if is_empty(&response) {
        operation["responses"]["2XX"] = json!({"description": "Success"});
        return operation;
    }
    let success = &mut operation["responses"]["200"];
    *success = json!({"description": "Success", "content": response});
    for (applies, name, kind) in [(spec.options.blocking, "X-Nomad-Index", "integer"), (spec.options.list, "X-Nomad-NextToken", "string")] {
        if applies {
            success["headers"][name] = json!({"schema": {"type": kind}});
        }
    }
    operation
}

/// Compact JSON with a line per path and per schema, so that diffs stay readable.
fn render(value: &Value, depth: usize) -> String {
    let Some(members) = value.as_object().filter(|_| depth > 0) else { return value.to_string() };
    let member = |(key, value): (&String, &Value)| format!("{}:{}", json!(key), render(value, depth - usize::from(key != "components")));
    format!("{{\n{}\n}}", members.iter().map(member).collect::<Vec<_>>().join(",\n"))
}

pub(super) fn document() -> String {
    let (mut schemas, mut paths) = (Schemas::default(), json!({}));
    for (spec, request, response) in BODIES {
        paths[spec.path.replace('*', "")][spec.method.as_str().to_lowercase()] =
            operation(spec, request(&mut schemas), response(&mut schemas));
    }
    schemas.add_node_details();
    schemas.add_notification_test_details();
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": "floe", "version": "1", "description": "POST works wherever PUT does."},
        "security": [{"token": []}, {"bearer": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas.by_name,
            "responses": {"Error": {"description": "Failure", "content": {"text/plain": {"schema": {"type": "string"}}}}},
            "securitySchemes": {
                "token": {"type": "apiKey", "in": "header", "name": "X-Nomad-Token"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
        },
    });
    document.sort_all_objects();
    render(&document, 2) + "\n"
}
