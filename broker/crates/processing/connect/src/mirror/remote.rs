//! The client of a mirror's other cluster. Both clusters get Kafka's requests, so most of the mirror does not know its
//! direction.

use crate::dial::GrantedDial;
use millrace_client::{BootstrapOptions, Client, Seams, Security};
use millrace_connector_config::{MirrorSettings, Resolved, granted_security};
use millrace_metadata::Settings;
use millrace_peer::Dial;
use millrace_plugin_host::connector::Failure;
use millrace_plugin_types::Address;
use millrace_secrets::without;
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use std::time::Duration;

pub(super) const CLIENT_ID: &str = "millrace-mirror";

/// Returns a client that uses only the granted addresses and files, and accepts responses of at most `limit` bytes.
/// `stored` and `config` are the same settings, before and after the references to secrets were resolved.
pub(super) async fn client(
    io: &TopicIo,
    settings: &MirrorSettings,
    (stored, config): (&Settings, Resolved),
    limit: u64,
) -> Result<Client, Failure> {
    let dial: Arc<dyn Dial> = Arc::new(GrantedDial(Arc::new(config.grants.clone())));
    let seams = Seams { dial, random: Arc::clone(&io.random), offload: Some(io.partitions.heavy().offload()) };
    let stored = stored.clone();
    let is_inbound = settings.is_inbound;
    let read = move || match granted_security(&stored, &config, is_inbound).map_err(|error| error.to_string())? {
        Some(read) => Security::new(&read, seams).map_err(|error| without(&config.secrets, &error.to_string())),
        None => Ok(Security::none(seams.dial)),
    };
    let security = io.compute(read).await?.map_err(Failure::retriable)?;
    let options = BootstrapOptions {
        // A login may have to wait for an identity provider.
        connect_timeout: Duration::from_secs(if security.credentials.is_some() { 15 } else { 5 }),
        security,
        client_id: CLIENT_ID,
        largest_response: usize::try_from(limit).unwrap_or(usize::MAX),
        request_timeout: Duration::from_secs(30),
        newest_versions: &[],
        reaches_single_broker_directly: false,
    };
    Ok(Client::bootstrap(settings.bootstrap.iter().map(Address::to_string).collect(), options))
}
