//! Reads the certificates and private keys of a store, whose content shows its format: PEM, PKCS#12, JKS, or one certificate or key in DER.

use crate::certificate::Certificate;
use crate::jks::{self, JavaKeyStore};
use crate::pem::{self, element};
use crate::rustls::pki_types::PrivateKeyDer;
use crate::store_error::{ConvertibleFormat, KeyStoreError};
use p12_keystore::error::Error as Pkcs12Error;
use p12_keystore::{Pkcs12Archive, Pkcs12Limits};
use std::cell::Cell;

/// What a store has.
#[derive(Debug, Default)]
pub struct Entries {
    /// The certificates that count if it is a trust store.
    pub(crate) certificates: Vec<Certificate>,
    /// The certificates that a PKCS#12 or JKS store has only as the chain of a key. As in Java, they are not trusted.
    pub(crate) chains: Vec<Certificate>,
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    /// True if a JKS store has a key that no password decrypts. It can still serve as a trust store.
    has_locked_key: bool,
}

impl Entries {
    /// Fails with the reason if the store has no key but one that its passwords do not decrypt.
    pub(crate) fn check_keys(&self, password_key: &str) -> Result<(), String> {
        match self.has_locked_key && self.keys.is_empty() {
            true => Err(format!("the password of its private key is missing or wrong; check {password_key}")),
            false => Ok(()),
        }
    }
}

/// Reads a store. `password_key` is the name of the setting for the passwords.
///
/// # Errors
/// Fails with the cause and the next step.
pub fn parse(content: &[u8], passwords: &[String], password_key: &str) -> Result<Entries, KeyStoreError> {
    read(content, (passwords, password_key), |archive| {
        decrypt(archive, passwords, password_key, &Pkcs12Limits::default())
    })
}

/// Reads the store of a guest, whose limits cannot interrupt the host. So the work of decryption is limited to about a second, and
/// scrypt, which may take a gigabyte, is refused.
pub(crate) fn parse_of_guest(
    content: &[u8],
    passwords: &[String],
    password_key: &str,
) -> Result<Entries, KeyStoreError> {
    let (limits, is_second) = (Pkcs12Limits::default().max_kdf_cost(3_000_000).allow_scrypt(false), Cell::new(false));
    read(content, (passwords, password_key), |archive| match is_second.replace(true) {
        true => Err(KeyStoreError::SeveralEncryptedKeys),
        false => decrypt(archive, passwords, password_key, &limits),
    })
}

fn read(
    content: &[u8],
    (passwords, password_key): (&[String], &str),
    open: impl Fn(&[u8]) -> Result<Pkcs12Archive, KeyStoreError>,
) -> Result<Entries, KeyStoreError> {
    let text = pem::text(content);
    match content {
        _ if content.starts_with(&jks::MAGIC) => of_jks(JavaKeyStore::parse(content, passwords, password_key)?),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(KeyStoreError::NeedsConversion(ConvertibleFormat::Jceks)),
        _ if text.contains("-----BEGIN ") => of_pem(&text, open),
        [0x30, ..] => match Certificate::parse(content) {
            Some(certificate) => Ok(Entries { certificates: vec![certificate], ..Entries::default() }),
            None => of_der(content, open),
        },
        _ if text.trim().is_empty() => Err(KeyStoreError::Empty),
        _ => Err(KeyStoreError::UnknownFormat),
    }
}

/// Reads a key or a PKCS#12 store. The first element of the sequence tells them apart.
fn of_der(der: &[u8], open: impl Fn(&[u8]) -> Result<Pkcs12Archive, KeyStoreError>) -> Result<Entries, KeyStoreError> {
    let length_bytes = der.get(1).map_or(0, |first| first.saturating_sub(0x80));
    match (der.get(2 + usize::from(length_bytes)..), PrivateKeyDer::try_from(der)) {
        // The version of a key. That of a store is 3.
        (Some([0x02, 0x01, 0 | 1, ..]), Ok(key)) => Ok(Entries { keys: vec![key.clone_key()], ..Entries::default() }),
        // The algorithm of an encrypted key.
        (Some([0x30, ..]), _) => of_archive(&open(&archive_of_key(der))?),
        _ => of_archive(&open(der)?),
    }
}

