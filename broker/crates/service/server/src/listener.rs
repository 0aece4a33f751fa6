//! Accepts connections and spawns a task for each.

use super::connection::Connection;
use super::entrance::Entrance;
use super::handshakes::Handshakes;
use super::limits::{Options, Shared};
use super::net::Listener;
use super::service::{ConnectionInfo, Service};
use futures::future::{BoxFuture, OptionFuture, select_all};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Accepts and serves the connections of listeners that share their limits, until `stop` becomes true, then drops the open ones.
pub fn serve<L: Listener, V: Service>(
    listeners: Vec<(L, Arc<Entrance>)>,
    service: Arc<V>,
    options: Options,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    // All services share the code of the loop and of the connections.
    Box::pin(accept_until_stop(listeners, service, options, stop))
}

async fn accept_until_stop<L: Listener>(
    mut listeners: Vec<(L, Arc<Entrance>)>,
    service: Arc<dyn Service>,
    options: Options,
    mut stop: watch::Receiver<bool>,
) {
    let shared = Shared::new(options);
    let handshakes = Arc::<Handshakes>::default();
    let mut tasks = JoinSet::new();
    let mut last_warning: Option<Instant> = None;
    let mut dismissals = service.dismissals();
    for id in 0.. {
        let (accepted, entrance) = loop {
            let has_room = shared.has_room();
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                Some(Ok(())) = OptionFuture::from(dismissals.as_mut().map(watch::Receiver::changed)) => tasks.abort_all(),
                Some(_) = tasks.join_next() => {}
                () = shared.options.limits.changed(), if !has_room => {}
                accepted = accept(&mut listeners), if has_room => break accepted,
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
        let info = ConnectionInfo::new(id, peer, entrance);
        let Some(pause) = service.admit(&info) else {
            service.refused();
            continue;
        };
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if let Err((key, limit)) = shared.admit(peer.ip()) {
            tracing::warn!(%peer, key, limit, "connection refused: the limit for its address is reached");
            service.refused();
            continue;
        }
        let (service, shared) = (Arc::clone(&service), Arc::clone(&shared));
        match info.entrance.gate.clone() {
            Some(gate) => tasks.spawn(handshakes.begin((stream, gate), service, shared, info)),
            None if info.sasl.is_some() => tasks.spawn(handshakes.begin_login(stream, service, shared, info)),
            None => tasks.spawn(Connection::new(stream, service, shared, info)),
        };
    }
}

/// Waits for a connection to one of the listeners. They take turns in being asked first.
async fn accept<L: Listener>(
    listeners: &mut [(L, Arc<Entrance>)],
) -> (io::Result<(L::Stream, SocketAddr)>, Arc<Entrance>) {
    if listeners.is_empty() {
        return std::future::pending().await;
    }
    listeners.rotate_left(1);
    let mut accepting = Vec::new();
    for (listener, entrance) in listeners {
        accepting.push(Box::pin(async move { (listener.accept().await, Arc::clone(entrance)) }));
    }
    select_all(accepting).await.0
}
