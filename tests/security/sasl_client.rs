//! A connection that sends single requests and single messages of SASL.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Bytes, BytesMut};
use millrace_access::scram::{self, Keys};
use millrace_metadata::security::ScramMechanism;
use millrace_protocol::message::common_versions;
use millrace_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use millrace_protocol::messages::{
    AlterUserScramCredentialsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use millrace_protocol::{Request, StrBytes, decode_response, encode_request};
use millrace_tests::wire::Wire;

/// SASL_AUTHENTICATION_FAILED
pub const FAILED: i16 = 58;

pub struct SaslClient(pub Wire);

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the change that gives a user this password.
pub fn upsertion(user: &str, mechanism: ScramMechanism, password: &str) -> ScramCredentialUpsertion {
    let salt = format!("{user:0>26}");
    let salted = scram::salted_password(mechanism, password.as_bytes(), salt.as_bytes(), 4096);
    let upsertion = ScramCredentialUpsertion::default().with_name(text(user)).with_mechanism(mechanism as i8);
    upsertion.with_iterations(4096).with_salt(salt.into()).with_salted_password(salted.0.into())
}

impl SaslClient {
    pub fn connect(port: u16) -> Self {
        Self(Wire::connect(port, Duration::from_secs(90)).unwrap())
    }

    /// Connects and logs in with PLAIN.
    pub fn of_user(port: u16, user: &str, password: &str) -> Self {
        let mut client = Self::connect(port);
        let response = client.plain(user, password);
        assert_eq!(response.error_code, 0, "{response:?}");
        client
    }

    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> std::io::Result<()> {
        let mut frame = BytesMut::new();
        encode_request(&mut frame, version, 1, "test", request).unwrap();
        self.0.send(&frame)
    }

    /// Returns `None` if the broker closes the connection.
    pub fn try_ask<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let frame = self.send(version, request).and_then(|()| self.0.receive_frame());
        let frame = frame.inspect_err(|error| assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock)).ok()?;
        Some(decode_response::<R>(frame.into(), version, 1).unwrap())
    }

    /// Asks in the newest version.
    pub fn ask<R: Request>(&mut self, request: &R) -> R::Response {
        self.try_ask(common_versions::<R>().unwrap().max, request).expect("the broker has closed the connection")
    }

    /// Returns true if the broker answers an ordinary request, and false if it closes the connection.
    pub fn is_served(&mut self) -> bool {
        self.try_ask(12, &MetadataRequest::default()).is_some()
    }

    /// Returns the error code.
    pub fn handshake(&mut self, mechanism: &str) -> i16 {
        self.ask(&SaslHandshakeRequest::default().with_mechanism(text(mechanism))).error_code
    }

    pub fn say(&mut self, message: &str) -> SaslAuthenticateResponse {
        self.ask(&SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message.to_owned())))
    }

    pub fn plain(&mut self, user: &str, password: &str) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake("PLAIN"), 0);
        self.say(&format!("\0{user}\0{password}"))
    }

    /// Logs in with OAUTHBEARER. Returns `None` if the broker closes the connection.
    pub fn bearer(&mut self, token: &str) -> Option<SaslAuthenticateResponse> {
        assert_eq!(self.handshake("OAUTHBEARER"), 0);
        let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
        self.try_ask(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()))
    }

    /// Logs in with SCRAM. The nonce of the client is `mine`, and `final_nonce` gets that of the server. Returns the challenge and the last response.
    pub fn scram(
        &mut self,
        mechanism: ScramMechanism,
        (user, password): (&str, &str),
        extensions: &str,
        final_nonce: fn(&str) -> String,
    ) -> (String, SaslAuthenticateResponse) {
        assert_eq!(self.handshake(mechanism.name()), 0);
        let first = format!("n={},r=mine{extensions}", user.replace('=', "=3D").replace(',', "=2C"));
        let challenge = String::from_utf8(self.say(&format!("n,,{first}")).auth_bytes.to_vec()).unwrap();
        let fields = Vec::from_iter(challenge.split(',').map(|field| &field[2..]));
        let salt = BASE64_STANDARD.decode(fields[1]).unwrap();
        let keys = Keys::of_password(mechanism, password.as_bytes(), &salt, fields[2].parse().unwrap());
        let last = format!("c=biws,r={}", final_nonce(fields[0]));
        let signed = format!("{first},{challenge},{last}");
        let response = self.say(&format!("{last},p={}", BASE64_STANDARD.encode(keys.client_proof(signed.as_bytes()))));
        if let Some(signature) = response.auth_bytes.strip_prefix(b"v=") {
            assert!(keys.is_server_signature(signed.as_bytes(), &BASE64_STANDARD.decode(signature).unwrap()));
        }
        (challenge, response)
    }

    /// Gives a user this password for both mechanisms of SCRAM.
    pub fn set_password(&mut self, user: &str, password: &str) {
        let upsertions = ScramMechanism::ALL.map(|mechanism| upsertion(user, mechanism, password));
        let response = self.ask(&AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.into()));
        assert_eq!(response.results[0].error_code, 0, "{response:?}");
    }
}
