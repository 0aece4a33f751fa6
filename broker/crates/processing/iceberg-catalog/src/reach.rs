//! What a catalog and its files may reach, and the stores that are opened within that.

use crate::disk::{SharedDisk, is_file_in};
use crate::location::Location;
use crate::properties::Layers;
use crate::settings::{Kind, UNENCRYPTED, WORKLOAD, is_exposed};
use crate::{CatalogError, CatalogSettings, sas};
use futures::future::BoxFuture;
use millrace_bucket::{Network, Sockets, Store, open_store};
use millrace_config::HostPort;
use millrace_config::bucket::{CloudOptions, Credentials, StoreOptions};
use millrace_config::client::HttpUrl;
use millrace_config::kafka_keys::Proxy;
use millrace_http_client::Stream;
use millrace_model::{Clock, Offload, Random};
use millrace_peer::Dial;
use millrace_plugin_types::{Address, Grants};
use millrace_storage::io::Disk;
use std::io;
use std::sync::Arc;

/// What a catalog needs of its process.
#[derive(Clone, Debug)]
pub struct Seams {
    /// The time of commits.
    pub clock: Arc<dyn Clock>,
    /// The source of names.
    pub random: Arc<dyn Random>,
    /// Reads and writes files in directories, and parses metadata.
    pub offload: Arc<dyn Offload>,
}

/// What a connector may reach.
#[derive(Clone, Debug)]
pub struct Reach {
    /// Opens all connections, without TLS. It must refuse the addresses that are not granted.
    pub dial: Arc<dyn Dial>,
    /// The grants, as the node's policy has checked them. This crate enforces those of directories, and those of the
    /// addresses behind a proxy.
    pub grants: Grants,
    /// The URLs of the buckets with raw logs: that of the cluster, and those of its read replicas.
    pub buckets: Vec<String>,
    /// The identity of the machine or the pod, if the node's policy lets connectors use it.
    pub workload: Option<Credentials>,
}

/// What a catalog shares with the files of its tables.
#[derive(Debug)]
pub(crate) struct Context {
    pub seams: Seams,
    /// The node's identity, if the settings ask for it.
    pub workload: Option<Credentials>,
    allows_plaintext: bool,
    is_virtual_host: bool,
    proxy: Option<Proxy>,
    objects: Objects,
    /// The granted directories, each with true if it may be changed. Those come first.
    directories: Vec<(Location, bool)>,
    buckets: Vec<Location>,
}

/// The way to object stores.
#[derive(Debug)]
enum Objects {
    /// A warehouse in a directory needs no certificates and no threads.
    None,
    Network(Network),
    /// One store stands for every bucket.
    Given(Arc<dyn Store>),
}

#[derive(Debug)]
struct Dialed {
    dial: Arc<dyn Dial>,
    granted: Vec<Address>,
}

impl Sockets for Dialed {
    fn connect<'a>(&'a self, address: &'a HostPort) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move { Ok(Box::new(self.dial.dial(&address.to_string()).await?) as Box<dyn Stream>) })
    }

    fn check(&self, address: &HostPort) -> io::Result<()> {
        if self.granted.contains(&Address::new(&address.host, address.port)) {
            return Ok(());
        }
        let reason = format!("grants.network must have {address}, also with a proxy");
        Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
    }
}

/// Reads the certificates. It blocks.
fn network(settings: &CatalogSettings, reach: &Reach) -> Result<Network, String> {
    let tls = &settings.tls;
    if let Some(file) = tls.files().find(|file| !is_file_in(file, &reach.grants.read)) {
        return Err(format!("grants.read: {} is not a file in these directories", file.display()));
    }
    let client = millrace_tls::Client::new(tls);
    // Only the lack of the system's certificates waits for a request that needs them.
    if tls.truststore.is_some() || tls.keystore.is_some() {
        client.as_ref().map_err(ToString::to_string)?;
    }
    let sockets = Dialed { dial: Arc::clone(&reach.dial), granted: reach.grants.network.clone() };
    Network::new(Arc::new(sockets), client, settings.proxy.clone()).map_err(|error| error.to_string())
}

