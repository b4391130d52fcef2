//! The cluster's certificate authority, whose signature defines cluster membership. The first server creates it, and every server holds it.

use crate::{
    CLOCK_SKEW, CertificateDer, ClusterId, Fingerprint, KeyError, Keypair, Request, Role, Validity,
    browser::{BrowserCa, HttpsCertificates},
    certificate::{self, Root},
    key::CertificateSigner,
    random, tls,
};
use floe_model::{Nanos, Timestamp};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, SanType, SerialNumber};
use rustls::{ServerConfig, sign::CertifiedKey};
use std::{fmt, sync::Arc, time::Duration};

/// Failure to load or create a CA, or to issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The certificate is not a valid CA certificate.
    #[error("the CA certificate cannot be used: {0}; restore the server's files from another server or a backup")]
    Malformed(&'static str),
    /// The private key is invalid.
    #[error("the CA key cannot be used")]
    Key(#[source] KeyError),
    /// The key does not match the certificate.
    #[error("the CA key does not match its certificate: restore both files from the same server or backup")]
    KeyMismatch,
    /// The requested lifetime is shorter than a second.
    #[error("a certificate must be valid for at least a second, but {0} was requested")]
    Lifetime(Nanos),
    /// The CA is outside its validity period, so anything it signed would be invalid too.
    #[error(
        "the cluster CA is valid from {not_before} to {not_after}, but this machine's clock reads {now}: correct the clock if it is wrong, \
         otherwise rotate the CA"
    )]
    NotValidNow {
        /// Start of the CA's validity period.
        not_before: Timestamp,
        /// End of the CA's validity period.
        not_after: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// rcgen failed to build the certificate.
    #[error("cannot build the certificate")]
    Build(#[source] rcgen::Error),
}

/// A certificate authority with its private key.
pub struct Ca {
    certificate: CertificateDer<'static>,
    root: Root,
    key: Keypair,
    issuer: Issuer<'static, CertificateSigner>,
}

impl Ca {
    /// Creates a CA for `cluster` with a new key, valid from five minutes before `now` until `lifetime` after it.
    ///
    /// # Errors
    /// If `lifetime` is shorter than a second.
    pub fn create(cluster: ClusterId, now: Timestamp, lifetime: Nanos) -> Result<Self, CaError> {
        let key = Keypair::generate();
        let mut params = base_params(validity_from(now, lifetime)?);
        // The key ID gives the old and the new CA distinct subject names.
        params.distinguished_name.push(DnType::CommonName, format!("floe {cluster} {}", key.id()));
        params.subject_alt_names = vec![uri_san(&certificate::cluster_uri(cluster))?];
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&CertificateSigner(key.clone())).map_err(CaError::Build)?;
        Self::assemble(certificate.der().clone(), key)
    }

    /// Loads a CA from a DER certificate and a PKCS#8 DER key, as returned by [`certificate`](Self::certificate) and [`key`](Self::key).
    ///
    /// # Errors
    /// If either is malformed, or the key does not match the certificate.
    pub fn from_parts(certificate: &[u8], key: &[u8]) -> Result<Self, CaError> {
        let key = Keypair::from_pkcs8(key).map_err(CaError::Key)?;
        Self::assemble(CertificateDer::from(certificate.to_vec()), key)
    }

    fn assemble(certificate: CertificateDer<'static>, key: Keypair) -> Result<Self, CaError> {
        let root = certificate::parse_root(&certificate).map_err(CaError::Malformed)?;
        if root.spki != key.spki() {
            return Err(CaError::KeyMismatch);
        }
        let issuer = Issuer::from_ca_cert_der(&certificate, CertificateSigner(key.clone())).map_err(CaError::Build)?;
        Ok(Self { certificate, root, key, issuer })
    }

    /// The public CA certificate, in DER.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The private key, as PKCS#8 DER. Anyone who reads it can admit any agent to the cluster.
    pub fn key(&self) -> &[u8] {
        self.key.pkcs8()
    }

    /// The cluster that this CA belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.root.cluster
    }

    /// The CA's validity period.
    pub fn validity(&self) -> Validity {
        self.root.validity
    }

    /// The certificate's fingerprint, which join tokens pin.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate)
    }

    /// Issues a DER certificate that grants the requester `role` in the cluster. It is valid from five minutes before `now` until
    /// `lifetime` after it, and never outlives the CA.
    ///
    /// The ID is computed from the request's key. The caller must authorize the role and the name.
    ///
    /// # Errors
    /// If the CA is not valid at `now`, or `lifetime` is shorter than a second.
    pub fn issue(&self, request: &Request, role: Role, now: Timestamp, lifetime: Nanos) -> Result<CertificateDer<'static>, CaError> {
        let ca_validity = self.root.validity;
        if now < ca_validity.not_before || now > ca_validity.not_after {
            return Err(CaError::NotValidNow { not_before: ca_validity.not_before, not_after: ca_validity.not_after, now });
        }
        let requested = validity_from(now, lifetime)?;
        let clamped = Validity {
            not_before: requested.not_before.max(ca_validity.not_before),
            not_after: requested.not_after.min(ca_validity.not_after),
        };
        let mut params = base_params(clamped);
        params.distinguished_name.push(DnType::CommonName, request.name().as_str());
        params.subject_alt_names = vec![uri_san(&certificate::agent_uri(self.root.cluster, role, request.id()))?];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(request, &self.issuer).map_err(CaError::Build)?.into())
    }
}

