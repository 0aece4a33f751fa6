//! An addition between `begin-add` and `finish-add`.

use window_engine::keys::Bounds;

/// The changes of the state that wait for the results of the guest.
#[derive(Debug, Default)]
pub(crate) struct Addition {
    pub(super) key: Vec<u8>,
    /// Where the result of each merge is stored.
    pub(super) targets: Vec<Target>,
    /// The sessions that become part of the new one.
    pub(super) joined: Vec<Bounds>,
    /// The new list of the key's sessions, and the time at which it expires.
    pub(super) sessions: Option<(Vec<u8>, i64)>,
}

#[derive(Debug)]
pub(super) enum Target {
    Window(Bounds),
    /// The value at a timestamp, for the sliding windows that later records open.
    Time {
        name: Vec<u8>,
        expires: i64,
    },
}
