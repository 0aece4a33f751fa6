//! Reads the zigzag varints of Kafka's records.
//!
//! This runs for each field of each record that a plugin gets, so it is specialised: it keeps positions for the index,
//! and its errors carry no data. Everything that is not on that path uses the reader of `millrace_model::wire`.

/// A position in a buffer. A read beyond the end returns `None`. The reads are always inlined, so that the position stays in a register.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    pub(crate) const fn new(bytes: &'a [u8], at: usize) -> Self {
        Self { bytes, at }
    }

    pub(crate) const fn at(&self) -> usize {
        self.at
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    /// Reads a varint of at most five bytes and 32 bits.
    #[inline(always)]
    pub(crate) fn int(&mut self) -> Option<i32> {
        let raw = self.raw(u32::BITS)? as u32;
        Some((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a varint of at most ten bytes and 64 bits.
    #[inline(always)]
    pub(crate) fn long(&mut self) -> Option<i64> {
        let raw = self.raw(u64::BITS)?;
        Some((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a varint of at most this many bits, with its sign in the lowest one. Nearly all have one or two bytes.
    #[inline(always)]
    fn raw(&mut self, bits: u32) -> Option<u64> {
        let first = u64::from(self.byte()?);
        if first < 0x80 {
            return Some(first);
        }
        let second = u64::from(self.byte()?);
        if second < 0x80 {
            return Some(first - 0x80 + (second << 7));
        }
        let (raw, at) = longer(self.bytes, self.at - 2, bits)?;
        self.at = at;
        Some(raw)
    }

    /// Reads a length and skips as many bytes. Returns their position and number, or `Some(None)` for null (any negative length).
    #[inline(always)]
    #[expect(clippy::option_option, reason = "the outer None is an invalid encoding, the inner None is null")]
    pub(crate) fn span(&mut self) -> Option<Option<(u32, u32)>> {
        let raw = self.raw(u32::BITS)?;
        if raw & 1 == 1 {
            return Some(None);
        }
        let from = self.at;
        let len = (raw >> 1) as usize;
        self.at = Some(from + len).filter(|&end| end <= self.bytes.len())?;
        Some(Some((from as u32, len as u32)))
    }
}

/// Reads a varint of any length. Returns it and the position after it. It gets no cursor, which would then have to be in memory.
#[cold]
fn longer(bytes: &[u8], mut at: usize, bits: u32) -> Option<(u64, usize)> {
    let mut raw = 0;
    let mut shift = 0;
    while shift < bits {
        let byte = u64::from(*bytes.get(at)?);
        raw |= (byte & 0x7f) << shift;
        at += 1;
        if byte < 0x80 {
            // Not all bits of the last possible byte are used.
            return (byte >> (bits - shift).min(7) == 0).then_some((raw, at));
        }
        shift += 7;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::record::{varlong_len, write_varlong};

    #[test]
    fn varints_are_read_back_and_have_the_computed_length() {
        let edges = (0..63).flat_map(|bit| [(1_i64 << bit) - 1, 1 << bit, -(1 << bit), -(1 << bit) - 1]);
        for value in edges.chain([i64::MIN, i64::MAX]) {
            let mut out = Vec::new();
            write_varlong(&mut out, value);
            assert_eq!(out.len(), varlong_len(value), "{value}");
            assert_eq!(Cursor::new(&out, 0).long(), Some(value));
            let int = i32::try_from(value).ok();
            assert_eq!(Cursor::new(&out, 0).int().filter(|_| int.is_some()), int, "{value}");
        }
    }

    #[test]
    fn an_endless_varint_is_refused() {
        assert_eq!(Cursor::new(&[0xff; 20], 0).int(), None);
        assert_eq!(Cursor::new(&[0xff; 20], 0).long(), None);
        assert_eq!(Cursor::new(&[0x80], 0).int(), None);
        assert_eq!(Cursor::new(&[4, 1], 0).span(), None);
    }

    #[test]
    fn varints_with_excess_bits_are_refused_as_in_the_model() {
        for last in 0..0x80 {
            let five = [0xff, 0x80, 0x80, 0x80, last];
            assert_eq!(Cursor::new(&five, 0).int().is_some(), last <= 0x0f, "{last:#x}");
            let ten = [0xff, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, last];
            assert_eq!(Cursor::new(&ten, 0).long().is_some(), last <= 1, "{last:#x}");
        }
    }
}
