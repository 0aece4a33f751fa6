//! The parts of records that a plugin reads.

/// The parts of records that a plugin reads. The broker does not copy the others into the plugin, where they are empty or null. They remain in the
/// records that the plugin keeps. This saves time if they are large.
///
/// All attributes take an expression of this type, in which `config` is the plugin's config:
///
/// ```
/// use millrace::{Reads, Record};
///
/// #[millrace::filter(reads = Reads::KEY)]
/// fn is_customer(record: &Record) -> bool {
///     record.key().is_some_and(|key| key.starts_with(b"customer/"))
/// }
/// # fn main() {}
/// ```
///
/// Unit tests pass whole records; `millrace plugin test` does what the broker does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reads {
    /// Whether it reads keys.
    pub key: bool,
    /// Whether it reads values.
    pub value: bool,
    /// Whether it reads headers.
    pub headers: bool,
}

impl Reads {
    /// Only the key.
    pub const KEY: Self = Self { key: true, value: false, headers: false };
    /// The key and the headers.
    pub const KEY_AND_HEADERS: Self = Self { headers: true, ..Self::KEY };
    /// The whole record, which is the default.
    pub const ALL: Self = Self { key: true, value: true, headers: true };
}
