//! The client of a mirror's other cluster. Both clusters get Kafka's requests, so most of the mirror does not know its
//! direction.

use futures::future::BoxFuture;
use millrace_client::{BootstrapOptions, Client};
use millrace_peer::{Dial, PeerStream};
use millrace_plugin_host::connector::{Address, Grants};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Returns a client that reaches only the granted addresses, and accepts responses of at most `limit` bytes.
pub(super) fn client(bootstrap: &[Address], grants: Grants, limit: u64) -> Client {
    let options = BootstrapOptions {
        dial: Arc::new(GrantedDial(Arc::new(grants))),
        client_id: "millrace-mirror",
        largest_response: usize::try_from(limit).unwrap_or(usize::MAX),
        connect_timeout: Duration::from_secs(5),
        request_timeout: Duration::from_secs(30),
        newest_versions: &[],
        reaches_single_broker_directly: false,
    };
    Client::bootstrap(bootstrap.iter().map(Address::to_string).collect(), options)
}

#[derive(Debug)]
struct GrantedDial(Arc<Grants>);

impl Dial for GrantedDial {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>> {
        let (grants, address) = (Arc::clone(&self.0), address.parse::<Address>().map_err(io::Error::other));
        Box::pin(async move { Ok(Box::new(grants.connect(&address?).await?) as Box<dyn PeerStream>) })
    }
}
