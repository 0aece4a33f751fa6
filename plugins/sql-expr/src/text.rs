//! A text that is cheap to create and to clone.

use crate::bytes::{self, Block};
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
    /// A length, and so many bytes of UTF-8. The other bytes can have any value.
    Inline(u8, [u8; INLINE]),
    Shared(Arc<str>),
}

impl Text {
    /// Copies bytes if they are UTF-8.
    #[inline]
    pub fn from_utf8(bytes: &[u8]) -> Option<Self> {
        as_str(bytes).map(Self::from)
    }

    /// Copies bytes that the caller knows to be UTF-8.
    pub(crate) fn from_checked(bytes: &[u8]) -> Self {
        as_str(bytes).unwrap_or_default().into()
    }

    /// Like [`Self::from_checked`], for a buffer with spare capacity.
    #[inline]
    pub(crate) fn from_buffer(mut bytes: Vec<u8>) -> Self {
        let length = bytes.len();
        bytes.extend_from_slice(&[0; INLINE]);
        Self::from_prefix(&bytes, length).unwrap_or_else(|| "".into())
    }

    /// Copies the first `length` bytes if they are UTF-8. A short text is copied faster if further bytes follow it.
    #[inline(always)]
    pub(crate) fn from_prefix(bytes: &[u8], length: usize) -> Option<Self> {
        if length <= INLINE
            && let Some(inline) = bytes.first_chunk::<INLINE>()
        {
            let (first, last) = (Block(inline.first_chunk()?), Block(inline.last_chunk()?));
            if (first.beyond_ascii() | last.beyond_ascii() << (INLINE - 16)).trailing_zeros() as usize >= length {
                return Some(Self(Storage::Inline(length as u8, *inline)));
            }
        }
        as_str(bytes.get(..length)?).map(Self::from)
    }

    #[inline]
    fn short(text: &str) -> Self {
        let bytes = text.as_bytes();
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

    /// Returns true if one of its bytes passes a test.
    #[inline(always)]
    pub(crate) fn has_byte(&self, test: impl Fn(Block) -> u32) -> bool {
        let (stored, length) = match &self.0 {
            Storage::Inline(length, bytes) => (&bytes[..], usize::from(*length)),
            Storage::Shared(text) => (text.as_bytes(), text.len()),
        };
        bytes::find(stored, 0, test) < length
    }

    #[inline(always)]
    pub(crate) fn append_to(&self, out: &mut Vec<u8>) {
        match &self.0 {
            Storage::Inline(length, bytes) => bytes::append_first(bytes, usize::from(*length), out),
            Storage::Shared(text) => out.extend_from_slice(text.as_bytes()),
        }
    }

    /// Returns the text with the letters of ASCII in one case.
    #[inline(always)]
    pub(crate) fn in_ascii_case(&self, is_upper: bool) -> Self {
        match self.0 {
            Storage::Inline(length, mut bytes) => {
                if is_upper {
                    bytes.make_ascii_uppercase()
                } else {
                    bytes.make_ascii_lowercase()
                }
                Self(Storage::Inline(length, bytes))
            }
            Storage::Shared(_) => if is_upper { self.to_ascii_uppercase() } else { self.to_ascii_lowercase() }.into(),
        }
    }

    /// Returns its bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Storage::Shared(text) => text.as_bytes(),
        }
    }
}

/// Like [`str::from_utf8`], but faster for ASCII.
#[inline]
pub(crate) fn as_str(bytes: &[u8]) -> Option<&str> {
    // SAFETY: ASCII is UTF-8.
    if bytes::is_ascii(bytes) { Some(unsafe { str::from_utf8_unchecked(bytes) }) } else { str::from_utf8(bytes).ok() }
}

#[inline(always)]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [u8; INLINE]) {
    let last = from.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..last + N].copy_from_slice(&from[last..last + N]);
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        if text.len() > INLINE { Self(Storage::Shared(text.into())) } else { Self::short(text) }
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        // SAFETY: Inline bytes are copied from a `str` or are checked to be ASCII, and only letters of ASCII are changed.
        unsafe { str::from_utf8_unchecked(self.as_bytes()) }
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
