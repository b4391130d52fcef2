//! In-memory TLS handshakes: which peers are accepted, and which error each end sees.

use crate::support::{DAY, TestClock, after, agent, agent_with_clock, before, certify, new_ca, new_cluster, trust};
use floe_model::Nanos;
use floe_pki::{
    Ca, CertificateDer, Credentials, CredentialsError, Keypair, PeerError, Role, pinned_client_config, server_name, unpinned_client_config,
};
use rustls::{
    ClientConfig, HandshakeKind, ProtocolVersion, ServerConfig,
    pki_types::PrivatePkcs8KeyDer,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::{io, sync::Arc, time::Duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

type ClientEnd = io::Result<client::TlsStream<DuplexStream>>;
type ServerEnd = io::Result<server::TlsStream<DuplexStream>>;

/// Runs a handshake and returns the result of each end. If the server rejects it, the client reads once, because in TLS 1.3 it only sees
/// the alert then.
async fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> (ClientEnd, ServerEnd) {
    let (client_end, server_end) = tokio::io::duplex(64 << 10);
    let handshakes =
        async { tokio::join!(TlsConnector::from(client).connect(server_name(), client_end), TlsAcceptor::from(server).accept(server_end)) };
    let (mut client, server) = tokio::time::timeout(Duration::from_secs(20), handshakes).await.unwrap();
    if let (Ok(stream), Err(_)) = (&mut client, &server) {
        client = Err(stream.read_u8().await.unwrap_err());
    }
    (client, server)
}

/// Both ends of a handshake that must succeed.
async fn connect(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
) -> (client::TlsStream<DuplexStream>, server::TlsStream<DuplexStream>) {
    let (client, server) = handshake(client, server).await;
    (client.unwrap(), server.unwrap())
}

/// The verification error of the end that rejected the handshake.
fn peer_error<T>(end: io::Result<T>) -> PeerError {
    let error = end.err().unwrap();
    PeerError::find_in(&error).unwrap_or_else(|| unreachable!("{error}")).clone()
}

/// Whether the rejected end received only a TLS alert, without the reason.
fn received_alert<T>(end: io::Result<T>) -> bool {
    let error = end.err().unwrap();
    PeerError::find_in(&error).is_none() && error.to_string().contains("alert")
}

/// The peer as the server identifies it.
fn peer_seen_by(server: &Credentials, stream: &server::TlsStream<DuplexStream>) -> Option<floe_pki::Peer> {
    server.peer(stream.get_ref().1.peer_certificates()).unwrap()
}

#[tokio::test]
async fn peers_authenticate_each_other() {
    let ca = new_cluster();
    let (server, client) = (agent(&ca, "server-1", Role::Server), agent(&ca, "client-1", Role::Client));
    let (client_end, server_end) = connect(client.client_config(), server.server_config()).await;
    assert_eq!(peer_seen_by(&server, &server_end), Some(client.me()));
    assert_eq!(client.peer(client_end.get_ref().1.peer_certificates()), Ok(Some(server.me())));
    assert_eq!(client_end.get_ref().1.protocol_version(), Some(ProtocolVersion::TLSv1_3));
    assert_eq!((client_end.get_ref().1.alpn_protocol(), server_end.get_ref().1.alpn_protocol()), (Some(&b"h2"[..]), Some(&b"h2"[..])));
    assert_eq!(server_end.get_ref().1.server_name(), None, "addresses are not identities, and none is sent");
}

#[tokio::test]
async fn servers_authenticate_in_both_directions() {
    let ca = new_cluster();
    let (one, two) = (agent(&ca, "server-1", Role::Server), agent(&ca, "server-2", Role::Server));
    for (from, to) in [(&one, &two), (&two, &one)] {
        let (_client_end, server_end) = connect(from.client_config(), to.server_config()).await;
        assert_eq!(peer_seen_by(to, &server_end), Some(from.me()));
    }
}

#[tokio::test]
async fn client_without_certificate_is_anonymous() {
    let ca = new_cluster();
    let server = agent(&ca, "server-1", Role::Server);
    let (_client_end, server_end) =
        connect(pinned_client_config(ca.fingerprint(), &TestClock::new().clock()), server.server_config()).await;
    assert_eq!(peer_seen_by(&server, &server_end), None);
    assert_eq!(server.peer(Some(&[])), Ok(None));
}

/// Connects twice. Returns the number of tickets from the first connection, and the handshake kind of the second.
async fn connect_twice(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> (u32, Option<HandshakeKind>) {
    let (mut client_end, mut server_end) = connect(client.clone(), server.clone()).await;
    // Tickets arrive with the first data.
    server_end.write_u8(7).await.unwrap();
    server_end.flush().await.unwrap();
    assert_eq!(client_end.read_u8().await.unwrap(), 7);
    let tickets = client_end.get_ref().1.tls13_tickets_received();
    (tickets, connect(client, server).await.0.get_ref().1.handshake_kind())
}

#[tokio::test]
async fn neither_end_resumes_sessions() {
    let (ca, key) = (new_cluster(), Keypair::generate());
    let (ours, client) = (agent(&ca, "server-1", Role::Server).server_config(), agent(&ca, "client-1", Role::Client).client_config());
    let mut resuming_client = (*client).clone();
    resuming_client.resumption = rustls::client::Resumption::in_memory_sessions(8);
    let resuming_client = Arc::new(resuming_client);
    let resuming_server = custom_server(vec![certify(&ca, &key, "one", Role::Server), ca.certificate().clone()], &key);
    let (_, second) = connect_twice(resuming_client.clone(), resuming_server.clone()).await;
    assert_eq!(second, Some(HandshakeKind::Resumed), "resumption works when both ends enable it");
    assert_eq!(connect_twice(resuming_client, ours).await, (0, Some(HandshakeKind::Full)));
    assert_eq!(connect_twice(client, resuming_server).await.1, Some(HandshakeKind::Full));
}

#[tokio::test]
async fn untrusted_ca_is_rejected_by_either_end() {
    let ca = new_cluster();
    let impostor = new_ca(ca.cluster());
    let (clock, key) = (TestClock::new(), Keypair::generate());
    // The outsider trusts both CAs, so only our end rejects.
    let outsider =
        Credentials::new(key.clone(), certify(&impostor, &key, "strange", Role::Server), trust(&[&ca, &impostor]), clock.clock()).unwrap();
    let ours = agent(&ca, "server-1", Role::Server);
    let unknown = PeerError::UnknownCa { name: "strange".parse().unwrap() };
    let (client_end, server_end) = handshake(ours.client_config(), outsider.server_config()).await;
    assert_eq!(peer_error(client_end), unknown);
    assert!(received_alert(server_end));
    let (client_end, server_end) = handshake(outsider.client_config(), ours.server_config()).await;
    assert_eq!(peer_error(server_end), unknown);
    assert!(received_alert(client_end));
}

#[tokio::test]
async fn wrong_cluster_error_names_both_clusters() {
    let (ca, other) = (new_cluster(), new_cluster());
    let (ours, theirs) = (agent(&ca, "server-1", Role::Server), agent(&other, "server-1", Role::Server));
    let (client_end, _) = handshake(ours.client_config(), theirs.server_config()).await;
    assert_eq!(peer_error(client_end), PeerError::WrongCluster { theirs: other.cluster(), ours: ca.cluster() });
}

#[tokio::test]
async fn expiry_is_checked_against_each_ends_clock() {
    let ca = new_cluster();
    let (server_clock, client_clock) = (TestClock::new(), TestClock::new());
    let server = agent_with_clock(&ca, "server-1", Role::Server, &server_clock);
    let client = agent_with_clock(&ca, "client-1", Role::Client, &client_clock);
    let (server_config, client_config) = (server.server_config(), client.client_config());
    let late = after(DAY).plus(Nanos::from_secs(1));
    let expired = |name: &str| PeerError::Expired { name: name.parse().unwrap(), not_after: after(DAY), now: late };
    drop(connect(client_config.clone(), server_config.clone()).await);
    client_clock.set(late);
    assert_eq!(peer_error(handshake(client_config.clone(), server_config.clone()).await.0), expired("server-1"));
    client_clock.set(after(Nanos::ZERO));
    server_clock.set(late);
    assert_eq!(peer_error(handshake(client_config.clone(), server_config.clone()).await.1), expired("client-1"));
    server_clock.set(after(DAY));
    drop(connect(client_config, server_config).await);
}

#[tokio::test]
async fn not_yet_valid_certificate_is_rejected() {
    let ca = new_cluster();
    let clock = TestClock::new();
    let (server, client) = (agent(&ca, "server-1", Role::Server), agent_with_clock(&ca, "client-1", Role::Client, &clock));
    clock.set(before(DAY));
    assert!(matches!(peer_error(handshake(client.client_config(), server.server_config()).await.0), PeerError::NotYetValid { .. }));
}

#[tokio::test]
async fn client_cannot_impersonate_server() {
    let ca = new_cluster();
    let (fake_server, client) = (agent(&ca, "client-1", Role::Client), agent(&ca, "client-2", Role::Client));
    let wrong = PeerError::WrongRole { name: "client-1".parse().unwrap(), actual: Role::Client, expected: Role::Server };
    assert_eq!(peer_error(handshake(client.client_config(), fake_server.server_config()).await.0), wrong);
    let joining = pinned_client_config(ca.fingerprint(), &TestClock::new().clock());
    assert_eq!(peer_error(handshake(joining, fake_server.server_config()).await.0), wrong);
}

#[tokio::test]
async fn agent_config_accepts_only_that_agent() {
    let ca = new_cluster();
    let (server, node) = (agent(&ca, "server-1", Role::Server), agent(&ca, "node-1", Role::Client));
    connect(server.agent_config(node.me().id), node.server_config()).await;
    let other = agent(&ca, "node-2", Role::Client);
    let wrong = PeerError::WrongAgent { name: "node-2".parse().unwrap(), actual: other.me().id, expected: node.me().id };
    assert_eq!(peer_error(handshake(server.agent_config(node.me().id), other.server_config()).await.0), wrong);
}

#[tokio::test]
async fn replacing_certificate_affects_only_new_connections() {
    let ca = new_cluster();
    let (server, client) = (agent(&ca, "server-1", Role::Server), agent(&ca, "client-1", Role::Client));
    let (server_config, client_config) = (server.server_config(), client.client_config());
    let (mut client_end, mut server_end) = connect(client_config.clone(), server_config.clone()).await;
    let shared = client.clone();
    shared.replace(certify(&ca, client.keypair(), "renamed", Role::Client), trust(&[&ca])).unwrap();
    server.replace(certify(&ca, server.keypair(), "new-server", Role::Server), trust(&[&ca])).unwrap();
    client_end.write_u8(7).await.unwrap();
    client_end.flush().await.unwrap();
    assert_eq!(server_end.read_u8().await.unwrap(), 7);
    assert_eq!(peer_seen_by(&server, &server_end).unwrap().name.as_str(), "client-1");
    let (client_end, server_end) = connect(client_config, server_config).await;
    assert_eq!(peer_seen_by(&server, &server_end).unwrap().name.as_str(), "renamed");
    assert_eq!(client.peer(client_end.get_ref().1.peer_certificates()).unwrap().unwrap().name.as_str(), "new-server");
    assert_eq!(client.me().name.as_str(), "renamed");
}

#[tokio::test]
async fn ca_rotation_keeps_agents_connected() {
    let old = new_cluster();
    let new = new_ca(old.cluster());
    let agents = [agent(&old, "server-1", Role::Server), agent(&old, "client-1", Role::Client)];
    let [server, client] = &agents;
    let (server_config, client_config) = (server.server_config(), client.client_config());
    let certificate = |ca: &Ca, agent: &Credentials| certify(ca, agent.keypair(), agent.me().name.as_str(), agent.me().role);
    let steps: [(&Ca, Vec<&Ca>); 3] = [(&old, vec![&old, &new]), (&new, vec![&old, &new]), (&new, vec![&new])];
    for (signer, trusted) in steps {
        for agent in &agents {
            agent.replace(certificate(signer, agent), trust(&trusted)).unwrap();
            drop(connect(client_config.clone(), server_config.clone()).await);
        }
    }
    let key = Keypair::generate();
    let stale_certificate_agent =
        Credentials::new(key.clone(), certify(&old, &key, "late", Role::Client), trust(&[&old, &new]), TestClock::new().clock()).unwrap();
    assert_eq!(
        peer_error(handshake(stale_certificate_agent.client_config(), server_config.clone()).await.1),
        PeerError::UnknownCa { name: "late".parse().unwrap() }
    );
    let stale_trust_agent = agent(&old, "unaware", Role::Client);
    assert_eq!(
        peer_error(handshake(stale_trust_agent.client_config(), server_config).await.0),
        PeerError::UnknownCa { name: "server-1".parse().unwrap() }
    );
}

#[tokio::test]
async fn removing_a_ca_takes_effect_immediately() {
    let old = new_cluster();
    let new = new_ca(old.cluster());
    let (server, client) = (agent(&old, "server-1", Role::Server), agent(&old, "client-1", Role::Client));
    let (server_config, client_config) = (server.server_config(), client.client_config());
    let (_client_end, server_end) = connect(client_config.clone(), server_config.clone()).await;
    server.replace(certify(&new, server.keypair(), "server-1", Role::Server), trust(&[&new])).unwrap();
    let unknown = PeerError::UnknownCa { name: "client-1".parse().unwrap() };
    assert_eq!(server.peer(server_end.get_ref().1.peer_certificates()), Err(unknown));
    assert!(handshake(client_config, server_config).await.0.is_err());
}

#[test]
fn invalid_replacement_leaves_credentials_unchanged() {
    let (ca, other) = (new_cluster(), new_cluster());
    let (agent, key) = (agent(&ca, "server-1", Role::Server), Keypair::generate());
    let before = agent.me();
    let foreign = agent.replace(certify(&ca, &key, "two", Role::Server), trust(&[&ca]));
    assert_eq!(foreign, Err(CredentialsError::KeyMismatch { certificate: key.id(), ours: agent.me().id }));
    let untrusted = agent.replace(certify(&ca, agent.keypair(), "two", Role::Server), trust(&[&other]));
    assert_eq!(untrusted, Err(CredentialsError::Invalid(PeerError::WrongCluster { theirs: ca.cluster(), ours: other.cluster() })));
    assert_eq!(agent.replace(vec![1].into(), trust(&[&ca])), Err(CredentialsError::Invalid(PeerError::Malformed("it is not X.509"))));
    assert_eq!((agent.me(), agent.trust().cluster()), (before, ca.cluster()));
}

#[test]
fn agent_starts_with_expired_certificate() {
    let (ca, clock) = (new_cluster(), TestClock::new());
    clock.set(after(Nanos::from_hours(100)));
    let agent = agent_with_clock(&ca, "client-1", Role::Client, &clock);
    assert!(agent.validity().not_after < after(Nanos::from_hours(100)));
}

#[tokio::test]
async fn joining_agent_finds_pinned_ca() {
    let ca = new_cluster();
    let server = agent(&ca, "server-1", Role::Server);
    let (client_end, _server_end) =
        connect(pinned_client_config(ca.fingerprint(), &TestClock::new().clock()), server.server_config()).await;
    let chain = client_end.get_ref().1.peer_certificates().unwrap();
    assert_eq!(ca.fingerprint().pinned_ca(chain), Ok(ca.certificate()));
}

#[tokio::test]
async fn joining_agent_rejects_other_ca() {
    let (ca, other) = (new_cluster(), new_cluster());
    let server = agent(&other, "server-1", Role::Server);
    let (client_end, _) = handshake(pinned_client_config(ca.fingerprint(), &TestClock::new().clock()), server.server_config()).await;
    assert_eq!(peer_error(client_end), PeerError::WrongCa { pinned: ca.fingerprint(), presented: other.fingerprint() });
}

#[tokio::test]
async fn joining_agent_rejects_impostor_presenting_pinned_ca() {
    let ca = new_cluster();
    let impostor = new_ca(ca.cluster());
    let key = Keypair::generate();
    let server = custom_server(vec![certify(&impostor, &key, "one", Role::Server), ca.certificate().clone()], &key);
    let (client_end, _) = handshake(pinned_client_config(ca.fingerprint(), &TestClock::new().clock()), server).await;
    assert_eq!(peer_error(client_end), PeerError::UnknownCa { name: "one".parse().unwrap() });
}

#[tokio::test]
async fn stolen_certificate_is_useless_without_key() {
    let ca = new_cluster();
    let (victim, thief) = (Keypair::generate(), Keypair::generate());
    let stolen = vec![certify(&ca, &victim, "one", Role::Server), ca.certificate().clone()];
    for client in [agent(&ca, "client-1", Role::Client).client_config(), pinned_client_config(ca.fingerprint(), &TestClock::new().clock())]
    {
        drop(connect(client.clone(), custom_server(stolen.clone(), &victim)).await);
        let error = handshake(client, custom_server(stolen.clone(), &thief)).await.0.err().unwrap();
        assert!(error.to_string().contains("BadSignature"), "{error}");
    }
    let (server, client) = (agent(&ca, "server-1", Role::Server), agent(&ca, "client-1", Role::Client).client_config());
    for (key, accepted) in [(&victim, true), (&thief, false)] {
        let (_, server_end) = handshake(with_client_cert(&client, stolen.clone(), key), server.server_config()).await;
        assert_eq!(server_end.is_ok(), accepted);
        assert!(server_end.err().is_none_or(|error| error.to_string().contains("BadSignature")));
    }
}

#[tokio::test]
async fn tls12_is_rejected_by_either_end() {
    let ca = new_cluster();
    let (key, ours) = (Keypair::generate(), agent(&ca, "server-1", Role::Server));
    let chain = vec![certify(&ca, &key, "one", Role::Server), ca.certificate().clone()];
    let old_server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(fixed_cert(chain, &key));
    let (_, server_end) = handshake(ours.client_config(), Arc::new(old_server)).await;
    assert!(server_end.err().unwrap().to_string().contains("Tls12NotOffered"));
    let old_client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let (_, server_end) = handshake(Arc::new(old_client), ours.server_config()).await;
    assert!(server_end.err().unwrap().to_string().contains("Tls12NotOfferedOrEnabled"));
}

#[tokio::test]
async fn other_alpn_protocol_is_rejected() {
    let ca = new_cluster();
    let server = agent(&ca, "server-1", Role::Server);
    let mut client = (*agent(&ca, "client-1", Role::Client).client_config()).clone();
    client.alpn_protocols = vec![b"http/1.1".to_vec()];
    let (_, server_end) = handshake(Arc::new(client), server.server_config()).await;
    assert!(server_end.err().unwrap().to_string().contains("known protocol"));
}

#[derive(Debug)]
struct FixedCert(Arc<CertifiedKey>);

impl ResolvesServerCert for FixedCert {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }
}

impl rustls::client::ResolvesClientCert for FixedCert {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }
    fn has_certs(&self) -> bool {
        true
    }
}

/// Presents this chain and signs with this key, whether or not they match.
fn fixed_cert(chain: Vec<CertificateDer<'static>>, key: &Keypair) -> Arc<FixedCert> {
    let key = rustls::crypto::ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(key.pkcs8())).unwrap();
    Arc::new(FixedCert(Arc::new(CertifiedKey::new(chain, key))))
}

