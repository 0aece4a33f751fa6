//! Opens the streams to a broker's HTTP port. TLS has a configuration of the crate `tls`, so that both ports of a broker
//! are trusted by the same rules.

use millrace_http_client::{BlockingClient, Stream};
use millrace_peer::{Dial, TcpDial, host_of};
use millrace_tls::rustls::pki_types::ServerName;
use std::io;
use tokio_rustls::TlsConnector;

/// Returns a client of the port at `host:port`.
pub fn client(address: String, tls: Option<millrace_tls::Client>) -> io::Result<BlockingClient> {
    BlockingClient::new(move || Box::pin(stream(address.clone(), tls.clone())))
}

/// Opens one stream to that port.
pub async fn stream(address: String, tls: Option<millrace_tls::Client>) -> io::Result<Box<dyn Stream>> {
    let stream = TcpDial.dial(&address).await?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    let name = ServerName::try_from(host_of(&address).to_owned()).map_err(io::Error::other)?;
    // `millrace_tls::Client::connect` turns the errors of rustls into text, and a command chooses its advice by them.
    Ok(Box::new(TlsConnector::from(tls.config()).connect(name, stream).await?))
}
