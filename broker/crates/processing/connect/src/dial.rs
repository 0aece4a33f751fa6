//! Connects to the addresses that a connector is granted, and to no others.

use futures::future::BoxFuture;
use millrace_peer::{Dial, PeerStream};
use millrace_plugin_host::connector::connect_granted;
use millrace_plugin_types::{Address, Grants};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct GrantedDial(pub Arc<Grants>);

impl Dial for GrantedDial {
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>> {
        let grants = Arc::clone(&self.0);
        let address = address.parse::<Address>().map_err(io::Error::other);
        Box::pin(async move { Ok(Box::new(connect_granted(&grants, &address?).await?) as Box<dyn PeerStream>) })
    }
}
