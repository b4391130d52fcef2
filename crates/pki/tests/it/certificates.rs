//! Certificate issuance, request validation and chain verification.

use crate::support::{DAY, NOW, TestClock, YEAR, after, agent, before, certify, forge, new_ca, new_cluster, rcgen_key, trust};
use floe_model::{Nanos, Timestamp};
use floe_pki::{
    CLOCK_SKEW, Ca, CaError, CertificateDer, ClusterId, Credentials, Fingerprint, Keypair, MAX_CAS, MAX_CHAIN_LEN, MAX_REQUEST_BYTES,
    PeerError, Request, RequestError, Role, Trust, TrustError,
};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, SanType};

const SECOND: Nanos = Nanos::from_secs(1);

#[test]
fn certificate_carries_agent_identity() {
    let ca = new_cluster();
    for role in [Role::Server, Role::Client] {
        let key = Keypair::generate();
        let certificate = certify(&ca, &key, "one.example", role);
        let peer = trust(&[&ca]).verify(&[certificate], NOW).unwrap();
        assert_eq!((peer.id, peer.role, peer.cluster, peer.name.as_str()), (key.id(), role, ca.cluster(), "one.example"));
        assert_eq!(peer.not_after, after(DAY));
    }
}

#[test]
fn longest_name_stays_within_documented_sizes() {
    let ca = new_cluster();
    let key = Keypair::generate();
    let sizes = |name: &str| (key.request(&name.parse().unwrap()).len(), certify(&ca, &key, name, Role::Server).len());
    let (short, name) = (sizes("n"), "n".repeat(255));
    let long = sizes(&name);
    assert!(short.0 <= 150 && long.0 <= 450 && short.1 <= 600 && long.1 <= 900, "{short:?} {long:?}");
    let certificate = certify(&ca, &key, &name, Role::Server);
    assert_eq!(trust(&[&ca]).verify(&[certificate], NOW).unwrap().name.as_str(), name);
}

#[test]
fn certificate_is_valid_from_backdated_start_to_expiry() {
    let ca = Ca::create(ClusterId::generate(), before(DAY), YEAR).unwrap();
    let leaf = [certify(&ca, &Keypair::generate(), "one", Role::Server)];
    let trust = trust(&[&ca]);
    assert!(trust.verify(&leaf, before(CLOCK_SKEW)).is_ok());
    assert!(trust.verify(&leaf, after(DAY)).is_ok());
    let name = || "one".parse().unwrap();
    let early = before(CLOCK_SKEW).plus(Nanos(-SECOND.0));
    assert_eq!(trust.verify(&leaf, early), Err(PeerError::NotYetValid { name: name(), not_before: before(CLOCK_SKEW), now: early }));
    let late = after(DAY).plus(SECOND);
    assert_eq!(trust.verify(&leaf, late), Err(PeerError::Expired { name: name(), not_after: after(DAY), now: late }));
    let text = trust.verify(&leaf, late).unwrap_err().to_string();
    assert!(text.contains("ended at 2026-01-02T00:00:00Z, and this machine's clock says 2026-01-02T00:00:01Z"), "{text}");
}

#[test]
fn certificate_does_not_outlive_its_ca() {
    let ca = Ca::create(ClusterId::generate(), NOW, Nanos::from_hours(1)).unwrap();
    let leaf = [certify(&ca, &Keypair::generate(), "one", Role::Server)];
    assert_eq!(trust(&[&ca]).verify(&leaf, NOW).unwrap().not_after, ca.validity().not_after);
}

#[test]
fn expired_ca_neither_issues_nor_verifies() {
    let ca = Ca::create(ClusterId::generate(), NOW, Nanos::from_hours(1)).unwrap();
    let key = Keypair::generate();
    let request = Request::verify(&key.request(&"one".parse().unwrap())).unwrap();
    for now in [before(DAY), after(DAY)] {
        assert!(matches!(ca.issue(&request, Role::Client, now, DAY), Err(CaError::NotValidNow { .. })));
    }
    let outlives_ca = forge(&ca, &key, |_| ());
    let late = after(Nanos::from_hours(2));
    assert!(trust(&[&ca]).verify(std::slice::from_ref(&outlives_ca), NOW).is_ok());
    assert!(matches!(trust(&[&ca]).verify(&[outlives_ca], late), Err(PeerError::CaNotValidNow { .. })));
}

