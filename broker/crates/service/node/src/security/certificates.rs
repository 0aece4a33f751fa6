//! Loads the certificates of a port, loads them again when their files change, and lists their problems.
//!
//! The files are compared by content, so it does not matter whether they are overwritten, renamed or reached through a link that changes. A change
//! counts when two reads in a row agree, because a file that is being written can be valid and incomplete.

use crate::base::StartError;
use millrace_config::kafka_keys::TlsSettings;
use millrace_model::{NodeId, Offload, ProblemSubject};
use millrace_problems::{Code, Problems};
use millrace_tls::{Endpoint, Material, Role, TlsError, date};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_secs(1);
/// Files that cannot be used are tried again after so many reads, because a certificate may have become valid.
const RETRY_READS: u64 = 10;
/// A certificate is a problem in the last quarter of its validity, for at most so many seconds. Tools renew it before the last third.
const WARNING: i64 = 30 * 86_400;

/// The certificates of one port.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The port in messages, such as `listener SSL`.
    port: String,
    /// What makes the handshakes of the port.
    pub endpoint: Arc<Endpoint>,
    /// The reason why the files that are there now are not used.
    failure: watch::Receiver<Option<TlsError>>,
}

impl Certificates {
    /// Reads the files, and watches them for as long as the endpoint is in use. `host` is the name under which others connect.
    pub(super) fn open(
        port: String,
        (settings, role): (&TlsSettings, Role),
        host: Option<&str>,
        offload: &Arc<dyn Offload>,
    ) -> Result<Self, StartError> {
        let failed = |error| StartError::Config(format!("{port}: {error}"));
        let material = Material::read(settings).map_err(failed)?;
        let endpoint = Arc::new(Endpoint::new(&material, role).map_err(failed)?);
        let server = endpoint.server();
        if let Some(host) = host.filter(|host| !server.is_for(host)) {
            let hosts = &server.certificate().hosts;
            tracing::warn!(
                port,
                host,
                ?hosts,
                "the certificate is not for the advertised host; those who check the name refuse it"
            );
        }
        let (failures, failure) = watch::channel(None);
        let watcher =
            Watcher { port: port.clone(), endpoint: Arc::downgrade(&endpoint), offload: Arc::clone(offload), failures };
        tokio::spawn(watcher.run(settings.clone(), material));
        Ok(Self { port, endpoint, failure })
    }

    /// Starts the task that keeps the list of problems up to date.
    pub fn report_to(&self, problems: &Problems, node: NodeId) -> JoinHandle<()> {
        let this = self.clone();
        let subject = ProblemSubject::other(format!("{} of node {node}", self.port));
        let [unusable, expiring] =
            [Code::CertificateUnusable, Code::CertificateExpiring].map(|code| problems.slot(code, subject.clone()));
        tokio::spawn(async move {
            loop {
                match &*this.failure.borrow() {
                    Some(error) => unusable.report(
                        error.to_string(),
                        "correct the certificate files, and the node loads them automatically. Do not restart the \
                         node before that, because it has the previous certificates only in memory",
                    ),
                    None => unusable.clear(),
                }
                match this.expiry() {
                    Some(cause) => expiring.report(
                        cause,
                        "replace the certificate files with renewed ones; the node loads them without a restart",
                    ),
                    None => expiring.clear(),
                }
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }

    fn expiry(&self) -> Option<String> {
        let server = self.endpoint.server();
        let first = server.first_to_expire();
        let verb = if first.seconds_left() < 0 { "has expired" } else { "expires" };
        let is_soon = first.seconds_left() < WARNING.min((first.not_after - first.not_before) / 4);
        let overdue = || {
            let (issuer, due) = server.overdue_list()?;
            Some(format!(
                "the revocation list of {issuer:?} has expired at {}, so it may be missing revoked certificates",
                date(due)
            ))
        };
        is_soon
            .then(|| format!("the certificate {:?} {verb} at {}", first.name(), date(first.not_after)))
            .or_else(overdue)
    }
}

struct Watcher {
    port: String,
    endpoint: Weak<Endpoint>,
    offload: Arc<dyn Offload>,
    failures: watch::Sender<Option<TlsError>>,
}

impl Watcher {
    async fn run(self, settings: TlsSettings, mut in_use: Material) -> Option<()> {
        let (mut last, mut same_reads) = (Ok(in_use.clone()), 0);
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (endpoint, settings) = (self.endpoint.upgrade()?, settings.clone());
            let Some(read) = self.offload.call(move || Material::read(&settings)).await else { continue };
            same_reads = if read == last { same_reads + 1 } else { 0 };
            last = read.clone();
            if read.as_ref() == Ok(&in_use) {
                self.failures.send_replace(None);
            } else if same_reads % RETRY_READS == 1 {
                let replace = move || read.and_then(|new| endpoint.replace(&new).map(|()| (new, endpoint.server())));
                match self.offload.call(replace).await {
                    Some(Ok((new, server))) => {
                        in_use = new;
                        self.failures.send_replace(None);
                        let (subject, expires) = (server.certificate().name(), date(server.certificate().not_after));
                        tracing::info!(port = self.port, ?subject, expires, "loaded the changed certificates");
                    }
                    Some(Err(error)) if self.failures.borrow().as_ref() != Some(&error) => {
                        tracing::error!(port = self.port, %error, "the changed certificates cannot be used; the previous ones remain");
                        self.failures.send_replace(Some(error));
                    }
                    _ => {}
                }
            }
        }
    }
}
