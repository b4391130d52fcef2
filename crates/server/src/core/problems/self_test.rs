//! `floe notify test`: sends a test message, and checks that the leader's messages would arrive too.

use super::{HEARTBEAT, NotificationConfig, Receiver};
use crate::core::{Environment, Server};
use floe_api::problems::{NotificationTestDetails, ReceiverResult};
use floe_model::{
    StringMap,
    problem::{Notification, NotificationStatus},
};
use floe_problems::{
    message::{Message, Secrets},
    readiness::{Peer, Readiness, UNREADABLE},
};
use futures::future::{join, join_all};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// The member tag with `NAME=FINGERPRINT` for each receiver and the heartbeat, separated by commas.
pub(super) const SETTINGS_TAG: &str = "notification_settings";

/// The value of [`SETTINGS_TAG`]. Reads files. A fingerprint has only 16 bits, so that it cannot confirm a guess of a secret URL.
pub(super) fn settings_tag(config: &NotificationConfig) -> String {
    let receivers = config.receivers.iter().map(|Receiver { route, transport, .. }| {
        let namespaces = Vec::from_iter(route.namespaces.iter().map(|name| name.as_str()).collect::<BTreeSet<_>>()).join(" ");
        (route.receiver.as_str(), transport.destination().map(|to| format!("{to} {} {namespaces}", route.min_severity)))
    });
    let heartbeat = config.heartbeat.as_ref().map(|(endpoint, _)| (HEARTBEAT, endpoint.destination()));
    let entries = receivers.chain(heartbeat).map(|(name, settings)| match settings {
        Ok(text) => format!("{name}={:04x}", Sha256::digest(text).iter().take(2).fold(0, |bits, byte| (bits << 8) | u32::from(*byte))),
        Err(_) => format!("{name}={UNREADABLE}"),
    });
    entries.collect::<Vec<_>>().join(",")
}

fn parse_settings(tags: &StringMap) -> Option<StringMap> {
    let entries = tags.get(SETTINGS_TAG)?.split(',').filter_map(|entry| entry.split_once('='));
    Some(entries.map(|(name, fingerprint)| (name.to_owned(), fingerprint.to_owned())).collect())
}

/// Tests the receivers of this server and the heartbeat, or only the one that is named.
pub(crate) async fn send_test(server: &Server, env: &dyn Environment, only: Option<&str>) -> NotificationTestDetails {
    let (config, status) = (server.notification_config(), server.consensus().status());
    let tags = env.server_tags(&status.peers, &status.id).await;
    let mut results = send(server, &config, only).await;
    let leader = server.consensus().leadership().borrow().leader.as_ref().map(|leader| leader.id.clone());
    let settings = tags.get(&status.id).and_then(parse_settings).unwrap_or_default();
    let peers = status.peers.iter().map(|peer| &peer.server).filter(|peer| peer.id != status.id).map(|peer| Peer {
        name: peer.address.name.clone(),
        is_leader: leader.as_ref() == Some(&peer.id),
        settings: tags.get(&peer.id).and_then(parse_settings),
    });
    let (state, peers, routes) = (server.view(), peers.collect(), config.receivers.iter().map(|receiver| receiver.route.clone()).collect());
    let readiness = Readiness { state: &state, now: server.now(), has_leader: leader.is_some(), routes, settings, peers };
    let lacks_receivers = (only.is_none() && config.receivers.is_empty())
        .then(|| "no receiver is configured, so no problem is notified; to test only this, run floe notify test heartbeat".to_owned());
    for result in results.iter_mut().filter(|result| result.error.is_empty()) {
        if let Some(obstacle) = readiness.obstacle(&result.receiver).or_else(|| lacks_receivers.clone()) {
            result.error = format!("the message was sent, but {obstacle}");
        }
    }
    let mut warnings = readiness.peer_warnings(&results.iter().map(|result| result.receiver.as_str()).collect::<Vec<_>>());
    warnings.extend(readiness.filter_warning().filter(|_| only.is_none()));
    NotificationTestDetails { server: server.config().name.clone(), results, warnings }
}

async fn send(server: &Server, config: &NotificationConfig, only: Option<&str>) -> Vec<ReceiverResult> {
    let id = uuid::Uuid::new_v4().to_string();
    let notification = Notification { id, status: NotificationStatus::Test, time: server.now(), ..Notification::default() };
    let message = config.link(Message::new(&notification, config.title_prefix(), &Secrets::unknown(), &None));
    let is_selected = |name: &str| only.is_none_or(|only| only == name);
    let result = |name: &str, sent: Result<(), String>| ReceiverResult { receiver: name.to_owned(), error: sent.err().unwrap_or_default() };
    let receivers: Vec<_> = config.receivers.iter().filter(|receiver| is_selected(&receiver.route.receiver)).collect();
    let sends = join_all(receivers.iter().map(|receiver| receiver.transport.test(&message)).collect::<Vec<_>>());
    let ping = async { Some(config.heartbeat.as_ref().filter(|_| is_selected(HEARTBEAT))?.0.ping().await) };
    let (sent, pinged) = join(sends, ping).await;
    let results = receivers.iter().zip(sent).map(|(receiver, sent)| result(&receiver.route.receiver, sent));
    results.chain(pinged.map(|pinged| result(HEARTBEAT, pinged.map_err(|error| error.message)))).collect()
}
