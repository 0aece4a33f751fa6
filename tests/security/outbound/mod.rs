//! The command line and the mirror as clients of secured clusters.

mod commands;
mod mirror;
mod secured;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use secured::Secured;

#[test]
#[ignore = "starts Kafka: .ci/campaign security"]
fn the_command_line_and_the_mirror_work_with_a_secured_kafka() {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
    let kafka = Secured::kafka(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
        (
            "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config",
            &format!("{module} required unsecuredLoginStringClaim_sub=\"kafka\";"),
        ),
        ("listener.name.sasl_ssl.scram-sha-512.connections.max.reauth.ms", "5000"),
        ("delegation.token.secret.key", "key"),
    ]);
    commands::logs_in(&kafka);
    commands::names_mistakes(&kafka);
    commands::logs_in_with_a_delegation_token(&kafka);

    // Without a callback handler, Kafka takes tokens that have no signature.
    let file = |expiry: u64| {
        let claims = format!(r#"{{"sub": "alice", "iat": 1, "exp": {expiry}}}"#);
        let [header, claims] = [r#"{"alg": "none"}"#, &claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        let token = kafka.certificates.write("token", &format!("{header}.{claims}.\n"));
        kafka.client_file("SASL_SSL", &format!("sasl.oauthbearer.token.endpoint.url=file://{token}"))
    };
    commands::round_trip(&file(4_000_000_000), "oauth");
    let error = secured::millrace(&[], &format!("consume orders --command-config {}", file(2))).unwrap_err();
    assert!(error.contains("the login was refused") && error.contains("invalid_token"), "{error}");

    mirror::copies_in_both_directions(&kafka);
}