fn of_pem(text: &str, open: impl Fn(&[u8]) -> Result<Pkcs12Archive, KeyStoreError>) -> Result<Entries, KeyStoreError> {
    let mut entries = Entries::default();
    for (label, der) in pem::blocks(text)? {
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => entries.certificates.push(certificate(&der)?),
            "PRIVATE KEY" => entries.keys.push(PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => entries.keys.push(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => entries.keys.push(PrivateKeyDer::Sec1(der.into())),
            "ENCRYPTED PRIVATE KEY" => entries.keys.extend(of_archive(&open(&archive_of_key(&der))?)?.keys),
            "PKCS7" => return Err(KeyStoreError::NeedsConversion(ConvertibleFormat::Pkcs7)),
            "TRUSTED CERTIFICATE" => {
                return Err(KeyStoreError::NeedsConversion(ConvertibleFormat::TrustSettings));
            }
            "X509 CRL" => {
                return Err(KeyStoreError::HasRevocationList);
            }
            // Such as EC PARAMETERS and CERTIFICATE REQUEST.
            _ => {}
        }
    }
    Ok(entries)
}

fn of_archive(archive: &Pkcs12Archive) -> Result<Entries, KeyStoreError> {
    let keys = archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()));
    let mut entries = Entries { keys: keys.collect(), ..Entries::default() };
    for bag in &archive.certs {
        let is_of_chain = !archive.keys.is_empty() && !bag.trusted && bag.local_key_id.is_none();
        let list = if is_of_chain { &mut entries.chains } else { &mut entries.certificates };
        list.push(certificate(bag.cert.as_der())?);
    }
    Ok(entries)
}

fn of_jks(store: JavaKeyStore<'_>) -> Result<Entries, KeyStoreError> {
    Ok(Entries {
        certificates: store.trusted.into_iter().map(certificate).collect::<Result<_, _>>()?,
        chains: store.issuers.into_iter().map(certificate).collect::<Result<_, _>>()?,
        has_locked_key: store.keys.iter().any(Option::is_none),
        keys: store.keys.into_iter().flatten().map(|key| PrivateKeyDer::Pkcs8(key.into())).collect(),
    })
}

fn certificate(der: &[u8]) -> Result<Certificate, KeyStoreError> {
    Certificate::parse(der).ok_or(KeyStoreError::DamagedCertificate)
}

fn decrypt(
    archive: &[u8],
    passwords: &[String],
    password_key: &str,
    limits: &Pkcs12Limits,
) -> Result<Pkcs12Archive, KeyStoreError> {
    let mut first = None;
    for password in passwords.iter().map(String::as_str).chain([""]) {
        match Pkcs12Archive::from_pkcs12_with_limits(archive, password, limits) {
            Ok(archive) => return Ok(archive),
            Err(error) => first = first.or(Some(error)),
        }
    }
    let key = password_key.to_owned();
    Err(match first {
        Some(Pkcs12Error::UnsupportedEncryptionScheme | Pkcs12Error::UnsupportedMacAlgorithm) => {
            KeyStoreError::UnsupportedEncryption
        }
        Some(Pkcs12Error::InvalidParameters) => KeyStoreError::ExpensiveEncryption,
        // A wrong password gives any of the other errors, because it decrypts to arbitrary bytes.
        _ if passwords.is_empty() => KeyStoreError::NoPassword { key },
        Some(Pkcs12Error::MacError(_)) => KeyStoreError::WrongPassword { key },
        _ => KeyStoreError::WrongPasswordOrDamaged { key },
    })
}

/// Returns a PKCS#12 store with only this encrypted key. Its reader limits the work, and also knows PBE-SHA1-3DES, which is the encryption
/// of PEM keys that were made for Kafka (RFC 7292, section 4).
fn archive_of_key(encrypted: &[u8]) -> Vec<u8> {
    const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const VERSION: &[u8] = b"\x02\x01\x03";
    let typed = |oid: &[u8], content: &[u8]| element(0x30, &[oid, &element(0xa0, &[content])]);
    let list_of = |item: &[u8]| typed(DATA, &element(0x04, &[&element(0x30, &[item])]));
    element(0x30, &[VERSION, &list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted)))])
}
