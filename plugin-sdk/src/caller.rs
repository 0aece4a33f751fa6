//! The client for which a plugin runs.

use crate::bindings::caller::Identity;

/// A client: the producer at the stage produce, or the consumer of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// Its principal as ACLs name it, such as `User:alice`. That of a client which has not authenticated is `User:ANONYMOUS`.
    pub principal: String,
    /// The principal without its type, such as `alice`.
    pub name: String,
    /// The names of its groups without `Group:`, in ascending order.
    pub groups: Vec<String>,
}

/// Returns who calls, or `None` if no user calls, as for the outputs of plugins, source connectors and redrives. Anybody may have written
/// those records, so do not trust them more than those of a stranger.
///
/// The attribute of the plugin must have the argument `caller`, or `caller = EXPRESSION` if only some configs use it. Each caller then gets
/// instances of its own, and its own results of a view.
///
/// ```
/// use millrace::Record;
/// use millrace::testing::{TestBatch, TestRecord, set_caller};
///
/// #[millrace::filter(caller)]
/// fn is_own(record: &Record) -> bool {
///     millrace::caller().is_some_and(|caller| record.key() == Some(caller.name.as_bytes()))
/// }
///
/// # fn main() {
/// let batch = TestBatch::from([TestRecord::new().key("alice")]);
/// assert!(!is_own(&batch.record(0)));
/// set_caller("alice", &["sales"]);
/// assert!(is_own(&batch.record(0)));
/// # }
/// ```
///
/// # Panics
/// In a component, panics without that argument, and while the config is read.
pub fn caller() -> Option<&'static Caller> {
    storage::get()
}

/// Keeps the caller that the broker has named.
pub fn introduce(client: Option<Identity>) {
    storage::set(client.map(|Identity { principal, name, groups }| Caller { principal, name, groups }));
}

#[cfg(target_arch = "wasm32")]
mod storage {
    use super::Caller;
    use std::sync::OnceLock;

    static CALLER: OnceLock<Option<Caller>> = OnceLock::new();

    pub(super) fn get() -> Option<&'static Caller> {
        CALLER
            .get()
            .expect("the caller is known only after `configure`, and with the argument `caller` of the attribute")
            .as_ref()
    }

    pub(super) fn set(caller: Option<Caller>) {
        CALLER.get_or_init(|| caller);
    }
}

/// Each unit test has its own caller, and can change it.
#[cfg(not(target_arch = "wasm32"))]
mod storage {
    use super::Caller;
    use std::cell::Cell;

    thread_local! {
        static CALLER: Cell<Option<&'static Caller>> = const { Cell::new(None) };
    }

    pub(super) fn get() -> Option<&'static Caller> {
        CALLER.get()
    }

    pub(super) fn set(caller: Option<Caller>) {
        CALLER.set(caller.map(|caller| &*Box::leak(Box::new(caller))));
    }
}
