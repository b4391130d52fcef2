//! `floe logs -requests`.

use super::resolve;
use crate::{
    args::AllocLogsArgs,
    output::{self, or_dash},
};
use floe_api::{ApiClient, ApiError, history::MAX_LOGGED_REQUESTS, route::endpoint::IngressRequests};
use floe_model::traffic::LoggedRequest;
use std::{process::ExitCode, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Percent-encodes what could end the word or act on a terminal.
fn word(text: &str) -> String {
    let encode =
        |byte: u8| if byte.is_ascii_graphic() && !b"%\"?".contains(&byte) { char::from(byte).into() } else { format!("%{byte:02X}") };
    or_dash(&text.bytes().map(encode).collect::<String>())
}

fn line(request: &LoggedRequest) -> String {
    let LoggedRequest { time, node_name, hostname, method, path, status, latency, bytes, client, user_agent, upstream, error, .. } =
        request;
    let [node, client, method, url, upstream] = [node_name, client, method, &format!("{hostname}{path}"), upstream].map(|text| word(text));
    let remark = match status {
        _ if request.is_maintenance => " maintenance".to_owned(),
        0 => " the client left".to_owned(),
        _ if error.is_empty() => String::new(),
        _ => format!(" {}", error.escape_debug()),
    };
    let (time, latency) = (output::timestamp(time.0), latency.as_millis());
    format!("{time} {node} {client} {status:03} {method} {url} {latency}ms {bytes}B {upstream} {user_agent:?}{remark}")
}

pub(super) async fn command(client: &ApiClient, args: &AllocLogsArgs) -> anyhow::Result<ExitCode> {
    let mut query = vec![("job", resolve::job(client, &args.alloc).await?)];
    query.extend(args.since.map(|since| ("since", since.to_string())));
    let limit = args.lines.or(args.tail.then_some(super::TAIL_LINES)).map(|limit| ("limit", limit.to_string()));
    let mut log = client.call(IngressRequests, &[&query, limit.as_slice()].concat(), &()).await?.value;
    if log.is_truncated && limit.is_none() {
        output::note(&format!("These are the last {} requests; -n shows up to {MAX_LOGGED_REQUESTS}.", log.requests.len()));
    }
    let mut warned = Vec::new();
    loop {
        log.warnings.iter().filter(|warning| !warned.contains(*warning)).for_each(|warning| output::warning(warning));
        warned = std::mem::take(&mut log.warnings);
        log.requests.drain(..).for_each(|request| output::line(line(&request)));
        if !args.follow {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let next = [("cursor", log.cursor.clone()), ("limit", MAX_LOGGED_REQUESTS.to_string())];
        match client.call(IngressRequests, &[&query[..], &next].concat(), &()).await {
            Ok(response) => {
                log = response.value;
                log.warnings.extend(log.is_truncated.then(|| "requests arrive too fast, so some are skipped".to_owned()));
            }
            Err(error @ ApiError::Refused { status: 400..500, .. }) => return Err(error.into()),
            Err(error) => log.warnings.push(format!("{error}; retrying")),
        }
    }
}
