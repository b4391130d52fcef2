//! The `notifications` block. Secret files are not read here.

use super::check;
use anyhow::{Context, anyhow, bail, ensure};
use floe_model::{Nanos, wire};
use floe_notify::{Email, Encryption, Endpoint, Format, Login, Transport, Url};
use floe_problems::Route;
use floe_server::{HEARTBEAT_RECEIVER, NotificationConfig, Receiver};
use std::{collections::BTreeMap, ops::RangeInclusive};

const MAX_RECEIVERS: usize = 32;
const MAX_NAME_BYTES: usize = 64;
/// The allowed range of `delay` and `heartbeat.interval`.
const DURATIONS: RangeInclusive<Nanos> = Nanos::from_secs(1)..=Nanos::from_hours(24);
const DEFAULT_HEARTBEAT_INTERVAL: Nanos = Nanos::from_mins(1);

wire! {
    /// Where the leader reports problems.
    pub(crate) struct NotificationsBlock {
        "delay" delay: Option<Nanos>,
        "ui_url" ui_url: String,
        "webhook" webhook: BTreeMap<String, WebhookBlock>,
        "email" email: BTreeMap<String, EmailBlock>,
        "heartbeat" heartbeat: Option<HeartbeatBlock>,
    }

    /// A receiver that gets HTTP requests.
    pub(crate) struct WebhookBlock {
        "url" url: String,
        "url_file" url_file: String,
        "format" format: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "min_severity" min_severity: String,
        "namespaces" namespaces: Vec<String>,
        "include_output" include_output: bool,
    }

    /// A receiver that gets e-mail.
    pub(crate) struct EmailBlock {
        "host" host: String,
        "port" port: Option<u16>,
        "tls" tls: String,
        "ca_file" ca_file: String,
        "username" username: String,
        "password_file" password_file: String,
        "from" from: String,
        "to" to: Vec<String>,
        "min_severity" min_severity: String,
        "namespaces" namespaces: Vec<String>,
        "include_output" include_output: bool,
    }

    /// An outside monitor that expects regular requests.
    pub(crate) struct HeartbeatBlock {
        "url" url: String,
        "url_file" url_file: String,
        "token_file" token_file: String,
        "ca_file" ca_file: String,
        "interval" interval: Option<Nanos>,
    }
}

pub(super) fn configured(block: &NotificationsBlock, cluster_name: &str, is_server: bool) -> anyhow::Result<NotificationConfig> {
    ensure!(
        is_server || *block == NotificationsBlock::default(),
        "notifications is for servers: enable the server (server {{ enabled = true }}), or remove it"
    );
    ensure!(
        cluster_name.len() <= MAX_NAME_BYTES && !cluster_name.contains(char::is_control),
        "server.cluster_name must have at most {MAX_NAME_BYTES} bytes, without control characters"
    );
    let count = block.webhook.len() + block.email.len();
    ensure!(count <= MAX_RECEIVERS, "notifications: there are {count} receivers, and at most {MAX_RECEIVERS} are allowed");
    if let Some(name) = block.webhook.keys().find(|name| block.email.contains_key(*name)) {
        bail!("notifications: a webhook and an email receiver are both named {name:?}; rename one");
    }
    let webhooks =
        block.webhook.iter().map(|(name, block)| webhook(name, block).with_context(|| format!("notifications.webhook {name:?}")));
    let emails = block.email.iter().map(|(name, block)| email(name, block).with_context(|| format!("notifications.email {name:?}")));
    Ok(NotificationConfig {
        cluster_name: cluster_name.to_owned(),
        ui_url: ui_origin(&block.ui_url)?,
        delay: duration("notifications.delay", block.delay, NotificationConfig::default().delay)?,
        receivers: webhooks.chain(emails).collect::<anyhow::Result<_>>()?,
        heartbeat: block.heartbeat.as_ref().map(heartbeat).transpose().context("notifications.heartbeat")?,
    })
}

fn ui_origin(url: &str) -> anyhow::Result<String> {
    let trimmed = url.trim_end_matches('/');
    let origin = trimmed.strip_suffix("/ui").filter(|origin| !origin.ends_with('/')).unwrap_or(trimmed);
    let host = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://")).unwrap_or_default();
    let is_host = !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-:[]".contains(&b));
    ensure!(
        url.is_empty() || is_host,
        "notifications.ui_url must be a URL without a login or a path, such as https://floe.example.com:4646"
    );
    Ok(origin.to_owned())
}

fn duration(key: &str, value: Option<Nanos>, default: Nanos) -> anyhow::Result<Nanos> {
    let value = value.unwrap_or(default);
    ensure!(DURATIONS.contains(&value), "{key} {value} must be between {} and {}", DURATIONS.start(), DURATIONS.end());
    Ok(value)
}

fn route(name: &str, min_severity: &str, namespaces: &[String]) -> anyhow::Result<Route> {
    let is_plain = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    ensure!(is_plain(name) && name.len() <= MAX_NAME_BYTES, "use a name of 1 to {MAX_NAME_BYTES} letters, digits, - and _");
    ensure!(name != HEARTBEAT_RECEIVER, "this name is reserved for the heartbeat block");
    if let Some(invalid) = namespaces.iter().find(|namespace| !is_plain(namespace)) {
        bail!("namespaces: {invalid:?} is not a namespace name; leave the list out to get all problems");
    }
    Ok(Route {
        receiver: name.to_owned(),
        min_severity: min_severity.parse().map_err(|error| anyhow!("min_severity: {error}"))?,
        namespaces: namespaces.iter().map(|namespace| namespace.as_str().into()).collect(),
    })
}

