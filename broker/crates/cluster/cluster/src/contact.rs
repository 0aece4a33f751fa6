//! When this node last heard from the controller.
//!
//! openraft keeps such a time too, but the requests that renew it pass through openraft's task, which waits for the disk. A slow disk must not look
//! like a dead controller.

use super::pace::{Pace, SILENCE};
use millrace_model::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The signs of life of the controller.
#[derive(Debug)]
pub(super) struct Contact {
    state: Mutex<State>,
    changed: Notify,
    pace: Arc<Pace>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// When the controller was last heard from.
    heard: Instant,
    /// When a connection to the controller was refused or a candidate has had its time, unless a controller was heard from since.
    lost: Option<Instant>,
    /// When the last request of Raft was accepted. Raft grants no vote for [`LEASE`](super::pace::LEASE) after it.
    accepted: Instant,
}

impl Contact {
    /// Begins without a controller.
    pub(super) fn new(pace: Arc<Pace>) -> Self {
        let now = Instant::now();
        Self { state: Mutex::new(State { heard: now, lost: Some(now), accepted: now }), changed: Notify::new(), pace }
    }

    /// The controller is alive.
    pub(super) fn hear(&self) {
        let mut state = lock(&self.state);
        state.heard = Instant::now();
        state.lost = None;
    }

    /// A request of the controller's Raft was accepted.
    pub(super) fn accept(&self) {
        let now = Instant::now();
        *lock(&self.state) = State { heard: now, lost: None, accepted: now };
    }

    /// The process of the controller has ended.
    pub(super) fn lose(&self) {
        lock(&self.state).lost.get_or_insert_with(Instant::now);
        self.changed.notify_one();
    }

    /// This node has voted for another one, which now gets time to win.
    pub(super) fn postpone(&self) {
        lock(&self.state).lost = Some(Instant::now() + self.pace.campaign());
    }

    /// Returns true if the controller is considered alive.
    pub(super) fn is_fresh(&self) -> bool {
        let state = lock(&self.state);
        state.lost.is_none() && state.heard.elapsed() < self.pace.silence()
    }

    /// Returns the time since the controller was last heard from.
    pub(super) fn silence(&self) -> Duration {
        lock(&self.state).heard.elapsed()
    }

    /// Returns when the last request of Raft was accepted.
    pub(super) fn accepted(&self) -> Instant {
        lock(&self.state).accepted
    }

    /// Waits until the controller is considered dead, and this time longer.
    pub(super) async fn wait_for_silence(&self, longer: Duration) {
        loop {
            let state = *lock(&self.state);
            let due = state.lost.unwrap_or(state.heard + self.pace.silence()) + longer;
            if due <= Instant::now() {
                return;
            }
            // The time can become shorter, because a candidate has won or the network is fast again.
            let due = due.min(Instant::now() + SILENCE);
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = tokio::time::sleep_until(due) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPREAD: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn silence_begins_with_the_last_sign_of_life_or_a_refused_connection() {
        let contact = Contact::new(Arc::new(crate::pace::tests::defaults()));
        assert!(!contact.is_fresh());
        contact.hear();
        assert!(contact.is_fresh());
        let began = Instant::now();
        contact.wait_for_silence(SPREAD).await;
        assert!(began.elapsed() >= SILENCE + SPREAD && !contact.is_fresh());
        contact.accept();
        contact.lose();
        assert!(!contact.is_fresh());
        let began = Instant::now();
        contact.wait_for_silence(SPREAD).await;
        assert!((SPREAD..SILENCE).contains(&began.elapsed()));
    }
}
