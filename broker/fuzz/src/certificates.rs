//! Key stores, and the certificates that the other side of a handshake presents.

use millrace_plugin_types::tls::Certificates as _;
use millrace_tls::rustls::pki_types::CertificateDer;
use millrace_tls::rustls::pki_types::pem::PemObject;
use millrace_tls::{Authority, Certificate, ConnectorCertificates, Validity, parse_store};

pub(crate) fn run(data: &[u8]) {
    drop(parse_store(data, &[], "a password"));
    drop(ConnectorCertificates.server_end_point(data));
    if let Some(certificate) = Certificate::parse(data) {
        assert_eq!(*certificate.der, *data);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let validity = Validity { not_before: 0, not_after: 1 << 32 };
    let issued =
        Authority::new("authority", validity).unwrap().issue(" a,\u{e4}", &["a.example", "::1"], validity).unwrap();
    let der = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).unwrap();
    vec![
        issued.keystore().into_bytes(),
        issued.keystore().replace("PRIVATE", "ENCRYPTED PRIVATE").into_bytes(),
        der.to_vec(),
        jks(&der),
    ]
}

/// Returns a JKS store with one certificate, whose alias and type are empty.
fn jks(certificate: &[u8]) -> Vec<u8> {
    let head = [0xfeed_feed_u32, 2, 1, 2].map(u32::to_be_bytes).concat();
    let length = u32::try_from(certificate.len()).unwrap().to_be_bytes();
    [head.as_slice(), &[0; 12], &length, certificate, &[0; 20]].concat()
}
