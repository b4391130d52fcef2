//! The bootstrap secret and the messages encrypted with it.

use floe_pki::{
    AgentId, BootstrapSecret, Fingerprint, Keypair,
    bootstrap::{DecryptError, Envelope, MAX_CIPHERTEXT_BYTES, SecretError},
};
use proptest::prelude::*;

/// The secret 00 01 02 .. 1f in the original text format.
const GOLDEN: &str = "floe-bootstrap-1-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh-17enU";

fn new_agent_id() -> AgentId {
    Keypair::generate().id()
}

fn parse(text: &str) -> Result<BootstrapSecret, SecretError> {
    text.parse()
}

#[test]
fn secret_format_is_stable() {
    assert_eq!(parse(GOLDEN).unwrap().text().as_str(), GOLDEN);
}

#[test]
fn secret_round_trips_with_surrounding_whitespace() {
    let secret = BootstrapSecret::generate();
    assert_eq!(parse(&format!(" {}\n", *secret.text())), Ok(secret.clone()));
    assert_ne!(BootstrapSecret::generate(), secret);
    assert_eq!(format!("{secret:?}"), "BootstrapSecret { .. }");
}

#[test]
fn invalid_secret_is_rejected_without_being_quoted() {
    let text = BootstrapSecret::generate().text();
    let (truncated, longer) = (text.split_at(text.len() - 1).0.to_owned(), format!("{}A", *text));
    for invalid in [truncated, longer, text.replace("-1-", "-1-_"), "floe-bootstrap-1-".to_owned()] {
        assert_eq!(parse(&invalid), Err(SecretError::Damaged), "{invalid}");
    }
    for invalid in ["", "hunter2", "floe-join-1-AAAA", "floe-bootstrap-2-AAAA"] {
        assert_eq!(parse(invalid), Err(SecretError::NotASecret));
    }
    assert!(!parse("floe-bootstrap-1-hunter2").unwrap_err().to_string().contains("hunter2"));
}

#[test]
fn messages_decrypt_only_with_the_secret() {
    let (secret, sender, responder) = (BootstrapSecret::generate(), new_agent_id(), new_agent_id());
    let request = secret.encrypt_request(sender, b"who are you?");
    assert_eq!(secret.decrypt_request(&request).unwrap(), b"who are you?");
    let response = secret.encrypt_response(responder, &request, b"one of yours");
    assert_eq!(secret.decrypt_response(&request, &response).unwrap(), b"one of yours");
    let other = BootstrapSecret::generate();
    assert_eq!(other.decrypt_request(&request), Err(DecryptError::WrongSecret));
    assert_eq!(other.decrypt_response(&request, &response), Err(DecryptError::WrongSecret));
}

#[test]
fn response_is_bound_to_its_request() {
    let (secret, sender, responder) = (BootstrapSecret::generate(), new_agent_id(), new_agent_id());
    let request = secret.encrypt_request(sender, b"?");
    let response = secret.encrypt_response(responder, &request, b"!");
    let assert_rejected =
        |request: &Envelope, response: &Envelope| assert_eq!(secret.decrypt_response(request, response), Err(DecryptError::WrongSecret));
    assert_rejected(&secret.encrypt_request(sender, b"?"), &response);
    assert_rejected(&Envelope { from: responder, ..request.clone() }, &response);
    assert_rejected(&request, &Envelope { from: sender, ..response.clone() });
    assert_rejected(&request, &request);
    assert_eq!(secret.decrypt_request(&response), Err(DecryptError::WrongSecret), "a response is not a valid request");
    assert_eq!(
        secret.decrypt_request(&Envelope { from: responder, ..request }),
        Err(DecryptError::WrongSecret),
        "the sender ID is authenticated"
    );
}

#[test]
fn size_is_checked_before_decryption() {
    let (secret, sender) = (BootstrapSecret::generate(), new_agent_id());
    let longest = secret.encrypt_request(sender, &[0; MAX_CIPHERTEXT_BYTES - 16]);
    assert!(secret.decrypt_request(&longest).is_ok());
    assert_eq!(secret.decrypt_request(&secret.encrypt_request(sender, &[0; MAX_CIPHERTEXT_BYTES - 15])), Err(DecryptError::TooLarge));
}

#[test]
fn initial_server_has_one_token_per_cluster() {
    let (secret, server) = (BootstrapSecret::generate(), new_agent_id());
    let cluster = Fingerprint([7; 32]);
    let token = secret.join_token(cluster, server);
    assert_eq!(token, secret.join_token(cluster, server));
    assert_eq!(token.fingerprint(), cluster);
    let others = [
        secret.join_token(cluster, new_agent_id()),
        secret.join_token(Fingerprint([8; 32]), server),
        BootstrapSecret::generate().join_token(cluster, server),
    ];
    assert!(others.iter().all(|other| other.hash() != token.hash()));
}

proptest! {
    #[test]
    fn tampering_is_detected(at in 0usize..64, bit in 0u8..8) {
        let secret = BootstrapSecret::generate();
        let mut request = secret.encrypt_request(new_agent_id(), b"the question is sixteen or more bytes long, so that each has its place");
        let mut bytes = request.salt.iter_mut().chain(request.ciphertext.iter_mut());
        *bytes.nth(at).unwrap() ^= 1 << bit;
        prop_assert_eq!(secret.decrypt_request(&request), Err(DecryptError::WrongSecret));
    }
}
