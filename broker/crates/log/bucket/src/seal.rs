//! Encrypts the objects that can have secrets.
//!
//! ```text
//!  0  version  u8 = 1
//!  1  nonce    12 random bytes
//! 13  content  AES-256-GCM, and then its tag of 16 bytes
//! ```
//!
//! The cipher's key is HKDF-SHA256 of the configured one. The object's key in the bucket is the associated data, so no
//! object can take the place of another.

use crate::{FormatError, OpenError, SetupError};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_config::bucket::{BucketOptions, check_key};
use millrace_model::Random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::sync::Arc;

const VERSION: u8 = 1;
const SALT: &[u8] = b"millrace bucket";
const PURPOSE: &[&[u8]] = &[b"seal"];
/// The associated data of a key check. No object has this key.
const KEY_CHECK: &str = "/key-check";

/// The cipher of a bucket. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Seal(Arc<LessSafeKey>);

impl Seal {
    /// Derives the cipher from the key in the options.
    ///
    /// # Errors
    /// Fails if the key is weak.
    pub fn new(options: &BucketOptions) -> Result<Self, OpenError> {
        let failed = |source| OpenError::new(&options.store, source);
        check_key(&options.key).map_err(|error| failed(SetupError::WeakKey(error)))?;
        let secret = Salt::new(HKDF_SHA256, SALT).extract(&options.key.0);
        let key = secret.expand(PURPOSE, &AES_256_GCM).map_err(|error| failed(SetupError::Cipher(error)))?;
        Ok(Self(Arc::new(LessSafeKey::new(UnboundKey::from(key)))))
    }

    /// Encrypts the content of the object with this key.
    #[expect(clippy::expect_used, reason = "only a content of more than 64 GiB fails")]
    pub fn seal(&self, key: &str, plain: &[u8], random: &dyn Random) -> Bytes {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce);
        let mut content = plain.to_vec();
        let tag = self.0.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(key), &mut content);
        let tag = tag.expect("the content is within the limit of the cipher");
        let pieces: [&[u8]; 4] = [&[VERSION], &nonce, &content, tag.as_ref()];
        pieces.concat().into()
    }

    /// Decrypts the object with this key.
    ///
    /// # Errors
    /// Fails if it is damaged, or was encrypted with another secret or for another object.
    pub fn open(&self, key: &str, sealed: &[u8]) -> Result<Vec<u8>, FormatError> {
        let Some((&[version, ref nonce @ ..], content)) = sealed.split_first_chunk::<{ 1 + NONCE_LEN }>() else {
            return Err(FormatError::ShortSeal(sealed.len()));
        };
        if version != VERSION {
            return Err(FormatError::SealVersion { found: version, known: VERSION });
        }
        let mut content = content.to_vec();
        let plain = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(key), &mut content);
        let len = plain.map_err(|_| FormatError::BrokenSeal)?.len();
        content.truncate(len);
        Ok(content)
    }

    /// Returns a text by which [`Self::matches`] recognizes the secret.
    pub fn key_check(&self, random: &dyn Random) -> String {
        BASE64_STANDARD.encode(self.seal(KEY_CHECK, &[], random))
    }

    /// Returns true if the text is a [`Self::key_check`] of the same secret.
    pub fn matches(&self, key_check: &str) -> bool {
        BASE64_STANDARD.decode(key_check).is_ok_and(|sealed| self.open(KEY_CHECK, &sealed).is_ok())
    }
}
