//! The idle instances of an attachment.

use crate::budget::Reclaim;
use crate::caller::identity::CallerIdentity;
use crate::instance::Instance;
use millrace_model::lock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// Maximum number of idle instances of an attachment whose callers have their own. Any number of principals may call, and all attachments share the
/// places of the runtime.
const MAX_OF_CALLERS: usize = 64;

/// The last instance that became idle is used first, and the first one is dropped first.
#[derive(Debug, Default)]
pub(crate) struct IdleInstances {
    /// Each has the round of the budget in which it became idle.
    instances: Mutex<Vec<(u64, IdleInstance)>>,
    /// The bytes of linear memory that they use. It changes only under the lock.
    memory: AtomicU64,
    /// The round of the first one. It changes only under the lock.
    idle_since: AtomicU64,
}

/// An instance and the buffer for the index of its calls.
#[derive(Debug)]
pub(crate) struct IdleInstance {
    pub instance: Instance,
    pub index: Vec<u32>,
}

impl IdleInstances {
    /// Takes an instance that was started for this caller.
    pub(crate) fn pop(&self, caller: Option<&Arc<CallerIdentity>>) -> Option<IdleInstance> {
        self.take(|instances| instances.iter().rposition(|(_, idle)| idle.instance.caller.as_ref() == caller))
    }

    /// Takes an instance with at most this much memory.
    pub(crate) fn pop_small(&self, most: u64) -> Option<IdleInstance> {
        self.take(|instances| instances.iter().rposition(|(_, idle)| idle.instance.memory() <= most))
    }

    pub(crate) fn has_small(&self, most: u64) -> bool {
        lock(&self.instances).iter().any(|(_, idle)| idle.instance.memory() <= most)
    }

    fn take(&self, choose: impl FnOnce(&[(u64, IdleInstance)]) -> Option<usize>) -> Option<IdleInstance> {
        let mut instances = lock(&self.instances);
        let position = choose(&instances)?;
        let (_, idle) = instances.remove(position);
        self.note_first(&instances);
        self.memory.store(self.memory() - idle.instance.memory(), Ordering::Relaxed);
        Some(idle)
    }

    fn note_first(&self, instances: &[(u64, IdleInstance)]) {
        if let Some((round, _)) = instances.first() {
            self.idle_since.store(*round, Ordering::Relaxed);
        }
    }

    /// Adds an instance that has become idle in this round of the budget.
    pub(crate) fn push(&self, idle: IdleInstance, round: u64) {
        let mut instances = lock(&self.instances);
        self.memory.store(self.memory() + idle.instance.memory(), Ordering::Relaxed);
        let is_full = idle.instance.uses_caller && instances.len() >= MAX_OF_CALLERS;
        instances.push((round, idle));
        self.note_first(&instances);
        drop(instances);
        if is_full {
            self.drop_one();
        }
    }
}

impl Reclaim for IdleInstances {
    fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    fn idle_since(&self) -> u64 {
        self.idle_since.load(Ordering::Relaxed)
    }

    fn drop_one(&self) -> bool {
        self.take(|instances| (!instances.is_empty()).then_some(0)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_memory_of_idle_instances_is_read_without_their_lock() {
        let (idle, (send, receive)) = (Arc::new(IdleInstances::default()), std::sync::mpsc::channel());
        let (_locked, reader) = (lock(&idle.instances), Arc::clone(&idle));
        std::thread::spawn(move || send.send(reader.memory()));
        assert_eq!(receive.recv_timeout(Duration::from_secs(60)), Ok(0));
    }
}
