//! The idle instances of an attachment.

use crate::budget::Reclaim;
use crate::instance::Instance;
use millrace_model::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The last instance that became idle is used first.
#[derive(Debug, Default)]
pub(crate) struct IdleInstances {
    instances: Mutex<Vec<IdleInstance>>,
    /// The bytes of linear memory that they use. It changes only under the lock.
    memory: AtomicU64,
}

/// An instance and the buffer for the index of its calls.
#[derive(Debug)]
pub(crate) struct IdleInstance {
    pub instance: Instance,
    pub index: Vec<u32>,
}

impl IdleInstances {
    pub(crate) fn pop(&self) -> Option<IdleInstance> {
        let mut instances = lock(&self.instances);
        let idle = instances.pop()?;
        self.memory.store(self.memory() - idle.instance.memory(), Ordering::Relaxed);
        Some(idle)
    }

    pub(crate) fn push(&self, idle: IdleInstance) {
        let mut instances = lock(&self.instances);
        self.memory.store(self.memory() + idle.instance.memory(), Ordering::Relaxed);
        instances.push(idle);
    }
}

impl Reclaim for IdleInstances {
    fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    fn drop_one(&self) -> bool {
        self.pop().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn the_memory_of_idle_instances_is_read_without_their_lock() {
        let (idle, (send, receive)) = (Arc::new(IdleInstances::default()), std::sync::mpsc::channel());
        let (_locked, reader) = (lock(&idle.instances), Arc::clone(&idle));
        std::thread::spawn(move || send.send(reader.memory()));
        assert_eq!(receive.recv_timeout(Duration::from_secs(60)), Ok(0));
    }
}
