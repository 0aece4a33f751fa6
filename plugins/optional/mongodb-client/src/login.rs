//! Logs in with SCRAM or with the certificate of the client.

use crate::connection::Connection;
use crate::error::MongoError;
use crate::scram::{Hash, Scram};
use crate::uri::{ConnectionString, Mechanism};
use bson::spec::BinarySubtype;
use bson::{Binary, RawDocument, rawdoc};
use md5::{Digest as _, Md5};
use millrace::connector::Error;
use sha1::Sha1;
use sha2::Sha256;

/// UserNotFound, AuthenticationFailed and MechanismUnavailable.
const REFUSALS: [i64; 3] = [11, 18, 334];

/// Returns the database of the user.
pub(crate) fn source(uri: &ConnectionString) -> &str {
    uri.auth_source.as_deref().unwrap_or("admin")
}

pub(crate) fn log_in(
    connection: &mut Connection,
    uri: &ConnectionString,
    hello: &RawDocument,
) -> Result<(), MongoError> {
    let password = uri.password.as_deref().unwrap_or_default();
    let result = match (uri.mechanism.unwrap_or_else(|| best_mechanism(hello)), &uri.user) {
        (Mechanism::X509, _) => {
            connection.run("$external", rawdoc! { "authenticate": 1, "mechanism": "MONGODB-X509" }).map(drop)
        }
        (_, None) => Ok(()),
        (Mechanism::ScramSha256, Some(user)) => {
            let prepared = stringprep::saslprep(password).unwrap_or(password.into());
            exchange::<Sha256>(connection, source(uri), "SCRAM-SHA-256", user, &prepared)
        }
        (Mechanism::ScramSha1, Some(user)) => {
            let digest = format!("{:x}", Md5::digest(format!("{user}:mongo:{password}")));
            exchange::<Sha1>(connection, source(uri), "SCRAM-SHA-1", user, &digest)
        }
    };
    result.map_err(|error| match error.code() {
        Some(code) if REFUSALS.contains(&code) => {
            Error::fatal(format!("the login is refused: {error}; check the user, the password and authSource")).into()
        }
        _ => error,
    })
}

fn best_mechanism(hello: &RawDocument) -> Mechanism {
    let mut offered = hello.get_array("saslSupportedMechs").into_iter().flatten().flatten();
    let has_sha256 = offered.any(|name| name.as_str() == Some("SCRAM-SHA-256"));
    if has_sha256 { Mechanism::ScramSha256 } else { Mechanism::ScramSha1 }
}

fn payload(text: String) -> Binary {
    Binary { subtype: BinarySubtype::Generic, bytes: text.into_bytes() }
}

fn exchange<H: Hash>(
    connection: &mut Connection,
    database: &str,
    mechanism: &str,
    user: &str,
    password: &str,
) -> Result<(), MongoError> {
    let failed = |cause: &str| Error::fatal(format!("the login has failed, because {cause}; check the address"));
    let scram = Scram::new(user, &format!("{:016x}{:016x}", millrace::random(), millrace::random()));
    let start = rawdoc! {
        "saslStart": 1,
        "mechanism": mechanism,
        "payload": payload(scram.first_message()),
        "options": { "skipEmptyExchange": true },
    };
    let challenge = connection.run(database, start)?;
    let answer = scram.answer::<H>(challenge.get_binary("payload")?.bytes, password);
    let answer = answer.ok_or_else(|| failed("the server's challenge is invalid"))?;
    let conversation = challenge.get_i32("conversationId")?;
    let proof = rawdoc! { "saslContinue": 1, "conversationId": conversation, "payload": payload(answer.message) };
    let outcome = connection.run(database, proof)?;
    if outcome.get_binary("payload")?.bytes != answer.verifier.as_bytes() || !outcome.get_bool("done")? {
        return Err(failed("the server does not know the password").into());
    }
    Ok(())
}
