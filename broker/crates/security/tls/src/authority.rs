//! A small certificate authority, for `millrace security init` and for tests. Its keys are ECDSA with P-256.

use crate::certificate::{Certificate, now};
use crate::error::TlsError;
use crate::key_pair;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::fmt;
use x509_parser::prelude::ASN1Time;

/// The time in which a certificate is valid, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its begin.
    pub not_before: i64,
    /// Its end.
    pub not_after: i64,
}

impl Validity {
    /// Returns the next `days` days. It begins an hour ago, for clocks that are behind.
    pub fn days(days: u32) -> Self {
        Self::seconds_from_now(-3600, i64::from(days) * 86_400)
    }

    /// Returns the time between two moments, which are negative in the past.
    pub fn seconds_from_now(begin: i64, end: i64) -> Self {
        Self { not_before: now().saturating_add(begin), not_after: now().saturating_add(end) }
    }
}

/// A certificate and its private key, each as PEM.
#[derive(Clone, derive_more::Debug)]
#[debug("Issued")]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key in PKCS#8, not encrypted.
    pub key: String,
}

impl Issued {
    /// Returns the key and the certificate in one text, as `ssl.keystore.location` of Kafka and Millrace takes them.
    pub fn keystore(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

/// A certificate with the key that signs others.
#[derive(Debug)]
pub struct Authority {
    own: Issued,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes an authority with a new key.
    ///
    /// # Errors
    /// Fails if the validity is out of range.
    pub fn new(common_name: &str, validity: Validity) -> Result<Self, TlsError> {
        let mut params = params(common_name, &[], validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        let own = Issued { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() };
        Ok(Self { own, issuer: Issuer::new(params, key) })
    }

    /// Loads an authority from what [`Self::certificate`] and [`Self::key`] have returned.
    ///
    /// # Errors
    /// Fails unless these are a valid certificate of an authority and its key in PKCS#8.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, TlsError> {
        let unusable = |reason: String| TlsError::of_setting("the authority", reason);
        let entries = crate::store::parse(format!("{certificate}\n{key}").as_bytes(), &[], "no password on its key");
        let entries = entries.map_err(|error| unusable(error.to_string()))?;
        let pair = key_pair::KeyPair::find(&entries.keys, &entries.certificates).map_err(unusable)?;
        let own = pair.chain.first().filter(|own| own.is_authority);
        let own: &Certificate = own.ok_or_else(|| unusable("its certificate may not issue others".to_owned()))?;
        if let Some(reason) = own.invalidity() {
            return Err(unusable(format!("its certificate {reason}")));
        }
        let signer = entries.keys.iter().find_map(|key| KeyPair::try_from(key).ok());
        let signer = signer.filter(|signer| signer.public_key_raw() == own.public_key);
        let signer =
            signer.ok_or_else(|| unusable("convert its key with: openssl pkcs8 -topk8 -nocrypt".to_owned()))?;
        let issuer = Issuer::from_ca_cert_der(&own.der, signer).map_err(failed)?;
        Ok(Self { own: Issued { certificate: certificate.to_owned(), key: key.to_owned() }, issuer })
    }

    /// Returns its certificate as PEM, which is the trust store of all who trust it.
    pub fn certificate(&self) -> &str {
        &self.own.certificate
    }

    /// Returns its private key as PEM.
    pub fn key(&self) -> &str {
        &self.own.key
    }

    /// Issues a certificate with a new key and the subject `CN=common_name`. With `hosts`, which are names or addresses, it serves a server
    /// and a client. Without them it serves only a client, so that a user with the name of a host cannot pass for that host.
    ///
    /// # Errors
    /// Fails if a host is no valid name, or the validity is out of range.
    pub fn issue(&self, common_name: &str, hosts: &[&str], validity: Validity) -> Result<Issued, TlsError> {
        let mut params = params(common_name, hosts, validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

fn params(common_name: &str, hosts: &[&str], validity: Validity) -> Result<CertificateParams, TlsError> {
    let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = ASN1Time::from_timestamp(validity.not_before).map_err(failed)?.to_datetime();
    params.not_after = ASN1Time::from_timestamp(validity.not_after).map_err(failed)?.to_datetime();
    Ok(params)
}

fn failed(error: impl fmt::Display) -> TlsError {
    TlsError::Issue(error.to_string())
}
