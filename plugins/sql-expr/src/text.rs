//! A text that is cheap to create and to clone.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// The number of bytes that need no allocation.
const INLINE: usize = 22;

/// An immutable text. Most fields of records are short, and those are stored inline.
#[derive(Clone)]
pub struct Text(Storage);

#[derive(Clone)]
enum Storage {
    Inline(u8, [u8; INLINE]),
    Shared(Arc<str>),
}

impl Text {
    /// Copies bytes that the caller has checked to be UTF-8.
    #[inline]
    pub(crate) fn from_checked(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE {
            return Self(Storage::Shared(str::from_utf8(bytes).unwrap_or_default().into()));
        }
        // In WebAssembly, a copy of variable length calls the host. Two overlapping ones of fixed length do not.
        let mut inline = [0; INLINE];
        match bytes.len() {
            16.. => copy_ends::<16>(bytes, &mut inline),
            8.. => copy_ends::<8>(bytes, &mut inline),
            4.. => copy_ends::<4>(bytes, &mut inline),
            2.. => copy_ends::<2>(bytes, &mut inline),
            1 => inline[0] = bytes[0],
            0 => {}
        }
        Self(Storage::Inline(bytes.len() as u8, inline))
    }

    /// Returns its bytes, which is faster than to dereference it.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Storage::Shared(text) => text.as_bytes(),
        }
    }
}

#[inline(always)]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [u8; INLINE]) {
    let last = from.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..last + N].copy_from_slice(&from[last..last + N]);
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        if text.len() > INLINE { Self(Storage::Shared(text.into())) } else { Self::from_checked(text.as_bytes()) }
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        match &self.0 {
            Storage::Inline(..) => str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Storage::Shared(text) => text,
        }
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}