#[expect(deprecated, reason = "the provider of floe-pki")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A server configuration built without floe's code.
fn custom_server(chain: Vec<CertificateDer<'static>>, key: &Keypair) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(fixed_cert(chain, key));
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config)
}

/// As `config`, with this chain and key instead of the agent's own.
fn with_client_cert(config: &ClientConfig, chain: Vec<CertificateDer<'static>>, key: &Keypair) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.client_auth_cert_resolver = fixed_cert(chain, key);
    Arc::new(config)
}

#[tokio::test]
async fn unpinned_client_accepts_any_server_holding_its_key() {
    let ca = new_cluster();
    let server = agent(&ca, "server-1", Role::Server);
    let unpinned = || unpinned_client_config(&TestClock::new().clock());
    let (_client_end, server_end) = connect(unpinned(), server.server_config()).await;
    assert_eq!(peer_seen_by(&server, &server_end), None, "the client presents no certificate");
    let chain = vec![certify(&ca, &Keypair::generate(), "server-1", Role::Server)];
    let (client_end, _) = handshake(unpinned(), custom_server(chain, &Keypair::generate())).await;
    assert!(client_end.is_err(), "the certificate is for another key");
}

#[tokio::test]
async fn clock_lag_is_detected_from_trusted_certificates() {
    let ca = new_cluster();
    let clock = TestClock::new();
    let (lagging, other) = (agent_with_clock(&ca, "late", Role::Server, &clock), agent(&ca, "other", Role::Server));
    connect(lagging.client_config(), other.server_config()).await;
    assert_eq!(lagging.clock_lag(), None);
    clock.set(before(Nanos::from_mins(6)));
    // A certificate from an untrusted CA is no evidence about clocks.
    let outsider = agent(&new_ca(ca.cluster()), "stranger", Role::Server);
    let (rejected, _) = handshake(lagging.client_config(), outsider.server_config()).await;
    assert!(matches!(peer_error(rejected), PeerError::NotYetValid { .. }));
    assert_eq!(lagging.clock_lag(), None);
    for round in 0..2 {
        let (client_config, server_config) = match round {
            0 => (other.client_config(), lagging.server_config()),
            _ => (lagging.client_config(), other.server_config()),
        };
        assert!(handshake(client_config, server_config).await.1.is_err());
        let lag = lagging.clock_lag().unwrap();
        assert_eq!((lag.name.as_str(), lag.offset()), ("other", Nanos::from_mins(6)));
        assert_eq!(other.clock_lag(), None, "the rejected end gets only an alert");
        assert_eq!(lagging.clock_lag_to_log().is_some(), round == 0, "once a minute");
    }
    clock.set(after(Nanos::from_mins(1)));
    assert_eq!(lagging.clock_lag(), None, "the clock was set");
    connect(other.client_config(), lagging.server_config()).await;
}