impl Ca {
    /// Builds the HTTPS configuration for API clients that trust this CA: a new key, and a certificate for all `names` (host names and IP
    /// addresses). No agent accepts it as an agent certificate. Clients without Ed25519 get one from the
    /// [browser CA](Self::browser_certificate).
    ///
    /// # Errors
    /// As [`issue`](Self::issue), and if a name is invalid.
    pub fn https_config(&self, names: &[String], now: Timestamp, lifetime: Nanos) -> Result<Arc<ServerConfig>, CaError> {
        let ca_validity = self.root.validity;
        if now < ca_validity.not_before || now > ca_validity.not_after {
            return Err(CaError::NotValidNow { not_before: ca_validity.not_before, not_after: ca_validity.not_after, now });
        }
        let (key, requested) = (Keypair::generate(), validity_from(now, lifetime)?);
        let mut params = base_params(Validity {
            not_before: requested.not_before.max(ca_validity.not_before),
            not_after: requested.not_after.min(ca_validity.not_after),
        });
        params.distinguished_name.push(DnType::CommonName, "floe");
        let name = |name: &String| match name.parse() {
            Ok(ip) => Ok(SanType::IpAddress(ip)),
            Err(_) => name.as_str().try_into().map(SanType::DnsName).map_err(CaError::Build),
        };
        params.subject_alt_names = names.iter().map(name).collect::<Result<_, _>>()?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&CertificateSigner(key.clone()), &self.issuer).map_err(CaError::Build)?;
        let cluster = Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key.tls_key()));
        Ok(tls::https_config(HttpsCertificates { cluster, browser: self.browser_ca()?.issue(&params)? }))
    }

    /// The certificate of the P-256 CA that signs HTTPS certificates for browsers, in DER. Each call returns other bytes for the same
    /// name and key.
    ///
    /// # Errors
    /// If the certificate cannot be built.
    pub fn browser_certificate(&self) -> Result<CertificateDer<'static>, CaError> {
        self.browser_ca()?.certificate()
    }

    fn browser_ca(&self) -> Result<BrowserCa, CaError> {
        BrowserCa::derive(self.key.pkcs8(), format!("floe browser CA {}", self.key.id()), base_params(self.root.validity))
    }
}

impl fmt::Debug for Ca {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.root.cluster).field("fingerprint", &self.fingerprint()).finish_non_exhaustive()
    }
}

/// Returns the fingerprint and validity period of a DER CA certificate.
///
/// # Errors
/// If it is not a valid CA certificate.
pub fn describe(certificate: &[u8]) -> Result<(Fingerprint, Validity), CaError> {
    let root = certificate::parse_root(certificate).map_err(CaError::Malformed)?;
    Ok((Fingerprint::of(certificate), root.validity))
}

/// The validity period of a certificate issued at `now`.
fn validity_from(now: Timestamp, lifetime: Nanos) -> Result<Validity, CaError> {
    if lifetime < Nanos::from_secs(1) {
        return Err(CaError::Lifetime(lifetime));
    }
    Ok(Validity { not_before: now.plus(Nanos(-CLOCK_SKEW.0)), not_after: now.plus(lifetime) })
}

/// Certificate parameters with only the serial number and validity period set. Times before 1970 are clamped to 1970.
fn base_params(validity: Validity) -> CertificateParams {
    let to_datetime = |at: Timestamp| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(Nanos(at.0).to_std().as_secs());
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.serial_number = Some(SerialNumber::from_slice(random::bytes::<16>().as_slice()));
    params.not_before = to_datetime(validity.not_before);
    params.not_after = to_datetime(validity.not_after);
    params
}

fn uri_san(text: &str) -> Result<SanType, CaError> {
    Ok(SanType::URI(text.try_into().map_err(CaError::Build)?))
}
