//! An authority for one test, and the files of the certificates that it issues.
#![allow(dead_code, reason = "each module of tests needs only some of the methods")]

use std::fs;

use millrace_tls::{Authority, Validity};

/// A directory with `ca.pem`. All paths that the methods return are absolute.
pub struct Certificates {
    pub authority: Authority,
    dir: tempfile::TempDir,
}

impl Certificates {
    pub fn new() -> Self {
        let authority = Authority::new("test authority", Validity::days(365)).unwrap();
        let certificates = Self { authority, dir: tempfile::tempdir().unwrap() };
        certificates.write("ca.pem", certificates.authority.certificate());
        certificates
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Returns the path of the authority's certificate, which is a trust store.
    pub fn ca(&self) -> String {
        self.path("ca.pem")
    }

    /// Issues `CN=name` for a server on loopback. Returns the path of `name.pem`, which has the key and the certificate.
    pub fn server(&self, name: &str) -> String {
        self.issue(name, &["localhost", "127.0.0.1"], Validity::days(90))
    }

    /// Issues `CN=name` for a client, and returns the path likewise.
    pub fn client(&self, name: &str) -> String {
        self.issue(name, &[], Validity::days(90))
    }

    pub fn issue(&self, name: &str, hosts: &[&str], validity: Validity) -> String {
        self.write(&format!("{name}.pem"), &self.authority.issue(name, hosts, validity).unwrap().keystore())
    }

    /// Returns the lines for `[config]` that give a node the certificate `CN=millrace-node` and let it trust the authority.
    pub fn node_keys(&self) -> String {
        let (own, ca) = (self.server("millrace-node"), self.ca());
        format!("\"ssl.keystore.location\" = \"{own}\"\n\"ssl.truststore.location\" = \"{ca}\"\n")
    }

    /// Returns the lines for a Java client that trusts the authority, and has the certificate `CN=name` if there is a name.
    pub fn java_properties(&self, name: Option<&str>) -> String {
        let own = name.map(|name| format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", self.client(name)));
        format!("ssl.truststore.type=PEM\nssl.truststore.location={}\n{}", self.ca(), own.unwrap_or_default())
    }

    /// Replaces a file at once, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> String {
        let (new, path) = (self.path("new"), self.path(name));
        fs::write(&new, content).unwrap();
        fs::rename(new, &path).unwrap();
        path
    }
}