#[tokio::test]
async fn regions_trust_each_others_servers_only_on_the_federation_port() {
    let (fsn, hel) = (new_cluster(), new_cluster());
    let (caller, server) = (agent(&fsn, "a", Role::Server), agent(&hel, "b", Role::Server));
    let to_hel = || caller.federation_client_config(Some(trust(&[&hel])));
    let (_, accepted) = connect(to_hel(), server.federation_server_config()).await;
    let chain = accepted.get_ref().1.peer_certificates().unwrap();
    assert_eq!(trust(&[&fsn]).verify_role(chain, Role::Server, after(Nanos::ZERO)).unwrap(), caller.me());

    let client_of_hel = agent(&hel, "c", Role::Client).federation_server_config();
    assert!(matches!(peer_error(handshake(to_hel(), client_of_hel).await.0), PeerError::WrongRole { .. }));
    let same_id = agent(&new_ca(hel.cluster()), "d", Role::Server).federation_server_config();
    assert!(matches!(peer_error(handshake(to_hel(), same_id).await.0), PeerError::UnknownCa { .. }));
    assert!(matches!(peer_error(handshake(to_hel(), server.server_config()).await.1), PeerError::WrongCluster { .. }), "the RPC port");
    let without_certificate = pinned_client_config(hel.fingerprint(), &TestClock::new().clock());
    assert!(handshake(without_certificate, server.federation_server_config()).await.1.is_err());
}
