//! The certificate authority. It is created once, kept in two files, and signs certificates for servers and clients.

use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};

use super::certificate::{der_of_pem, pem_of_der, sha256_fingerprint};
use super::serial::serial_number;
use super::{CertificateInfo, PkiError, epoch_of, inspect, inspect_der, is_signed_by, name, request};
use crate::files;

/// How far `notBefore` lies in the past, because machines without a battery-backed clock start with an old time.
const BACKDATE: Duration = Duration::from_secs(24 * 60 * 60);
/// The lifetime of the CA certificate.
const CA_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// TLS servers.
    Server,
    /// TLS clients.
    Client,
    /// Both: servers that call each other.
    Peer,
}

/// The contents of a certificate to sign.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// The common name: a user's name in Kubernetes.
    pub common_name: String,
    /// The organisations: a user's groups in Kubernetes.
    pub organizations: Vec<String>,
    /// The host names for which the certificate is valid.
    pub hostnames: Vec<String>,
    /// The IP addresses for which the certificate is valid.
    pub addresses: Vec<IpAddr>,
    /// What the certificate is for.
    pub usage: Usage,
    /// The time from now to `notAfter`.
    pub life: Duration,
}

/// A certificate and its key, both in PEM.
#[derive(Clone)]
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The private key, PKCS #8.
    pub key: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    der: Vec<u8>,
    epoch: u32,
    /// What follows every certificate that it signs.
    chain: String,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("fingerprint", &self.fingerprint()).finish_non_exhaustive()
    }
}

impl Authority {
    /// Opens `DIR/NAME.crt` and `DIR/NAME.key`, or creates both if neither exists.
    pub fn open(directory: &Path, file_name: &str, now: SystemTime) -> Result<Self, PkiError> {
        let certificate_path = directory.join(format!("{file_name}.crt"));
        let key_path = directory.join(format!("{file_name}.key"));
        let read = |path: &Path| {
            files::read_if_exists(path).map_err(|source| PkiError::File { path: path.to_owned(), source })
        };
        match (read(&certificate_path)?, read(&key_path)?) {
            (Some(certificate), Some(key)) => Self::from_pem(&certificate, &key)?
                .ok_or(PkiError::Mismatch { certificate: certificate_path, key: key_path }),
            (Some(_), None) => Err(PkiError::Half { present: certificate_path, missing: key_path }),
            (None, found) => {
                // A crash between the two writes leaves a key without a certificate. The certificate is then created
                // for that key.
                let (authority, key) = Self::create(file_name, found.as_deref(), now)?;
                let write = |path: &Path, text: &str| {
                    files::write_private(path, text.as_bytes())
                        .map_err(|source| PkiError::File { path: path.to_owned(), source })
                };
                files::private_directory(directory)
                    .map_err(|source| PkiError::File { path: directory.to_owned(), source })?;
                write(&key_path, &key)?;
                write(&certificate_path, &authority.pem)?;
                Ok(authority)
            }
        }
    }

