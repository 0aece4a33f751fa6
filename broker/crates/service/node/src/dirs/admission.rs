//! Keeps a node from serving secured data to everybody, because its file lacks the settings that secure it.
//!
//! A secured node leaves a marker in its data directory, so it notices the loss of its settings without any other node,
//! and in every metadata version. `cluster/admission.rs` compares it with the other nodes.

use crate::base::{CLUSTER_DIR, RESTORE_NOTE, StartError};
use millrace_cluster::{ClusterError, NodeSecurity, Protection};
use millrace_config::kafka_keys::{ClientAuth, Enforcement};
use millrace_config::listeners::{CLUSTER, Listener, Protocol, protocols};
use millrace_files::NodeOptions;
use millrace_files::http_port::HttpLogin;
use millrace_metadata::Image;
use millrace_metadata::security::Acls;
use millrace_storage::io::Disk;
use std::path::PathBuf;

/// Returns the security that the options give a node.
pub fn of_node(options: &NodeOptions) -> NodeSecurity {
    let listeners = &options.ports.clients;
    let has_some_login = listeners.iter().any(needs_login);
    let protection = if options.settings.authorizer.enforcement == Enforcement::On {
        Some(Protection::Acls)
    } else {
        (has_some_login && listeners.iter().all(needs_login)).then_some(Protection::Login)
    };
    let mut omitted = Vec::new();
    if serves_clients(options) {
        // `acls = "off"` sets this key, too.
        if options.keys.get("authorizer.class.name").is_none() {
            omitted.push(Protection::Acls);
        }
        if !has_some_login && protection.is_none() && !options.trusted_network {
            omitted.push(Protection::Login);
        }
    }
    NodeSecurity {
        protection,
        omitted,
        admits_only_members: has_some_login && protection.is_some() && has_unintended_open_port(options),
    }
}

fn needs_login(listener: &Listener) -> bool {
    listener.port.sasl.is_some() || listener.port.client_auth() == ClientAuth::Required
}

/// A node that is only a controller has no clients if its HTTP port is closed, or takes only the token file.
fn serves_clients(options: &NodeOptions) -> bool {
    options.roles().broker
        || match options.http_login() {
            HttpLogin::Own => true,
            HttpLogin::Missing => false,
            HttpLogin::None => options.http_token_file.is_none(),
        }
}

/// Returns true if the port for nodes asks for no proof, and no setting has asked for that.
pub fn has_unintended_open_port(options: &NodeOptions) -> bool {
    let keys = &options.keys;
    let is_chosen = options.trusted_network
        || keys.get("cluster.allow.plaintext").is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
        || keys.get("inter.broker.listener.name").is_some()
        || keys.get("security.inter.broker.protocol").is_some()
        || protocols(keys).is_ok_and(|map| map.contains_key(CLUSTER));
    options.cluster.is_some() && options.ports.cluster.protocol == Protocol::Plaintext && !is_chosen
}

/// Fails if a new node with logins would form or join a cluster with nodes that prove nothing.
pub(crate) fn check_seeds(options: &NodeOptions) -> Result<(), StartError> {
    let Some(table) = &options.cluster else { return Ok(()) };
    let other = table.seeds.iter().find(|seed| **seed != table.advertised && **seed != table.listen);
    match other {
        Some(seed) if of_node(options).admits_only_members => Err(StartError::Config(format!(
            "clients must log in, but the cluster port asks for no proof, so anybody could pass for the node at {seed}; give \
             all nodes the same cluster-secret-file, or a certificate and an authority, in [security]"
        ))),
        _ => Ok(()),
    }
}

fn marker(options: &NodeOptions, protection: Protection) -> PathBuf {
    let name = match protection {
        Protection::Login => "needs-login",
        Protection::Acls => "needs-acls",
    };
    options.data_dir.join(CLUSTER_DIR).join(name)
}

/// Fails if the node had a protection at its last start that its file has omitted since.
pub(crate) fn check_markers(options: &NodeOptions, disk: &dyn Disk) -> Result<(), StartError> {
    let omitted = of_node(options).omitted;
    let Some(lost) = omitted.into_iter().find(|protection| disk.stat(&marker(options, *protection)).is_ok()) else {
        return Ok(());
    };
    let dir = options.data_dir.display();
    Err(StartError::Config(format!("{dir} belongs to a node that {}, but {}", lost.description(), lost.advice())))
}

/// Fails if a cluster with ACLs or passwords was restored for a node that would ignore them. The bucket has no node file.
pub(crate) fn check_restored(options: &NodeOptions, disk: &dyn Disk, image: &Image) -> Result<(), StartError> {
    let security = image.security();
    for omitted in of_node(options).omitted {
        let (what, is_stored) = match omitted {
            Protection::Acls => ("ACLs", security.acls != Acls::default()),
            // As beside a node that enforces ACLs, `acls = "off"` alone opens a cluster that has some.
            Protection::Login => ("passwords", security.acls == Acls::default() && !security.users.is_empty()),
        };
        if is_stored && disk.stat(&options.data_dir.join(RESTORE_NOTE)).is_ok() {
            return Err(StartError::Config(format!("the restored cluster has {what}, but {}", omitted.advice())));
        }
    }
    Ok(())
}

/// Leaves the marker of the node's protection, and removes the other one.
pub(crate) fn update_markers(options: &NodeOptions, disk: &dyn Disk) -> Result<(), ClusterError> {
    let own = of_node(options).protection;
    // The new marker comes first, so that a crash in between does not leave the directory without one.
    if let Some(path) = own.map(|own| marker(options, own)).filter(|path| disk.stat(path).is_err()) {
        disk.replace_synced(&path, b"").map_err(|source| ClusterError::Io { operation: "create", path, source })?;
    }
    for protection in [Protection::Login, Protection::Acls] {
        let path = marker(options, protection);
        if own != Some(protection) && disk.stat(&path).is_ok() {
            disk.remove_file(&path).map_err(|source| ClusterError::Io { operation: "remove", path, source })?;
        }
    }
    Ok(())
}
