//! Lets a loop that reads the progress of other chains rest while that cannot change.
//!
//! Only the tasks of this node announce their commits. A loop that depends on those of other nodes must not rest.

use crate::events::Event;
use crate::lineage::{CurrentLineage, Feeder, Lineage};
use futures::future::select_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a loop goes on after an event. A commit is announced before its markers make it visible.
const SETTLING: Duration = Duration::from_secs(2);
/// The longest rest. It bounds the delay if the markers of a commit took longer than [`SETTLING`].
const LONGEST_REST: Duration = Duration::from_secs(30);

/// The events on which the readings of one loop depend.
pub(crate) struct Rest {
    current: Arc<CurrentLineage>,
    /// Returns the attachments whose progress the loop reads.
    watched: fn(&Lineage) -> &[Feeder],
    lineage: Arc<Lineage>,
    /// The changes of the lineage, and then the commits of each watched attachment.
    events: Vec<watch::Receiver<()>>,
    last_event: Instant,
    /// Whether the last reading began long enough after the last event.
    is_settled: bool,
}

impl Rest {
    pub fn new(current: Arc<CurrentLineage>, watched: fn(&Lineage) -> &[Feeder]) -> Self {
        let events = vec![current.changes()];
        Self { current, watched, lineage: Arc::default(), events, last_event: Instant::now(), is_settled: false }
    }

    /// Returns the lineage for a reading that begins now.
    pub fn begin_reading(&mut self) -> Arc<Lineage> {
        let mut has_event = false;
        for event in &mut self.events {
            has_event |= event.borrow_and_update().has_changed();
        }
        let lineage = self.current.get();
        if !Arc::ptr_eq(&lineage, &self.lineage) {
            self.events.truncate(1);
            for feeder in (self.watched)(&lineage) {
                self.events
                    .push(self.current.events.subscribe(Event::Commit(feeder.topic, feeder.follow.name.clone())));
            }
            self.lineage = Arc::clone(&lineage);
            has_event = true;
        }
        if has_event {
            self.last_event = Instant::now();
        }
        self.is_settled = self.last_event.elapsed() >= SETTLING;
        lineage
    }

    /// Returns true if the last reading has included the effects of all events before it.
    pub const fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Waits for the next event, but at most for `limit`. The future can be dropped at any point.
    pub async fn wait(&mut self, limit: Duration) {
        let next = select_all(self.events.iter_mut().map(|event| Box::pin(event.changed())));
        if timeout(limit.min(LONGEST_REST), next).await.is_ok() {
            self.last_event = Instant::now();
        }
    }
}
