//! The pages with which ingress responds in place of an instance.

use super::{request_log::Logging, route::escape_braces};
use floe_model::service::routes::Ingress;
use serde_json::{Value, json};

fn plain(title: &str) -> String {
    format!(
        "<!doctype html><html lang=en><meta name=viewport content='width=device-width'><meta name=color-scheme content='light dark'>\
         <title>{title}</title><body style='font-family:system-ui,sans-serif;max-width:32em;margin:20vh auto;padding:1em'>\
         <h1>{title}</h1><p>Please try again in a few minutes.\n"
    )
}

fn respond(status: &str, html: &str) -> Value {
    let headers = json!({ "Content-Type": ["text/html; charset=utf-8"], "Cache-Control": ["no-store"] });
    json!({ "handler": "static_response", "status_code": status, "headers": headers, "body": escape_braces(html) })
}

pub(super) fn maintenance(settings: &Ingress, logging: Logging) -> Vec<Value> {
    let html = if settings.maintenance_page.is_empty() { &plain("This site is down for maintenance") } else { &settings.maintenance_page };
    logging.field("maintenance", "yes").into_iter().chain([respond("503", html)]).collect()
}

/// The server's error routes. An instance's own error responses do not pass through them.
pub(super) fn errors(logging: Logging) -> Value {
    const STATUS: &str = "{http.error.status_code}";
    let page = respond(STATUS, &plain("This site is not available right now"));
    let handlers: Vec<_> = logging.field("error", "{http.error.message}").into_iter().chain([page]).collect();
    json!({ "routes": [{ "match": [{ "vars": { STATUS: ["502", "503", "504"] } }], "handle": handlers }] })
}
