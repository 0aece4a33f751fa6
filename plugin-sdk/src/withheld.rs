//! Rows that a plugin leaves out of its results until they are corrected.

/// Tells the broker that the plugin withholds so many more rows for a reason, or fewer if `rows` is negative.
///
/// The broker keeps a sum for each reason, and lists the problem `rows-withheld` while there are such rows. The sums are
/// committed with the results, in the state of the plugin or of the aggregate before it. So call this only for a record
/// that the plugin does not reject. The reason should not quote the record.
pub fn withhold(rows: i64, reason: &str) {
    #[cfg(target_arch = "wasm32")]
    crate::log(crate::Level::Trace, &format!("rows withheld {rows:+}: {reason}"));
    #[cfg(not(target_arch = "wasm32"))]
    native::SUMS.with_borrow_mut(|sums| {
        *sums.entry(reason.to_owned()).or_default() += rows;
        sums.retain(|_, sum| *sum != 0);
    });
}

/// The sums of unit tests, which have no broker.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) mod native {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    thread_local! {
        pub(crate) static SUMS: RefCell<BTreeMap<String, i64>> = RefCell::default();
    }
}
