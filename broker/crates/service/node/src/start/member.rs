//! Opens what a node has by itself, and makes it a member of its cluster.

use super::late::LateParts;
use crate::base::clock::{self, GuardedClock};
use crate::base::{Seams, StartError};
use crate::dirs::{disks, first_start, joining};
use crate::security::gates::Gates;
use millrace_access::Authorizer;
use millrace_audit::AuditLog;
use millrace_cluster::{ClusterHandle, NodeRequests};
use millrace_config::HostPort;
use millrace_files::NodeOptions;
use millrace_metrics::Metrics;
use millrace_storage::data_dir::DataDirs;
use std::sync::Arc;

/// The parts that need no other node.
pub(super) struct Local {
    seams: Seams,
    pub(super) gates: Gates,
    metrics: Arc<Metrics>,
    audit: Arc<AuditLog>,
}

impl Local {
    /// Reads the certificates, and locks the data directories.
    pub(super) fn open(options: &NodeOptions, seams: Seams, late: &LateParts) -> Result<(Self, DataDirs), StartError> {
        first_start::check_restore_finished(options, &*seams.disk)?;
        let gates = Gates::open(options, &seams, &late.authorizer)?;
        let seams = Seams { disk: disks::with_reserves(seams.disk, options), dial: gates.dial(&seams.dial), ..seams };
        let dirs = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &options.further_data_dirs)?;
        let metrics = Arc::new(Metrics::new());
        let audit = AuditLog::of_node(
            options.node_id,
            &options.keys,
            &options.settings,
            &options.ports,
            Arc::clone(&seams.clock),
            metrics.access.clone(),
        );
        Ok((Self { seams, gates, metrics, audit }, dirs))
    }
}

/// A node that belongs to its cluster. All later phases build on it.
pub(super) struct Member<'a> {
    pub(super) options: &'a NodeOptions,
    pub(super) seams: Seams,
    /// The clock of the seams, unless the node is part of a sandbox.
    pub(super) guarded_clock: Option<Arc<GuardedClock>>,
    pub(super) cluster: ClusterHandle,
    pub(super) gates: Gates,
    pub(super) metrics: Arc<Metrics>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) authorizer: Arc<Authorizer>,
}

impl<'a> Member<'a> {
    /// Opens, forms or joins the cluster. `advertised` has the addresses of the listeners for clients.
    pub(super) async fn join(
        options: &'a NodeOptions,
        local: Local,
        dirs: &mut DataDirs,
        advertised: Vec<HostPort>,
        requests: NodeRequests,
    ) -> Result<Self, StartError> {
        let Local { seams, gates, metrics, audit } = local;
        let cluster = joining::join(dirs, options, &seams, advertised, requests).await?;
        // The nodes compare their wall clocks as they are. All else uses the guarded one.
        let (seams, guarded_clock) = clock::guard(seams, &cluster);
        let authorizer = Authorizer::new(options.settings.authorizer.clone(), Arc::<AuditLog>::clone(&audit));
        let authorizer = Arc::new(authorizer.with_listed(options.connectors.clone()));
        Ok(Self { options, seams, guarded_clock, cluster, gates, metrics, audit, authorizer })
    }
}
