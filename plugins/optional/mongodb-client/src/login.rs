//! Logs in with SCRAM or with the certificate of the client.

use crate::connection::Connection;
use crate::error::MongoError;
use crate::uri::{ConnectionString, Mechanism};
use bson::spec::BinarySubtype;
use bson::{Binary, RawDocument, rawdoc};
use md5::{Digest as _, Md5};
use millrace::connector::Error;
use rsasl::prelude::{Mechname, SASLClient, SASLConfig};

/// UserNotFound, AuthenticationFailed and MechanismUnavailable.
const REFUSALS: [i64; 3] = [11, 18, 334];
/// With fewer, a false server could guess the password from the proof cheaply.
const MIN_ITERATIONS: u32 = 4096;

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
            exchange(connection, source(uri), "SCRAM-SHA-256", user, &prepared)
        }
        (Mechanism::ScramSha1, Some(user)) => {
            let digest = hex::encode(Md5::digest(format!("{user}:mongo:{password}")));
            exchange(connection, source(uri), "SCRAM-SHA-1", user, &digest)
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

fn failed(cause: impl std::fmt::Display) -> Error {
    Error::fatal(format!("the login has failed: {cause}; check the address and the user"))
}

fn has_enough_iterations(challenge: &[u8]) -> bool {
    let count = str::from_utf8(challenge).unwrap_or_default().split(',').find_map(|part| part.strip_prefix("i="));
    count.and_then(|count| count.parse().ok()) >= Some(MIN_ITERATIONS)
}

fn exchange(
    connection: &mut Connection,
    database: &str,
    mechanism: &str,
    user: &str,
    password: &str,
) -> Result<(), MongoError> {
    let config = SASLConfig::with_credentials(None, user.to_owned(), password.to_owned()).map_err(failed)?;
    let name = Mechname::parse(mechanism.as_bytes()).map_err(failed)?;
    let mut session = SASLClient::new(config).start_suggested(&[name]).map_err(failed)?;
    let mut answer = |input: Option<&[u8]>| {
        let mut bytes = Vec::new();
        session.step(input, &mut bytes).map_err(failed)?;
        Ok::<_, Error>(Binary { subtype: BinarySubtype::Generic, bytes })
    };

    let start = rawdoc! {
        "saslStart": 1,
        "mechanism": mechanism,
        "payload": answer(None)?,
        "options": { "skipEmptyExchange": true },
    };
    let reply = connection.run(database, start)?;
    let challenge = reply.get_binary("payload")?.bytes;
    if !has_enough_iterations(challenge) {
        return Err(failed("the server asks for too few iterations").into());
    }
    let conversation = reply.get_i32("conversationId")?;
    let proof = rawdoc! { "saslContinue": 1, "conversationId": conversation, "payload": answer(Some(challenge))? };
    let outcome = connection.run(database, proof)?;
    // This step checks that the server knows the password too.
    answer(Some(outcome.get_binary("payload")?.bytes))?;
    if !outcome.get_bool("done")? {
        return Err(failed("the server expects a further step").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_challenge_needs_enough_iterations() {
        assert!(has_enough_iterations(b"r=a,s=b,i=4096"));
        assert!(!has_enough_iterations(b"r=a,s=b,i=4095") && !has_enough_iterations(b"r=a,s=b"));
    }
}
