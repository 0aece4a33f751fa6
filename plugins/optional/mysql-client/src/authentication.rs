//! The plugins `mysql_native_password`, `caching_sha2_password`, `sha256_password` and `mysql_clear_password`.
//!
//! `AuthProc` of mysql_common is not used, because it links a regular expression engine to read the server's key.

use crate::tls::Mode;
use crate::transport::Transport;
use crate::{MysqlError, Options};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::crypto::der::parse_pub_key_pkcs8;
use mysql_common::crypto::rsa::{GetRandom, Pkcs1OaepPadding, PublicKey};
use mysql_common::packets::AuthPlugin;

// The first bytes of the server's packets.
const OK: u8 = 0x00;
const MORE_DATA: u8 = 0x01;
const SWITCH: u8 = 0xfe;
// What follows `MORE_DATA` in `caching_sha2_password`.
const IS_CACHED: u8 = 0x03;
const NEEDS_PASSWORD: u8 = 0x04;
// The client's requests for the public key.
const SHA256_KEY: u8 = 0x01;
const CACHING_SHA2_KEY: u8 = 0x02;

/// No login with these plugins has more packets of the server.
const MAX_ROUNDS: usize = 6;

pub(crate) struct Login<'a> {
    options: &'a Options,
    mode: Mode,
    is_tls: bool,
    plugin: AuthPlugin<'static>,
    nonce: [u8; 20],
}

impl<'a> Login<'a> {
    pub(crate) fn new(
        options: &'a Options,
        mode: Mode,
        is_tls: bool,
        plugin: AuthPlugin<'static>,
        nonce: &[u8],
    ) -> Result<Self, MysqlError> {
        let nonce = *nonce.first_chunk().ok_or_else(|| MysqlError::malformed("a short nonce"))?;
        Ok(Self { options, mode, is_tls, plugin, nonce })
    }

    fn password(&self) -> &[u8] {
        self.options.password.as_deref().unwrap_or_default().as_bytes()
    }

    fn terminated_password(&self) -> Vec<u8> {
        [self.password(), &[0]].concat()
    }

    pub(crate) fn first_answer(&self) -> Result<Vec<u8>, MysqlError> {
        let password = self.password();
        match &self.plugin {
            AuthPlugin::MysqlNativePassword => Ok(scramble_native(&self.nonce, password).map_or(vec![], Vec::from)),
            AuthPlugin::CachingSha2Password => Ok(scramble_sha256(&self.nonce, password).map_or(vec![], Vec::from)),
            AuthPlugin::Sha256Password if self.is_tls || password.is_empty() => Ok(self.terminated_password()),
            AuthPlugin::Sha256Password => Ok(vec![SHA256_KEY]),
            AuthPlugin::MysqlClearPassword if self.mode >= Mode::VerifyCa => Ok(self.terminated_password()),
            AuthPlugin::MysqlClearPassword => {
                let setting = self.options.tls.name("mode");
                let way_out = format!("set {setting} to verify_ca or verify_identity");
                Err(MysqlError::Unusable(format!("the server asks for the password in clear text; {way_out}")))
            }
            other => {
                let name = String::from_utf8_lossy(other.as_bytes());
                let way_out = "give the account caching_sha2_password or mysql_native_password";
                Err(MysqlError::Unusable(format!("the login with {name:.64} is not supported; {way_out}")))
            }
        }
    }

    /// Answers the server until it accepts the login. The first answer must be sent.
    pub(crate) fn complete(mut self, transport: &mut Transport) -> Result<(), MysqlError> {
        for _ in 0..MAX_ROUNDS {
            let answer = match &*transport.read()? {
                [OK, ..] => return Ok(()),
                [SWITCH, request @ ..] => self.switch(request)?,
                [MORE_DATA, IS_CACHED] => continue,
                [MORE_DATA, NEEDS_PASSWORD] if self.is_tls => self.terminated_password(),
                [MORE_DATA, NEEDS_PASSWORD] => vec![CACHING_SHA2_KEY],
                [MORE_DATA, key @ ..] => self.encrypted_password(key)?,
                _ => break,
            };
            transport.write(&[], &answer)?;
        }
        Err(MysqlError::malformed("an unknown step of the login"))
    }

    fn switch(&mut self, request: &[u8]) -> Result<Vec<u8>, MysqlError> {
        let mut parts = request.splitn(2, |byte| *byte == 0);
        self.plugin = AuthPlugin::from_bytes(parts.next().unwrap_or_default()).into_owned();
        self.nonce = parts.next().and_then(<[u8]>::first_chunk).copied().unwrap_or(self.nonce);
        self.first_answer()
    }

    /// Encrypts the password with the public RSA key of the server.
    fn encrypted_password(&self, pem: &[u8]) -> Result<Vec<u8>, MysqlError> {
        let pem = String::from_utf8_lossy(pem);
        let body: String = pem.lines().filter(|line| !line.starts_with('-')).map(str::trim).collect();
        let der = STANDARD.decode(body.trim_end_matches('\0')).ok().filter(|der| !der.is_empty());
        let numbers = der.and_then(|der| parse_pub_key_pkcs8(&der).ok());
        let (modulus, exponent) = numbers.ok_or_else(|| MysqlError::malformed("an unknown public key"))?;
        let key = PublicKey::new(modulus, exponent);

        let mut masked = self.terminated_password();
        masked.iter_mut().zip(self.nonce.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        // OAEP adds two SHA-1 hashes and two bytes.
        if masked.len() + 42 > key.num_octets() {
            return Err(MysqlError::Unusable("the password is too long for the server's RSA key; use TLS".into()));
        }
        let encrypted = key.encrypt_block(masked, Pkcs1OaepPadding::new(GetRandom));
        encrypted.map_err(|error| MysqlError::Unusable(format!("the password cannot be encrypted: {error}")))
    }
}