    /// The CA with this certificate and key; `None` if they do not belong together.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Option<Self>, PkiError> {
        let der = der_of_pem(certificate)?;
        let key = KeyPair::from_pem(key)?;
        if inspect_der(&der)?.public_key != key.subject_public_key_info() {
            return Ok(None);
        }
        let issuer = Issuer::from_ca_cert_pem(certificate, key)?;
        Ok(Some(Self { issuer, pem: certificate.to_owned(), der, epoch: 0, chain: String::new() }))
    }

    fn create(common_name: &str, key: Option<&str>, now: SystemTime) -> Result<(Self, String), PkiError> {
        let key =
            key.map_or_else(|| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256), KeyPair::from_pem)?;
        let certificate = ca_params(common_name, now - BACKDATE..now + CA_LIFE).self_signed(&key)?;
        let key_pem = key.serialize_pem();
        let (pem, der) = (certificate.pem(), certificate.der().to_vec());
        let issuer = Issuer::from_ca_cert_pem(&pem, key)?;
        Ok((Self { issuer, pem, der, epoch: 0, chain: String::new() }, key_pem))
    }

    /// Creates the CA that replaces this one, and its cross-certificate (RFC 5280 §3.5) in PEM. With that in their
    /// chain, the new CA's certificates are accepted by whoever trusts this one.
    pub fn successor(&self, name: &str, now: SystemTime) -> Result<(Identity, String), PkiError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = ca_params(name, inspect_der(&self.der)?.not_before..now + CA_LIFE);
        let certificate = params.self_signed(&key)?.pem();
        params.use_authority_key_identifier_extension = true;
        let cross = params.signed_by(&key, &self.issuer)?.pem();
        Ok((Identity { certificate, key: key.serialize_pem() }, cross))
    }

    /// The same CA, which from now on signs in `epoch` (see [`epoch_of`]) and appends `chain` to its certificates.
    #[must_use]
    pub fn in_epoch(self, epoch: u32, chain: String) -> Self {
        Self { epoch, chain, ..self }
    }

    /// The CA certificate in PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The CA certificate in DER.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// The SHA-256 of the CA certificate in DER, in lower-case hexadecimal.
    pub fn fingerprint(&self) -> String {
        sha256_fingerprint(&self.der)
    }

    /// Whether this CA signed the first certificate in a PEM text.
    pub fn signed(&self, pem: &str) -> bool {
        der_of_pem(pem).is_ok_and(|der| is_signed_by(&der, &self.der))
    }

    /// The identity in `DIR/NAME.crt` and `DIR/NAME.key`. It is issued anew if it is missing, is signed by another CA or
    /// in an earlier epoch, differs from `leaf`, or has less than a third of its lifetime left. The flag says whether
    /// it was issued now.
    ///
    /// The new certificate is valid whenever the old one was, from that one's issue on. So if `now` is wrong, in either
    /// direction, clients with the right time accept it nevertheless.
    pub fn identity(
        &self,
        directory: &Path,
        file_name: &str,
        leaf: &Leaf,
        now: SystemTime,
    ) -> Result<(Identity, bool), PkiError> {
        let paths = [directory.join(format!("{file_name}.crt")), directory.join(format!("{file_name}.key"))];
        let [certificate_path, key_path] = &paths;
        let file = |path: &Path, source| PkiError::File { path: path.to_owned(), source };
        let read = |path: &Path| files::read_if_exists(path).map_err(|source| file(path, source));
        let mut validity = validity(leaf, now);
        if let (Some(certificate), Some(key)) = (read(certificate_path)?, read(key_path)?)
            && let Ok(old) = inspect(&certificate)
        {
            let present = Identity { certificate, key };
            if self.still_good(&present, &old, leaf, now) {
                return Ok((present, false));
            }
            let issued = old.not_after.checked_sub(leaf.life + BACKDATE).unwrap_or(old.not_before);
            validity = validity.start.min(issued.max(old.not_before))..validity.end.max(old.not_after);
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let identity = Identity { certificate: self.sign(leaf, &key, validity)?, key: key.serialize_pem() };
        for (path, text) in [(key_path, &identity.key), (certificate_path, &identity.certificate)] {
            files::write_private(path, text.as_bytes()).map_err(|source| file(path, source))?;
        }
        Ok((identity, true))
    }

    fn still_good(&self, identity: &Identity, info: &CertificateInfo, leaf: &Leaf, now: SystemTime) -> bool {
        let Identity { certificate, key } = identity;
        info.common_name == leaf.common_name
            && info.organizations == leaf.organizations
            && info.hostnames == leaf.hostnames
            && info.addresses == leaf.addresses
            && info.has_key(key)
            && info.not_before <= now
            && now + leaf.life / 3 < info.not_after
            && der_of_pem(certificate).is_ok_and(|der| epoch_of(&der) >= self.epoch)
            && self.signed(certificate)
    }

    /// Creates a key and signs a certificate for it.
    pub fn issue(&self, leaf: &Leaf, now: SystemTime) -> Result<Identity, PkiError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        Ok(Identity { certificate: self.sign(leaf, &key, validity(leaf, now))?, key: key.serialize_pem() })
    }

    /// Signs the public key of a certificate request, which must be signed with that key. Everything else in the
    /// request is ignored.
    pub fn sign_request(&self, pem: &str, leaf: &Leaf, now: SystemTime) -> Result<String, PkiError> {
        request::refuse_odd_subject(pem)?;
        let request = CertificateSigningRequestParams::from_pem(pem)
            .map_err(|error| PkiError::Request(error.to_string()))?;
        self.sign(leaf, &request.public_key, validity(leaf, now))
    }

    fn sign(
        &self,
        leaf: &Leaf,
        key: &impl PublicKeyData,
        validity: Range<SystemTime>,
    ) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match leaf.usage {
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Peer => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        for hostname in &leaf.hostnames {
            let san = hostname.as_str().try_into().map_err(|_| PkiError::Name(hostname.clone()))?;
            params.subject_alt_names.push(SanType::DnsName(san));
        }
        params.subject_alt_names.extend(leaf.addresses.iter().map(|address| SanType::IpAddress(*address)));
        params.serial_number = Some(serial_number(self.epoch, key.der_bytes(), validity.end));
        params.not_before = validity.start.into();
        params.not_after = validity.end.into();
        let certificate = params.signed_by(key, &self.issuer)?;
        let key = self.issuer.key();
        let der = name::with_subject(certificate.der(), &leaf.common_name, &leaf.organizations, key)?;
        Ok(pem_of_der(&der) + &self.chain)
    }
}

fn validity(leaf: &Leaf, now: SystemTime) -> Range<SystemTime> {
    // The holder of a short-lived certificate renews it by its age. With the full backdate it would do so at once.
    now - BACKDATE.min(leaf.life / 12)..now + leaf.life
}

fn ca_params(common_name: &str, validity: Range<SystemTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("litek8s-{common_name}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = validity.start.into();
    params.not_after = validity.end.into();
    params
}
