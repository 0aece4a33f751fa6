//! Certificate revocation lists (RFC 5280, section 5).
//!
//! The lists come from a file of the administrator, and can only refuse certificates. So a list counts even if it is overdue, or if its
//! issuer is an intermediate authority that only clients present. webpki would refuse lists of version 1, which `openssl ca` makes by
//! default, and would not look at a certificate that is itself in the trust store.

use crate::certificate::Certificate;
use crate::pem;
use crate::rustls::pki_types::CertificateDer;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeSet;
use x509_parser::prelude::{ParsedExtension, ReasonCode, X509Certificate, X509Error, X509Extension};

/// The revoked certificates that a port knows.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    lists: Vec<List>,
    /// The authorities of the trust store that are revoked. A client need not present those.
    authorities: Vec<Issuer>,
}

#[derive(Debug)]
struct List {
    issuer: Issuer,
    /// The serial numbers, without leading zeros.
    serials: BTreeSet<Vec<u8>>,
    /// The time by which a newer list is due, in seconds since 1970.
    next_update: Option<i64>,
}

/// An authority, as certificates and lists refer to it.
#[derive(Debug)]
struct Issuer {
    name: String,
    key_id: Option<Vec<u8>>,
}

impl Issuer {
    /// Returns the issuer of a certificate or a list.
    fn of(name: String, extensions: &[X509Extension<'_>]) -> Self {
        let key_id = extensions.iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(it) => Some(it.key_identifier.as_ref()?.0.to_vec()),
            _ => None,
        });
        Self { name, key_id }
    }

    /// Returns the owner of a certificate.
    fn owner_of(certificate: &X509Certificate<'_>) -> Self {
        let key_id = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(it) => Some(it.0.to_vec()),
            _ => None,
        });
        Self { name: crate::name::rfc2253(certificate.subject()), key_id }
    }

    /// An authority with a new key may keep its name, and use the same serial numbers again.
    fn is(&self, other: &Self) -> bool {
        self.name == other.name && self.key_id.as_ref().zip(other.key_id.as_ref()).is_none_or(|(a, b)| a == b)
    }
}

impl Revocations {
    /// Reads lists in PEM, or one in DER. Fails with the reason.
    pub(crate) fn parse(content: &[u8], trusted: &[Certificate]) -> Result<Self, String> {
        let text = pem::text(content);
        let mut encoded = pem::blocks(&text).map_err(|error| error.to_string())?;
        encoded.retain(|(label, _)| *label == "X509 CRL");
        if encoded.is_empty() && content.first() == Some(&0x30) {
            encoded.push(("", content.to_vec()));
        } else if encoded.is_empty() {
            return Err("it has no revocation list in PEM (-----BEGIN X509 CRL-----) or DER".to_owned());
        }
        let trusted = trusted.iter().filter(|it| it.is_authority);
        let trusted: Vec<_> = trusted.filter_map(|it| parse(&it.der)).collect();
        let lists = encoded.iter().map(|(_, der)| List::parse(der, &trusted)).collect::<Result<_, _>>()?;
        let mut all = Self { lists, authorities: Vec::new() };
        all.authorities = trusted.iter().filter(|it| all.has(it)).map(Issuer::owner_of).collect();
        Ok(all)
    }

    /// Returns true if a certificate of the chain is revoked, or cannot be compared with the lists.
    pub(crate) fn refuses<'a>(&self, chain: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> bool {
        !self.lists.is_empty() && chain.into_iter().any(|der| parse(der).is_none_or(|it| self.has(&it)))
    }

    /// Returns the issuer and the time of the update that is due first. Only the newest list of an issuer counts.
    pub(crate) fn next_update(&self) -> Option<(&str, i64)> {
        let due =
            |list: &List| self.lists.iter().filter(|it| it.issuer.is(&list.issuer)).map(|it| it.next_update).max();
        self.lists.iter().filter_map(|list| Some((list.issuer.name.as_str(), due(list)??))).min_by_key(|(_, at)| *at)
    }

    fn has(&self, certificate: &X509Certificate<'_>) -> bool {
        let issuer = Issuer::of(crate::name::rfc2253(certificate.issuer()), certificate.extensions());
        let serial = certificate.serial.to_bytes_be();
        self.authorities.iter().any(|revoked| revoked.is(&issuer))
            || self.lists.iter().any(|list| list.issuer.is(&issuer) && list.serials.contains(&serial))
    }
}

impl List {
    fn parse(der: &[u8], trusted: &[X509Certificate<'_>]) -> Result<Self, String> {
        let parsed = x509_parser::parse_x509_crl(der).ok().filter(|(rest, _)| rest.is_empty());
        let (_, list) = parsed.ok_or("a revocation list in it is damaged; several lists must be in PEM")?;
        let issuer = Issuer::of(crate::name::rfc2253(list.issuer()), list.extensions());
        let mut signers = trusted.iter().filter(|it| Issuer::owner_of(it).is(&issuer)).peekable();
        let is_other = |it: &X509Certificate<'_>| {
            list.verify_signature(it.public_key()) == Err(X509Error::SignatureVerificationError)
        };
        if signers.peek().is_some() && signers.all(is_other) {
            return Err(format!("the list of {:?} is not signed by the trusted authority of that name", issuer.name));
        }
        // The only critical extension of an entry says that it and those behind it belong to another issuer.
        if list.iter_revoked_certificates().flat_map(|entry| entry.extensions()).any(|it| it.critical) {
            return Err(format!("the list of {:?} is indirect; use a list of each authority", issuer.name));
        }
        let revoked = list.iter_revoked_certificates();
        let revoked = revoked.filter(|it| it.reason_code().is_none_or(|(_, code)| code != ReasonCode::RemoveFromCRL));
        let serials = revoked.map(|entry| entry.serial().to_bytes_be()).into_set();
        Ok(Self { issuer, serials, next_update: list.next_update().map(|time| time.timestamp()) })
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    Some(x509_parser::parse_x509_certificate(der).ok()?.1)
}
