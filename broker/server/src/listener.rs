//! Accepts connections and spawns a task for each.

use super::connection::Connection;
use super::limits::{Options, Shared};
use super::net::Listener;
use super::service::{ConnectionInfo, Service};
use futures::future::OptionFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Accepts and serves connections until `stop` becomes true, then drops the open ones.
pub async fn serve<L: Listener, V: Service>(
    mut listener: L,
    service: Arc<V>,
    options: Options,
    mut stop: watch::Receiver<bool>,
) {
    let shared = Shared::new(options);
    let mut tasks = JoinSet::new();
    let mut last_warning: Option<Instant> = None;
    let mut dismissals = service.dismissals();
    for id in 0.. {
        let accepted = loop {
            let has_room = shared.has_room();
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                Some(Ok(())) = OptionFuture::from(dismissals.as_mut().map(watch::Receiver::changed)) => tasks.abort_all(),
                Some(_) = tasks.join_next() => {}
                () = shared.options.limits.changed(), if !has_room => {}
                accepted = listener.accept(), if has_room => break accepted,
            }
        };
        let (stream, peer) = match accepted {
            // An IPv6 socket shows IPv4 addresses in a mapped form; both count as one address.
            Ok((stream, peer)) => (stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())),
            Err(error) => {
                // Usually the process is out of file descriptors, and accepting fails until some are closed.
                if last_warning.is_none_or(|at| at.elapsed() >= Duration::from_secs(1)) {
                    tracing::warn!(%error, "a connection could not be accepted");
                    last_warning = Some(Instant::now());
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        if let Err((key, limit)) = shared.admit(peer.ip()) {
            tracing::warn!(%peer, key, limit, "connection refused: the limit for its address is reached");
            service.refused();
            continue;
        }
        let info = ConnectionInfo::new(id, peer);
        tasks.spawn(Connection::new(stream, Arc::clone(&service), Arc::clone(&shared), info));
    }
}