#[test]
fn subsecond_lifetime_is_rejected() {
    let cluster = ClusterId::generate();
    assert!(Ca::create(cluster, NOW, SECOND).is_ok());
    for lifetime in [Nanos(999_999_999), Nanos::ZERO, Nanos(-1)] {
        assert!(matches!(Ca::create(cluster, NOW, lifetime), Err(CaError::Lifetime(_))));
    }
}

#[test]
fn serial_numbers_are_unique() {
    let (ca, key) = (new_cluster(), Keypair::generate());
    let serial = |der: CertificateDer<'_>| x509_parser::parse_x509_certificate(&der).unwrap().1.tbs_certificate.serial.clone();
    let (one, two) = (serial(certify(&ca, &key, "one", Role::Server)), serial(certify(&ca, &key, "one", Role::Server)));
    assert_ne!(one, two);
    assert!(one.bits() > 64 && one.bits() <= 128, "{one}");
}

#[test]
fn ca_cannot_sign_intermediates() {
    let ca = new_cluster();
    let (_, parsed) = x509_parser::parse_x509_certificate(ca.certificate()).unwrap();
    assert_eq!(parsed.basic_constraints().unwrap().unwrap().value.path_len_constraint, Some(0));
}

#[test]
fn ca_round_trips_through_parts() {
    let ca = new_cluster();
    let restored = Ca::from_parts(ca.certificate(), ca.key()).unwrap();
    assert_eq!((restored.cluster(), restored.fingerprint(), restored.validity()), (ca.cluster(), ca.fingerprint(), ca.validity()));
    let leaf = [certify(&restored, &Keypair::generate(), "one", Role::Client)];
    assert!(trust(&[&ca]).verify(&leaf, NOW).is_ok());
}

#[test]
fn mismatched_ca_parts_are_rejected() {
    let (ca, other) = (new_cluster(), new_cluster());
    assert!(matches!(Ca::from_parts(ca.certificate(), other.key()), Err(CaError::KeyMismatch)));
    assert!(matches!(Ca::from_parts(ca.certificate(), b"key"), Err(CaError::Key(_))));
    assert!(matches!(Ca::from_parts(b"certificate", ca.key()), Err(CaError::Malformed(_))));
    let key = Keypair::generate();
    let leaf = certify(&ca, &key, "one", Role::Server);
    assert!(matches!(Ca::from_parts(&leaf, key.pkcs8()), Err(CaError::Malformed(_))));
}

#[test]
fn secrets_are_not_printed() {
    let ca = new_cluster();
    let text = format!("{ca:?} {:?}", agent(&ca, "one", Role::Server));
    let seed = format!("{:?}", ca.key().last_chunk::<32>().unwrap());
    assert!(text.contains(&ca.fingerprint().to_string()) && !text.contains(seed.trim_matches(['[', ']'])), "{text}");
}

#[test]
fn request_proves_key_possession() {
    let key = Keypair::generate();
    let der = key.request(&"one".parse().unwrap());
    let request = Request::verify(&der).unwrap();
    assert_eq!((request.id(), request.name().as_str()), (key.id(), "one"));
    let mut flipped = der.clone();
    *flipped.last_mut().unwrap() ^= 1;
    assert_eq!(Request::verify(&flipped), Err(RequestError::Signature));
    // A stolen signature on a request with another key.
    let other = Keypair::generate().request(&"one".parse().unwrap());
    let (stolen_signature, own_content) = (der.last_chunk::<64>().unwrap(), other.split_at(other.len() - 64).0);
    assert_eq!(Request::verify(&[own_content, stolen_signature].concat()), Err(RequestError::Signature));
}

