//! The entries of one state, table or index, in the form that its memory allows.
//!
//! They have a lock of their own, below that of their `KeyedStore`. So a division that writes them to the file holds up
//! only those who read or change entries, and these may block anyway.

use super::budget::{Account, Reach};
use super::paged::PagedValues;
use super::{RETURNED_BYTES, StateFiles};
use millrace_model::lock;
use millrace_plugins::{InMemory, StoredValue, Values, allocator};
use millrace_shares::Tenant;
use std::io;
use std::sync::{Arc, Mutex};

/// The size above which the entries of a store without a limit on its memory are paged.
const MAX_SEPARATE_BYTES: u64 = 16 << 20;
/// Maximum number of bytes that a division writes while it holds the lock.
pub(super) const SHRINK_STEP: u64 = 4 << 20;

pub(super) struct Store {
    files: Arc<StateFiles>,
    id: u64,
    /// `state-memory` or `table.memory`.
    max_memory: Option<u64>,
    /// What it holds changes only under the lock of `content`.
    pub account: Account,
    content: Mutex<Content>,
}

enum Content {
    Separate(InMemory),
    Paged(Box<PagedValues>),
    /// The change from one form to the other has failed.
    Lost,
}

fn lost() -> io::Error {
    io::Error::other("the entries of a state could not be moved")
}

/// Returns the bytes by which a cache may grow before it asks the budget again.
const fn margin(memory: u64) -> u64 {
    memory / 8 + 4096
}

impl Store {
    pub fn new(files: Arc<StateFiles>, id: u64, tenant: Tenant, max_memory: Option<u64>) -> Self {
        let account = Account::new(Arc::clone(&files.budget), tenant);
        Self { files, id, max_memory, account, content: Mutex::new(Content::Separate(InMemory::default())) }
    }

    /// Returns the entries for one operation.
    fn access<'a>(&self, content: &'a mut Content) -> io::Result<&'a mut dyn Values> {
        self.account.note_access();
        match content {
            Content::Separate(entries) => Ok(entries),
            Content::Paged(paged) => {
                self.grow_cache(paged);
                Ok(&mut **paged)
            }
            Content::Lost => Err(lost()),
        }
    }

    /// Returns the memory that its cache should have.
    fn wanted(&self, paged: &PagedValues) -> u64 {
        let needed = paged.cache.needed();
        (needed + margin(needed)).min(self.max_memory.unwrap_or(u64::MAX))
    }

    /// Takes more memory if half of the cache's margin is used up, and limits the cache to what the store holds.
    fn grow_cache(&self, paged: &mut PagedValues) {
        let needed = paged.cache.needed();
        if needed + margin(needed) / 2 > self.account.held() && !self.account.is_short() {
            let wanted = self.wanted(paged);
            if !self.account.grow_to(wanted, Reach::Caches) {
                self.account.wish_for(wanted);
            }
        }
        paged.cache.set_limit(self.account.held());
    }

    /// Returns the entries in their paged form. A change of the form writes nothing to the file.
    fn paged<'a>(&self, content: &'a mut Content) -> io::Result<&'a mut PagedValues> {
        if let Content::Separate(entries) = content {
            let entries = std::mem::take(entries);
            *content = Content::Lost;
            let mut paged = PagedValues::new(Arc::clone(&self.files.directory))?;
            for (key, value) in entries.into_entries() {
                paged.replace(&key, Some(value))?;
            }
            *content = Content::Paged(Box::new(paged));
        }
        match content {
            Content::Paged(paged) => Ok(paged),
            Content::Separate(_) | Content::Lost => Err(lost()),
        }
    }

    /// Brings the account in line with entries of this size.
    fn settle(&self, bytes: u64) -> io::Result<()> {
        let mut content = lock(&self.content);
        if bytes == 0 {
            self.clear(&mut content);
            self.account.shrink_to(0);
            return Ok(());
        }
        if self.settle_separate(&content, bytes) {
            return Ok(());
        }
        let paged = self.paged(&mut content)?;
        self.account.shrink_to(self.wanted(paged));
        self.grow_cache(paged);
        paged.cache.trim()
    }

    /// Does the same for separate entries. Returns false if they are paged, or have to be.
    fn settle_separate(&self, content: &Content, bytes: u64) -> bool {
        let Content::Separate(entries) = content else { return false };
        if bytes > self.max_memory.unwrap_or(MAX_SEPARATE_BYTES) {
            return false;
        }
        let memory = bytes + entries.array_bytes();
        self.account.shrink_to(memory);
        self.account.grow_to(memory, Reach::WithHeadroom)
    }

    /// Answers its wish with the part that a division has allotted to it.
    pub fn grant(&self, allotment: u64) {
        let content = lock(&self.content);
        if matches!(*content, Content::Paged(_)) {
            self.account.grow_to(allotment, Reach::WithHeadroom);
        }
        self.account.end_wish();
    }

    /// Gives back some of the memory that it holds beyond an allotment. Returns the bytes that it still holds.
    pub fn shrink_towards(&self, allotment: u64) -> io::Result<u64> {
        let mut content = lock(&self.content);
        if self.account.held() > allotment {
            let cache = &mut self.paged(&mut content)?.cache;
            let limit = allotment.max(cache.memory().saturating_sub(SHRINK_STEP));
            cache.set_limit(limit);
            let trimmed = cache.trim();
            self.account.shrink_to(limit.max(cache.memory()));
            trimmed?;
        }
        Ok(self.account.held())
    }

    /// Returns the memory of its cache, if it has one.
    #[cfg(test)]
    pub fn cached(&self) -> Option<u64> {
        match &*lock(&self.content) {
            Content::Paged(paged) => Some(paged.cache.memory()),
            Content::Separate(_) | Content::Lost => None,
        }
    }

    /// Drops all entries. Removing a large file takes a while, so another thread does that.
    fn clear(&self, content: &mut Content) {
        if let Content::Paged(paged) = std::mem::replace(content, Content::Separate(InMemory::default())) {
            let is_large = self.account.held() >= RETURNED_BYTES;
            self.files.offload.run(Box::new(move || {
                drop(paged);
                if is_large {
                    allocator::give_back_memory();
                }
            }));
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        lock(&self.files.stores).remove(&self.id);
        self.clear(&mut lock(&self.content));
    }
}

/// What the owner of a store has of it.
pub(super) struct StoreHandle(pub Arc<Store>);

impl Values for StoreHandle {
    fn get(&mut self, key: &[u8]) -> io::Result<Option<StoredValue>> {
        self.0.access(&mut lock(&self.0.content))?.get(key)
    }

    fn replace(&mut self, key: &Arc<[u8]>, value: Option<StoredValue>) -> io::Result<Option<StoredValue>> {
        self.0.access(&mut lock(&self.0.content))?.replace(key, value)
    }

    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &StoredValue) -> bool) -> io::Result<()> {
        self.0.access(&mut lock(&self.0.content))?.scan(start, visit)
    }

    fn first_to_expire(&mut self, from: i64) -> io::Result<Option<(i64, Arc<[u8]>)>> {
        self.0.access(&mut lock(&self.0.content))?.first_to_expire(from)
    }

    fn settle(&mut self, bytes: u64) -> io::Result<()> {
        self.0.settle(bytes)
    }

    fn try_settle(&mut self, bytes: u64) -> bool {
        // A division holds the lock while it writes.
        self.0.content.try_lock().is_ok_and(|content| self.0.settle_separate(&content, bytes))
    }
}