fn endpoint([url, url_file, token_file, ca_file]: [&String; 4]) -> anyhow::Result<Endpoint> {
    let url = match (url.is_empty(), check::path("url_file", url_file)?) {
        (false, None) => Url::Inline(url.clone()),
        (true, Some(path)) => Url::File(path),
        _ => bail!("set either url or url_file"),
    };
    let endpoint = Endpoint { url, token_file: check::path("token_file", token_file)?, ca_file: check::path("ca_file", ca_file)? };
    endpoint.check().map_err(anyhow::Error::msg)?;
    Ok(endpoint)
}

fn webhook(name: &str, block: &WebhookBlock) -> anyhow::Result<Receiver> {
    let format = match block.format.as_str() {
        "" | "json" => Format::Json,
        "slack" => Format::Slack,
        "ntfy" => Format::Ntfy,
        other => bail!("format {other:?} is not json, slack or ntfy"),
    };
    let transport = Transport::Webhook(endpoint([&block.url, &block.url_file, &block.token_file, &block.ca_file])?, format);
    Ok(Receiver { route: route(name, &block.min_severity, &block.namespaces)?, transport, includes_output: block.include_output })
}

fn email(name: &str, block: &EmailBlock) -> anyhow::Result<Receiver> {
    let is_address = block.host.parse::<std::net::IpAddr>().is_ok();
    let is_name = !block.host.is_empty() && block.host.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
    ensure!(is_address || is_name, "host must be the SMTP server's name or address; its port goes into port");
    let (encryption, default_port) = match (block.tls.as_str(), block.port) {
        ("implicit", _) | ("", Some(465)) => (Encryption::Implicit, 465),
        ("" | "starttls", _) => (Encryption::StartTls, 587),
        ("none", _) => (Encryption::None, 25),
        (other, _) => bail!("tls {other:?} is not starttls, implicit or none"),
    };
    ensure!(encryption != Encryption::None || block.ca_file.is_empty(), "ca_file does not apply to tls = \"none\"");
    let login = match (block.username.is_empty(), check::path("password_file", &block.password_file)?) {
        (true, None) => None,
        (false, Some(password_file)) => Some(Login { username: block.username.clone(), password_file }),
        _ => bail!("set both username and password_file, or neither"),
    };
    let (host, port, ca_file) = (block.host.clone(), block.port.unwrap_or(default_port), check::path("ca_file", &block.ca_file)?);
    let email = Email { host, port, encryption, ca_file, login, from: block.from.clone(), to: block.to.clone() };
    email.check().map_err(anyhow::Error::msg)?;
    let transport = Transport::Email(Box::new(email));
    Ok(Receiver { route: route(name, &block.min_severity, &block.namespaces)?, transport, includes_output: block.include_output })
}

fn heartbeat(block: &HeartbeatBlock) -> anyhow::Result<(Endpoint, Nanos)> {
    let interval = duration("interval", block.interval, DEFAULT_HEARTBEAT_INTERVAL)?;
    Ok((endpoint([&block.url, &block.url_file, &block.token_file, &block.ca_file])?, interval))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::tests::load, *};

    const GUIDE: &str = include_str!("../../../../docs/guide/monitoring.md");

    /// Loads the guide's example with `from` replaced by `to`. Loading sends nothing.
    fn load_example(from: &str, to: &str) -> Result<NotificationConfig, String> {
        let block = &GUIDE[GUIDE.find("    notifications {").unwrap()..];
        let block = &block[..block.find("\n    }\n").unwrap() + 7];
        assert!(block.contains(from), "{from}");
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\n{}", block.replacen(from, to, 1));
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.notifications).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn guide_example_loads_and_errors_name_the_key() {
        let config = load_example("", "").unwrap();
        let names: Vec<_> = config.receivers.iter().map(|receiver| receiver.route.receiver.as_str()).collect();
        assert_eq!(
            (names, config.delay, config.heartbeat.unwrap().1),
            (vec!["chat", "phone", "ops"], Nanos::from_secs(30), Nanos::from_mins(1))
        );
        let many = |count: usize| {
            (0..count).map(|n| format!("webhook \"w{n}\" {{\n url = \"http://a\"\n}}\n")).collect::<String>() + "heartbeat {"
        };
        assert_eq!(load_example("heartbeat {", &many(MAX_RECEIVERS - 3)).unwrap().receivers.len(), MAX_RECEIVERS);
        for (from, to, expected) in [
            ("heartbeat {", many(MAX_RECEIVERS - 2).as_str(), "at most 32"),
            ("heartbeat {", "delay = \"0s\"\nheartbeat {", "notifications.delay 0s must be between"),
            ("\"slack\"", "\"teams\"", "webhook \"chat\": format \"teams\""),
            ("\"critical\"", "\"page\"", "min_severity: unknown value"),
            ("https://ntfy", "http://ntfy", "plaintext"),
            ("\"ops\"", "\"chat\"", "both named"),
            ("\"phone\"", "\"chat\"", "two webhook receivers"),
            ("smtp.example.com", "smtp.example.com:587", "its port goes into port"),
            ("ops@example.com", "ops", "to \"ops\" is not an e-mail address"),
            ("username", "tls = \"none\"\nusername", "plaintext"),
            ("password_file", "password", "unknown key"),
        ] {
            let error = load_example(from, to).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