#[test]
fn corrupted_request_is_rejected_or_unchanged() {
    let der = Keypair::generate().request(&"one".parse().unwrap());
    let original = Request::verify(&der).unwrap();
    for (at, bit) in (0..der.len()).flat_map(|at| (0..8).map(move |bit| (at, 1 << bit))) {
        let mut damaged = der.clone();
        *damaged.get_mut(at).unwrap() ^= bit;
        // The outer DER framing is not signed and has several accepted encodings, so a flipped bit may still yield the same request.
        assert!(Request::verify(&damaged).map_or(true, |parsed| parsed == original), "byte {at}, bit {bit:#x}");
    }
    for end in 0..der.len() {
        assert!(Request::verify(der.get(..end).unwrap()).is_err(), "cut at {end}");
    }
    assert!(matches!(Request::verify(&[der, vec![0]].concat()), Err(RequestError::Malformed(_))));
}

#[test]
fn requests_are_bounded() {
    let malformed = Request::verify(&[0; MAX_REQUEST_BYTES]);
    assert!(matches!(malformed, Err(RequestError::Malformed(_))), "{malformed:?}");
    assert_eq!(Request::verify(&[0; MAX_REQUEST_BYTES + 1]), Err(RequestError::TooLarge(MAX_REQUEST_BYTES + 1)));
}

#[test]
fn nonconforming_request_is_rejected() {
    let request = |key: &rcgen::KeyPair, change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "one");
        change(&mut params);
        Request::verify(params.serialize_request(key).unwrap().der())
    };
    let key = rcgen_key(Keypair::generate().pkcs8());
    assert!(request(&key, |_| ()).is_ok());
    let changes: [fn(&mut CertificateParams); 5] = [
        |request| request.subject_alt_names = vec![SanType::URI("floe://other/server/id".try_into().unwrap())],
        |request| request.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained),
        |request| request.distinguished_name = rcgen::DistinguishedName::new(),
        |request| request.distinguished_name.push(DnType::OrganizationName, "other"),
        |request| request.distinguished_name.push(DnType::CommonName, "a name with spaces"),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        assert!(matches!(request(&key, change), Err(RequestError::Malformed(_))), "change {number}");
    }
    let p256 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    assert_eq!(request(&p256, |_| ()), Err(RequestError::Malformed("its key is not Ed25519")));
}

#[test]
fn id_must_match_key() {
    let (ca, key, victim) = (new_cluster(), Keypair::generate(), Keypair::generate());
    let uri = format!("floe://{}/server/{}", ca.cluster(), victim.id());
    let forged = forge(&ca, &key, |params| params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().unwrap())]);
    let expected = PeerError::IdMismatch { name: "forged".parse().unwrap(), claimed: victim.id(), key: key.id() };
    assert_eq!(trust(&[&ca]).verify(&[forged], NOW), Err(expected));
}

#[test]
fn nonconforming_certificate_is_rejected_despite_ca_signature() {
    let (ca, key) = (new_cluster(), Keypair::generate());
    let uri = |text: String| vec![SanType::URI(text.as_str().try_into().unwrap())];
    let (cluster, id) = (ca.cluster(), key.id());
    let trust = trust(&[&ca]);
    assert!(trust.verify(&[forge(&ca, &key, |_| ())], NOW).is_ok(), "the unmodified forgery is valid");
    for text in [
        format!("floe://{cluster}"),
        format!("floe://{cluster}/server"),
        format!("floe://{cluster}/leader/{id}"),
        format!("floe://{cluster}/server/{id}/"),
        format!("floe://{cluster}/server/{}", id.to_string().to_uppercase()),
        format!("https://{cluster}/server/{id}"),
    ] {
        let forged = forge(&ca, &key, |params| params.subject_alt_names = uri(text.clone()));
        assert!(matches!(trust.verify(&[forged], NOW), Err(PeerError::Malformed(_))), "{text}");
    }
    let changes: [fn(&mut CertificateParams); 6] = [
        |params| params.subject_alt_names.push(SanType::DnsName("localhost".try_into().unwrap())),
        |params| params.subject_alt_names.clear(),
        |params| params.distinguished_name.push(DnType::OrganizationName, "other"),
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
        |params| params.extended_key_usages.clear(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        assert!(matches!(trust.verify(&[forge(&ca, &key, change)], NOW), Err(PeerError::Malformed(_))), "change {number}");
    }
    let as_ca = forge(&ca, &key, |params| params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained));
    assert!(matches!(trust.verify(&[as_ca], NOW), Err(PeerError::Unusable { .. })));
}

