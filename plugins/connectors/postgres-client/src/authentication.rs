//! The methods `trust`, `password`, `md5` and `scram-sha-256`.

use crate::{Connection, Message, Options, PostgresError};
use bytes::{Buf as _, Bytes};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;

const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Answers the requests that follow the startup message.
pub(crate) fn authenticate(connection: &mut Connection, options: &Options) -> Result<(), PostgresError> {
    let (method, data) = request(connection)?;
    let missing = || PostgresError::Unusable("the server asks for a password, and the config has none".into());
    let password = options.password.as_deref().map(str::as_bytes).ok_or_else(missing);
    match method {
        OK => return Ok(()),
        CLEARTEXT => frontend::password_message(password?, &mut connection.output)?,
        MD5 => {
            let salt = data.first_chunk().ok_or_else(|| PostgresError::malformed("no salt"))?;
            let hash = md5_hash(options.user.as_bytes(), password?, *salt);
            frontend::password_message(hash.as_bytes(), &mut connection.output)?;
        }
        SASL if data.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256.as_bytes()) => {
            scram(connection, password?)?;
        }
        _ => {
            let reason =
                format!("the authentication method {method} is not supported; use scram-sha-256 in pg_hba.conf");
            return Err(PostgresError::Unusable(reason));
        }
    }
    expect(connection, OK).map(drop)
}

fn scram(connection: &mut Connection, password: &[u8]) -> Result<(), PostgresError> {
    let failed = |error| PostgresError::Unusable(format!("the server has failed in the SCRAM exchange: {error}"));
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
    frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut connection.output)?;
    scram.update(&expect(connection, SASL_CONTINUE)?).map_err(failed)?;
    frontend::sasl_response(scram.message(), &mut connection.output)?;
    scram.finish(&expect(connection, SASL_FINAL)?).map_err(failed)
}

/// Sends the output, and returns the code and the data of the next request of the server.
fn request(connection: &mut Connection) -> Result<(u32, Bytes), PostgresError> {
    connection.flush()?;
    let mut message = connection.receive()?;
    let code = message.body.try_get_u32().ok().filter(|_| message.tag == Message::AUTHENTICATION);
    Ok((code.ok_or_else(|| PostgresError::malformed("no authentication request"))?, message.body))
}

fn expect(connection: &mut Connection, expected: u32) -> Result<Bytes, PostgresError> {
    match request(connection)? {
        (code, data) if code == expected => Ok(data),
        (code, _) => Err(PostgresError::malformed(format!("the authentication request {code} instead of {expected}"))),
    }
}
