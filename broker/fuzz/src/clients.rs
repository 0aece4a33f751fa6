//! What the command line and the mirror read as clients of a secured cluster.

use millrace_client::Challenge;
use millrace_config::client::ClientSecurity;
use millrace_config::properties::Properties;

/// A `client.properties`. Its references to secrets are not replaced, so no file is opened.
pub(crate) fn files(data: &[u8]) {
    let Ok(read) = Properties::parse("f", data) else { return };
    assert_eq!(Properties::parse("f", read.text().as_bytes()).unwrap().values, read.values);
    assert!(ClientSecurity::read(&read.values).err().is_none_or(|problems| !problems.is_empty()));
}

pub(crate) fn file_seeds() -> Vec<Vec<u8>> {
    let java = "# Java\r\nsecurity.protocol=SASL_SSL\r\nsasl.mechanism : SCRAM-SHA-512\r\nssl.truststore.location ca.pem\r\n\
                sasl.jaas.config=a.ScramLoginModule required \\\r\n  username=\"\\u00e4\" password=\"b\" tokenauth=true;";
    let librdkafka = "security.protocol=sasl_ssl\nsasl.oauthbearer.token.endpoint.url=https://[::1]:1/token?a\n\
                      sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=b\nsasl.oauthbearer.extensions=c=d,e=f\n";
    vec![java.into(), librdkafka.into(), format!("\u{feff}{java}").encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

/// The first SCRAM message of a broker.
pub(crate) fn challenges(data: &[u8]) {
    assert!(Challenge::parse(data, "own").is_err() || data.starts_with(b"r=own"));
}

pub(crate) fn challenge_seeds() -> Vec<Vec<u8>> {
    vec![b"r=ownmore,s=c2FsdA==,i=4096".into(), b"r=ownmore,s=,i=16384,x=y".into()]
}
