//! Java's key stores of the type JKS.
//!
//! ```text
//! store:       magic, version (1 or 2), count, entries, SHA-1 of (password, "Mighty Aphrodite", all bytes before)
//! entry:       1, alias, time, protected key, count, certificates  |  2, alias, time, certificate
//! certificate: type (only in version 2), DER
//! ```
//!
//! Numbers are big-endian and have four bytes, and a time has eight. An alias and a type follow a length of two bytes, and a key and DER one
//! of four. A password is hashed as UTF-16. Source: OpenJDK's `JavaKeyStore` and `KeyProtector`.

use crate::store_error::KeyStoreError;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

/// The first bytes of a store.
pub(crate) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The object identifier 1.3.6.1.4.1.42.2.17.1.1, of the encryption of keys.
const KEY_PROTECTOR: &[u8] = b"\x06\x0a\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01";

/// The entries of a store.
#[derive(Default)]
pub(crate) struct JavaKeyStore<'a> {
    /// The certificates that Java trusts: those that are entries, and the first of each chain.
    pub(crate) trusted: Vec<&'a [u8]>,
    /// The other certificates of the chains.
    pub(crate) issuers: Vec<&'a [u8]>,
    /// The private keys as PKCS#8. A key is `None` if none of the passwords decrypts it.
    pub(crate) keys: Vec<Option<Vec<u8>>>,
}

impl<'a> JavaKeyStore<'a> {
    /// Reads a store. As in Java, its checksum is not verified if there is no password.
    pub(crate) fn parse(content: &'a [u8], passwords: &[String], password_key: &str) -> Result<Self, KeyStoreError> {
        let hashes: Vec<_> = passwords.iter().map(|password| hash_of_password(password)).collect();
        let mut reader = Reader(content);
        let store = Self::read(&mut reader, &hashes).ok_or(KeyStoreError::DamagedJks)?;
        let (body, _) = content.split_at(content.len() - reader.0.len());
        let checksum = reader.take(SHA1_OUTPUT_LEN).ok_or(KeyStoreError::DamagedJks)?;
        if hashes.is_empty() || hashes.iter().any(|hash| digest(hash, &[b"Mighty Aphrodite", body]) == checksum) {
            Ok(store)
        } else {
            Err(KeyStoreError::WrongPasswordOrDamaged { key: password_key.to_owned() })
        }
    }

    fn read(reader: &mut Reader<'a>, hashes: &[Context]) -> Option<Self> {
        reader.take(MAGIC.len())?;
        let version = reader.number(4).filter(|version| matches!(version, 1 | 2))?;
        let mut store = Self::default();
        for _ in 0..reader.number(4)? {
            let (kind, _alias, _time) = (reader.number(4)?, reader.sized(2)?, reader.take(8)?);
            let certificates = match kind {
                1 => {
                    let protected = protected_key(reader.sized(4)?)?;
                    store.keys.push(hashes.iter().find_map(|hash| decrypt(protected, hash)));
                    reader.number(4)?
                }
                2 => 1,
                _ => return None,
            };
            for position in 0..certificates {
                if version == 2 {
                    reader.sized(2)?;
                }
                let list = if position == 0 { &mut store.trusted } else { &mut store.issuers };
                list.push(reader.sized(4)?);
            }
        }
        Some(store)
    }
}

/// The bytes that are not read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads a number of `width` bytes.
    fn number(&mut self, width: usize) -> Option<usize> {
        self.take(width)?.iter().try_fold(0_usize, |sum, byte| Some(sum.checked_mul(256)? + usize::from(*byte)))
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    fn sized(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.take(length)
    }

    /// Reads the content of a DER element with this tag.
    fn element(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.number(1).filter(|found| *found == usize::from(tag))?;
        match self.number(1)? {
            length @ 0..0x80 => self.take(length),
            width => self.sized(width - 0x80),
        }
    }
}

/// Returns the encrypted data of an `EncryptedPrivateKeyInfo` (RFC 5208).
fn protected_key(der: &[u8]) -> Option<&[u8]> {
    let mut fields = Reader(Reader(der).element(0x30)?);
    fields.element(0x30).filter(|algorithm| algorithm.starts_with(KEY_PROTECTOR))?;
    fields.element(0x04)
}

/// A protected key is a salt, the key XORed with a chain of hashes that begins at the salt, and the hash of the key.
fn decrypt(protected: &[u8], password: &Context) -> Option<Vec<u8>> {
    let (salt, rest) = protected.split_at_checked(SHA1_OUTPUT_LEN)?;
    let (encrypted, checksum) = rest.split_at(rest.len().checked_sub(SHA1_OUTPUT_LEN)?);
    let (mut key, mut mask) = (Vec::with_capacity(encrypted.len()), salt.to_vec());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        mask = digest(password, &[mask.as_slice()]);
        key.extend(block.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
    }
    (digest(password, &[key.as_slice()]) == checksum).then_some(key)
}

/// Every hash begins with the password. It is hashed only once, so a long one does not multiply the work.
fn hash_of_password(password: &str) -> Context {
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(&Vec::from_iter(password.encode_utf16().flat_map(u16::to_be_bytes)));
    hash
}

fn digest(password: &Context, parts: &[&[u8]]) -> Vec<u8> {
    let mut hash = password.clone();
    for part in parts {
        hash.update(part);
    }
    hash.finish().as_ref().to_vec()
}
