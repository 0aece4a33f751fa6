//! A reference to a part of the node that starts after its user.
//!
//! The user gets a [`Late`] in its constructor, and must do without the part until it is there. The start of the node keeps
//! the [`Promise`], and `node/start/late.rs` lists all of them.

use std::sync::{Arc, OnceLock, Weak};

/// A part that may not have started yet. Clones refer to the same one. The default never starts.
///
/// If the part owns its user, `T` must be a weak reference. Otherwise a node that has stopped would not be freed.
#[derive(Debug)]
pub struct Late<T>(Arc<OnceLock<T>>);

/// The right to give a [`Late`] its part.
#[derive(Debug)]
pub struct Promise<T>(Arc<OnceLock<T>>);

impl<T> Late<T> {
    /// Returns a promise, and a reference to the part with which it will be fulfilled.
    pub fn promised() -> (Promise<T>, Self) {
        let part = Arc::default();
        (Promise(Arc::clone(&part)), Self(part))
    }

    /// Returns the part if it has started.
    pub fn get(&self) -> Option<&T> {
        self.0.get()
    }
}

impl<T: ?Sized> Late<Weak<T>> {
    /// Returns the part if it has started and still exists.
    pub fn upgrade(&self) -> Option<Arc<T>> {
        self.get()?.upgrade()
    }
}

impl<T> Clone for Late<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for Late<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Promise<T> {
    /// Gives the part to all its users.
    pub fn fulfill(self, part: T) {
        // This cannot fail, because there is no other promise for the same part.
        let _ = self.0.set(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weak_part_is_there_from_its_promise_until_its_owner_drops_it() {
        let (promise, late) = Late::promised();
        let user = late.clone();
        assert_eq!(user.upgrade(), None);
        let part = Arc::new(7);
        promise.fulfill(Arc::downgrade(&part));
        assert_eq!(user.upgrade().as_deref(), Some(&7));
        drop(part);
        assert_eq!(late.upgrade(), None);
    }
}