impl Context {
    /// It blocks.
    pub(crate) fn new(settings: &CatalogSettings, reach: Reach, seams: Seams) -> Result<Self, String> {
        if settings.uses_workload && reach.workload.is_none() {
            return Err(format!(
                "{WORKLOAD}: this node does not lend its identity to connectors; give the connector keys of its own, or \
                 set workload-identity = true in [connectors] of the node file"
            ));
        }
        let objects = match &settings.kind {
            Kind::Warehouse(root) if root.provider.is_none() => Objects::None,
            _ => Objects::Network(network(settings, &reach)?),
        };
        let Grants { read, write, .. } = &reach.grants;
        let granted = write.iter().map(|dir| (dir, true)).chain(read.iter().map(|dir| (dir, false)));
        Ok(Self {
            seams,
            workload: reach.workload.filter(|_| settings.uses_workload),
            allows_plaintext: settings.allows_plaintext,
            is_virtual_host: settings.is_virtual_host,
            proxy: settings.proxy.clone(),
            objects,
            directories: granted.filter_map(|(dir, writes)| Some((Location::of_directory(dir)?, writes))).collect(),
            buckets: reach.buckets.iter().filter_map(|url| Location::of_bucket(url)).collect(),
        })
    }

    pub fn of_store(store: Arc<dyn Store>, seams: Seams) -> Self {
        Self {
            seams,
            workload: None,
            allows_plaintext: false,
            is_virtual_host: false,
            proxy: None,
            objects: Objects::Given(store),
            directories: Vec::new(),
            buckets: Vec::new(),
        }
    }

    pub(crate) fn network(&self) -> Result<&Network, String> {
        match &self.objects {
            Objects::Network(network) => Ok(network),
            _ => Err("the tables of a warehouse in a directory cannot have files in an object store".to_owned()),
        }
    }

    /// Returns true if a URL that a catalog has named lacks the TLS that the settings demand.
    pub fn lacks_tls(&self, url: &HttpUrl) -> bool {
        is_exposed(url, self.proxy.as_ref()) && !self.allows_plaintext
    }

    /// Runs a job that blocks or takes long.
    pub async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CatalogError> {
        self.seams.offload.call(job).await.ok_or_else(|| CatalogError::Unavailable("the node is stopping".to_owned()))
    }

    /// Fails unless tables may be written in a folder.
    pub fn check_folder(&self, folder: &Location) -> Result<(), CatalogError> {
        self.root_of(folder, folder, true).map(drop)
    }

    /// Checks that a file of a table may be read or changed. Returns the folder whose store has it. Where possible, that is
    /// the table's own, so that all writers of a table in a directory take the same lock.
    pub fn root_of(&self, table: &Location, file: &Location, changes: bool) -> Result<Location, CatalogError> {
        if let Some(bucket) = self.buckets.iter().find(|it| it.key_of(file).or(file.key_of(it)).is_some()) {
            let side = if bucket.key_of(file).is_some() { "is within" } else { "contains" };
            return Err(CatalogError::Refused(format!(
                "{file:.1000} {side} the bucket of a cluster, whose raw log must stay closed to the readers of tables; \
                 give the tables another bucket, or a prefix beside that of the cluster"
            )));
        }
        let mut widest = file.top();
        if file.provider.is_none() {
            let granted = self.directories.iter().find(|(dir, writes)| dir.contains(file) && (*writes || !changes));
            let key = if changes { "write" } else { "read" };
            let refused = || CatalogError::Refused(format!("grants.{key} has no directory that contains {file:.1000}"));
            widest.clone_from(&granted.ok_or_else(refused)?.0);
        }
        Ok(if table.contains(file) && !matches!(self.objects, Objects::Given(_)) { table.clone() } else { widest })
    }

    /// Opens the store of a folder that [`Self::root_of`] has returned. It blocks.
    pub(crate) fn open(&self, root: &Location, layers: &Layers<'_>) -> Result<Arc<dyn Store>, String> {
        match (root.directory(), &self.objects) {
            (Some(path), _) => {
                let disk: Arc<dyn Disk> = Arc::new(SharedDisk);
                open_store(&StoreOptions::directory(&path), &disk, &self.seams.offload).map_err(|it| it.to_string())
            }
            (None, Objects::Given(store)) => Ok(Arc::clone(store)),
            (None, _) => {
                let (network, options) = (self.network()?, layers.store_options(root, self.workload.as_ref())?);
                if let Some(url) = options.endpoint.as_ref().filter(|url| self.lacks_tls(url)) {
                    return Err(format!("the store at {url} {UNENCRYPTED}"));
                }
                sas::open(network, CloudOptions { is_virtual_host: self.is_virtual_host, ..options })
            }
        }
    }
}
