//! Authentication of callers and servers, with real sockets and handshakes.

use crate::support::{Host, TIMEOUT, agent, agent_trusting, call, clock, get_text, lagging_agent, new_ca, new_cluster, wait_for};
use floe_model::Nanos;
use floe_pki::{Role, pinned_client_config};
use floe_rpc::{Channels, Security};

#[tokio::test]
async fn member_is_identified_by_certificate() {
    let cluster = new_cluster();
    let host = Host::start(Security::Tls(agent(&cluster, Role::Server)));
    for role in [Role::Server, Role::Client] {
        let caller = agent(&cluster, role);
        let body = get_text(&Channels::new(Security::Tls(caller.clone())), &host, "/who").await;
        assert_eq!(body, format!("{role} {}", caller.me().id));
    }
}

#[tokio::test]
async fn caller_without_certificate_is_anonymous() {
    let cluster = new_cluster();
    let host = Host::start(Security::Tls(agent(&cluster, Role::Server)));
    let joining = Channels::with_config(pinned_client_config(cluster.fingerprint(), &clock()));
    assert_eq!(get_text(&joining, &host, "/who").await, "stranger");
}

#[tokio::test]
async fn plaintext_callers_are_trusted() {
    let host = Host::start(Security::Plain);
    assert_eq!(get_text(&Channels::new(Security::Plain), &host, "/who").await, "trusted");
}

#[tokio::test]
async fn server_of_another_cluster_is_rejected() {
    let (ours, theirs) = (new_cluster(), new_cluster());
    let host = Host::start(Security::Tls(agent(&theirs, Role::Server)));
    let member = Channels::new(Security::Tls(agent(&ours, Role::Server)));
    let joining = Channels::with_config(pinned_client_config(ours.fingerprint(), &clock()));
    for (channels, expected) in [(member, "the peer belongs to cluster"), (joining, "the server's CA has the fingerprint")] {
        let error = call(&channels, &host.address, "/who", TIMEOUT).await.unwrap_err();
        assert!(error.is_certainly_unsent() && error.is_untrusted_peer(), "{error}");
        assert!(error.to_string().contains(&format!("connect to {}: {expected}", host.address)), "{error}");
    }
    assert_eq!(host.requests(), 0);
}

#[tokio::test]
async fn client_is_not_accepted_as_server() {
    let cluster = new_cluster();
    let host = Host::start(Security::Tls(agent(&cluster, Role::Client)));
    let error = call(&Channels::new(Security::Tls(agent(&cluster, Role::Server))), &host.address, "/who", TIMEOUT).await.unwrap_err();
    assert!(error.is_certainly_unsent(), "{error}");
    assert_eq!(host.requests(), 0);
}

#[tokio::test]
async fn invalid_certificate_is_rejected_rather_than_anonymous() {
    let cluster = new_cluster();
    let impostor = new_ca(cluster.cluster());
    let host = Host::start(Security::Tls(agent(&cluster, Role::Server)));
    // The intruder trusts both CAs, so only the host rejects the handshake.
    let intruder = agent_trusting(&impostor, &[&cluster, &impostor], Role::Server);
    assert!(call(&Channels::new(Security::Tls(intruder)), &host.address, "/who", TIMEOUT).await.is_err());
    wait_for("the handshake failure", || host.failed_handshakes() > 0).await;
    assert_eq!(host.requests(), 0);
}

#[tokio::test]
async fn tls_and_plaintext_do_not_interoperate() {
    let cluster = new_cluster();
    let encrypted = Security::Tls(agent(&cluster, Role::Server));
    for (ours, theirs) in [(Security::Plain, encrypted.clone()), (encrypted, Security::Plain)] {
        let host = Host::start(theirs);
        assert!(call(&Channels::new(ours), &host.address, "/who", TIMEOUT).await.is_err());
        assert_eq!(host.requests(), 0);
    }
}

#[tokio::test]
async fn clock_lag_is_detected_on_outgoing_and_incoming_calls() {
    let cluster = new_cluster();
    let lagging = || Security::Tls(lagging_agent(&cluster, Nanos::from_mins(30), Role::Server));
    let on_time = Security::Tls(agent(&cluster, Role::Server));
    let (channels, lagging_security) = (Channels::new(lagging()), lagging());
    let host = Host::start(on_time.clone());
    assert!(call(&channels, &host.address, "/who", TIMEOUT).await.is_err());
    assert_eq!(channels.clock_lag().unwrap().offset(), Nanos::from_mins(30));
    let lagging_host = Host::start(lagging_security.clone());
    assert!(call(&Channels::new(on_time.clone()), &lagging_host.address, "/who", TIMEOUT).await.is_err());
    wait_for("the handshake failure", || lagging_host.failed_handshakes() > 0).await;
    assert_eq!(lagging_security.clock_lag().unwrap().offset(), Nanos::from_mins(30));
    assert_eq!(on_time.clock_lag(), None);
}