#[test]
fn certificate_corruption_is_detected_at_every_byte() {
    let ca = new_cluster();
    let leaf = certify(&ca, &Keypair::generate(), "one", Role::Server);
    let trust = trust(&[&ca]);
    for at in 0..leaf.len() {
        let mut damaged = leaf.to_vec();
        *damaged.get_mut(at).unwrap() ^= 0x04;
        assert!(trust.verify(&[damaged.into()], NOW).is_err(), "byte {at}");
    }
}

#[test]
fn wrong_cluster_is_distinguished_from_unknown_ca() {
    let (ours, theirs) = (new_cluster(), new_cluster());
    let leaf = [certify(&theirs, &Keypair::generate(), "one", Role::Server)];
    let error = trust(&[&ours]).verify(&leaf, NOW).unwrap_err();
    assert_eq!(error, PeerError::WrongCluster { theirs: theirs.cluster(), ours: ours.cluster() });
    assert!(error.to_string().contains(&ours.cluster().to_string()) && error.to_string().contains(&theirs.cluster().to_string()));
    // An impostor CA that claims our cluster ID.
    let impostor = new_ca(ours.cluster());
    let leaf = [certify(&impostor, &Keypair::generate(), "one", Role::Server)];
    assert_eq!(trust(&[&ours]).verify(&leaf, NOW), Err(PeerError::UnknownCa { name: "one".parse().unwrap() }));
}

#[test]
fn agent_cannot_issue_certificates() {
    let ca = new_cluster();
    let (server, accomplice) = (Keypair::generate(), Keypair::generate());
    let leaf = certify(&ca, &server, "one", Role::Server);
    let uri = format!("floe://{}/server/{}", ca.cluster(), accomplice.id());
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "friend");
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().unwrap())];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let issuer = rcgen::Issuer::from_ca_cert_der(&leaf, rcgen_key(server.pkcs8())).unwrap();
    let forged = params.signed_by(&rcgen_key(accomplice.pkcs8()), &issuer).unwrap();
    let chain = [forged.der().clone(), leaf, ca.certificate().clone()];
    assert_eq!(trust(&[&ca]).verify(&chain, NOW), Err(PeerError::UnknownCa { name: "friend".parse().unwrap() }));
}

#[test]
fn both_cas_are_trusted_during_rotation() {
    let old = new_cluster();
    let new = new_ca(old.cluster());
    let by_old = [certify(&old, &Keypair::generate(), "one", Role::Server)];
    let by_new = [certify(&new, &Keypair::generate(), "two", Role::Server)];
    let both = trust(&[&old, &new]);
    assert!(both.verify(&by_old, NOW).is_ok() && both.verify(&by_new, NOW).is_ok());
    let new_only = trust(&[&new]);
    assert!(new_only.verify(&by_new, NOW).is_ok());
    assert!(matches!(new_only.verify(&by_old, NOW), Err(PeerError::UnknownCa { .. })));
}

#[test]
fn trust_requires_cas_of_one_cluster() {
    let (ca, other) = (new_cluster(), new_cluster());
    let (one, two) = (ca.certificate().clone(), other.certificate().clone());
    assert_eq!(Trust::new(vec![]).unwrap_err(), TrustError::Empty);
    assert_eq!(Trust::new(vec![one.clone(), two]).unwrap_err(), TrustError::MixedClusters(ca.cluster(), other.cluster()));
    assert!(Trust::new(vec![one.clone(); MAX_CAS]).is_ok());
    assert_eq!(Trust::new(vec![one; MAX_CAS + 1]).unwrap_err(), TrustError::TooMany(MAX_CAS + 1));
    let key = Keypair::generate();
    let agent = certify(&ca, &key, "one", Role::Server);
    assert!(matches!(Trust::new(vec![agent]), Err(TrustError::Malformed(_))));
    let uri = format!("floe://{}", ca.cluster());
    let not_a_ca = forge(&ca, &key, |params| params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().unwrap())]);
    assert_eq!(Trust::new(vec![not_a_ca]).unwrap_err(), TrustError::Malformed("it is not a CA certificate"));
}

