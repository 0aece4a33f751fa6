//! The reasons why the certificates and keys of a store cannot be read.

use thiserror::Error;

/// The reason why a store cannot be read. `key` is the name of the setting for its passwords.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum KeyStoreError {
    #[error("it is empty")]
    Empty,
    #[error("it is neither PEM (with lines like -----BEGIN CERTIFICATE-----) nor PKCS#12 nor JKS")]
    UnknownFormat,
    #[error("{}", .0.advice("FILE"))]
    NeedsConversion(ConvertibleFormat),
    #[error("a line with -----BEGIN is incomplete")]
    IncompleteLabel,
    #[error("a {label} has no line -----END {label}-----, so the text is incomplete")]
    IncompleteBlock { label: String },
    #[error("a {label} is damaged: it is not Base64")]
    DamagedBlock { label: String },
    #[error("a certificate in it is damaged")]
    DamagedCertificate,
    #[error("it is a JKS store that is damaged or incomplete; copy it again, as a binary file")]
    DamagedJks,
    #[error(
        "it has a revocation list, which would not be checked; remove that (a node takes such lists in ssl.crl.location)"
    )]
    HasRevocationList,
    #[error("it has several encrypted keys; keep only the one that is used")]
    SeveralEncryptedKeys,
    #[error("its encryption is not supported; export it again with AES-256, the default of OpenSSL 3")]
    UnsupportedEncryption,
    #[error("its encryption takes too much work; export it again with AES-256 and PBKDF2, the default of OpenSSL 3")]
    ExpensiveEncryption,
    #[error("it is encrypted or damaged; set {key}")]
    NoPassword { key: String },
    #[error("the password is wrong; check {key}")]
    WrongPassword { key: String },
    #[error("the password is wrong, or it is damaged; check {key}")]
    WrongPasswordOrDamaged { key: String },
}

impl KeyStoreError {
    /// Returns its text for a store in this file, which the commands in it then name.
    pub(crate) fn text_for(&self, file: &str) -> String {
        match self {
            Self::NeedsConversion(format) => format.advice(file),
            _ => self.to_string(),
        }
    }
}

/// A format that is not read, but that a command can convert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConvertibleFormat {
    /// A store of Java's JCE provider.
    Jceks,
    /// Certificates in PKCS#7.
    Pkcs7,
    /// A certificate with OpenSSL's trust settings.
    TrustSettings,
    /// A key with OpenSSL's legacy encryption.
    LegacyEncryption,
}

impl ConvertibleFormat {
    fn advice(self, file: &str) -> String {
        match self {
            Self::Jceks => format!(
                "it is a JCEKS store; convert it with: \
                 keytool -importkeystore -srckeystore {file} -destkeystore NEW.p12 -deststoretype PKCS12"
            ),
            Self::Pkcs7 => format!("it is PKCS#7; convert it with: openssl pkcs7 -print_certs -in {file}"),
            Self::TrustSettings => {
                format!("it has OpenSSL's trust settings; remove them with: openssl x509 -in {file}")
            }
            Self::LegacyEncryption => format!(
                "the key has OpenSSL's legacy encryption (Proc-Type); convert it with: \
                 openssl pkcs8 -topk8 -v2 aes-256-cbc -in {file} -out NEW.pem"
            ),
        }
    }
}
