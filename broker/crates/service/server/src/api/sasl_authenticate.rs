//! SaslAuthenticate (36), versions 0 to 2: carries a message of the SASL mechanism (KIP-152).
//!
//! From version 1 on, the last response has the lifetime of the session (KIP-368). After a refusal the connection is closed. Clients give up
//! at SASL_AUTHENTICATION_FAILED, so a credential that cannot be checked now gets no response: they then connect again.

use super::{Context, encode, refuse, text};
use crate::service::{Answer, Call, Outcome};
use millrace_login::Refused;
use millrace_model::millis;
use millrace_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_protocol::{ErrorCode, decode};
use std::sync::Arc;

pub(super) fn handle(_: &Arc<Context>, call: Call) -> Answer {
    let Call { header, body, out, connection, .. } = call;
    let request = match decode::<SaslAuthenticateRequest>(body, header.version) {
        Ok(request) => request,
        Err(error) => return refuse(format!("{} version {}: {error}", header.key, header.version)),
    };
    Answer::Alone(Box::pin(async move {
        let stepped = match &connection.sasl {
            Some(session) => session.step(&connection, &request.auth_bytes).await,
            None => None,
        };
        let response = SaslAuthenticateResponse::default().with_error_message(None);
        let response = match stepped {
            Some(Ok((reply, lifetime))) => {
                response.with_auth_bytes(reply.into()).with_session_lifetime_ms(lifetime.map_or(0, millis))
            }
            Some(Err(Refused::Unavailable(reason))) => return Outcome::Close(reason),
            Some(Err(Refused::Invalid(message))) => response
                .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                .with_error_message(Some(text(message))),
            None => response
                .with_error_code(ErrorCode::IllegalSaslState.code())
                .with_error_message(Some(text("SaslAuthenticate request received after successful authentication"))),
        };
        encode::<SaslAuthenticateRequest>(out, header.version, header.correlation_id, &response)
    }))
}