#[test]
fn chains_are_bounded() {
    let ca = new_cluster();
    let leaf = certify(&ca, &Keypair::generate(), "one", Role::Server);
    let trust = trust(&[&ca]);
    assert_eq!(trust.verify(&[], NOW), Err(PeerError::NoCertificate));
    assert!(trust.verify(&vec![leaf.clone(); MAX_CHAIN_LEN], NOW).is_ok());
    assert_eq!(trust.verify(&vec![leaf; MAX_CHAIN_LEN + 1], NOW), Err(PeerError::ChainTooLong(MAX_CHAIN_LEN + 1)));
    let large = CertificateDer::from(vec![0x30; 4097]);
    assert_eq!(trust.verify(&[large], NOW), Err(PeerError::Malformed("it is larger than 4096 bytes")));
}

#[test]
fn client_is_rejected_where_server_is_required() {
    let ca = new_cluster();
    let leaf = [certify(&ca, &Keypair::generate(), "one", Role::Client)];
    let error = trust(&[&ca]).verify_role(&leaf, Role::Server, NOW).unwrap_err();
    assert_eq!(error, PeerError::WrongRole { name: "one".parse().unwrap(), actual: Role::Client, expected: Role::Server });
    assert!(trust(&[&ca]).verify_role(&leaf, Role::Client, NOW).is_ok());
}

#[test]
fn fingerprint_pins_last_certificate_of_chain() {
    let (ca, other) = (new_cluster(), new_cluster());
    let leaf = certify(&ca, &Keypair::generate(), "one", Role::Server);
    let pinned = ca.fingerprint();
    let chain = [leaf.clone(), ca.certificate().clone()];
    assert_eq!(pinned.pinned_ca(&chain), Ok(ca.certificate()));
    assert_eq!(pinned.pinned_ca(std::slice::from_ref(&leaf)), Err(PeerError::WrongCa { pinned, presented: Fingerprint::of(&leaf) }));
    assert_eq!(other.fingerprint().pinned_ca(&chain), Err(PeerError::WrongCa { pinned: other.fingerprint(), presented: pinned }));
    assert_eq!(pinned.pinned_ca(&[]), Err(PeerError::NoCertificate));
}

#[test]
fn extreme_timestamps_are_handled() {
    for now in [Timestamp(i64::MIN), Timestamp(0), Timestamp(i64::MAX)] {
        let ca = Ca::create(ClusterId::generate(), now, YEAR);
        let validity = ca.map(|ca| ca.validity());
        assert!(validity.is_ok_and(|period| period.not_before <= period.not_after), "{now}");
    }
}

#[test]
fn issuer_is_tracked_and_ca_can_be_described() {
    let cluster = ClusterId::generate();
    let (old, new) = (new_ca(cluster), new_ca(cluster));
    let key = Keypair::generate();
    let both = trust(&[&old, &new]);
    let credentials =
        Credentials::new(key.clone(), certify(&old, &key, "x", Role::Server), both.clone(), TestClock::new().clock()).unwrap();
    assert_eq!(credentials.issuer(), old.fingerprint());
    credentials.replace(certify(&new, &key, "x", Role::Server), both).unwrap();
    assert_eq!(credentials.issuer(), new.fingerprint());
    assert_eq!(floe_pki::ca::describe(new.certificate()).unwrap(), (new.fingerprint(), new.validity()));
    assert!(floe_pki::ca::describe(&certify(&new, &key, "x", Role::Server)).is_err());
}
