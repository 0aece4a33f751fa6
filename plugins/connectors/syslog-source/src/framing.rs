//! Splits the bytes of a TCP connection into messages (RFC 6587).
//!
//! A frame that begins with digits, a space and `<` is octet-counted. Any other frame ends with a line feed or a NUL. So all bytes are valid.

/// The most digits of an octet count.
const DIGITS: usize = 9;

/// The bytes of one message.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub bytes: &'a [u8],
    pub is_truncated: bool,
}

impl<'a> Frame<'a> {
    pub fn limited(bytes: &'a [u8], most_bytes: usize) -> Self {
        Self { bytes: bytes.get(..most_bytes).unwrap_or(bytes), is_truncated: bytes.len() > most_bytes }
    }
}

#[derive(Clone, Copy)]
enum State {
    /// The frame so far could be an octet count.
    Beginning,
    /// The frame has this many more bytes.
    Counted(usize),
    Delimited,
}

pub struct Framer {
    state: State,
    /// The current frame, up to one byte more than `most_bytes`.
    frame: Vec<u8>,
    most_bytes: usize,
}

impl Framer {
    pub fn new(most_bytes: usize) -> Self {
        Self { state: State::Beginning, frame: Vec::new(), most_bytes }
    }

    /// Calls `emit` for each frame that the bytes complete.
    pub fn push(&mut self, mut bytes: &[u8], mut emit: impl FnMut(Frame<'_>)) {
        while let Some(&next) = bytes.first() {
            let (used, is_complete) = match self.state {
                State::Beginning => (usize::from(self.begin(next)), false),
                State::Counted(rest) => {
                    let used = rest.min(bytes.len());
                    self.keep(bytes.split_at(used).0);
                    self.state = State::Counted(rest - used);
                    (used, used == rest)
                }
                State::Delimited => {
                    let end = memchr::memchr2(b'\n', 0, bytes);
                    self.keep(bytes.split_at(end.unwrap_or(bytes.len())).0);
                    (end.map_or(bytes.len(), |end| end + 1), end.is_some())
                }
            };
            bytes = bytes.split_at(used).1;
            if is_complete {
                self.finish(&mut emit);
            }
        }
    }

    /// Decides on the framing with the next byte. Returns true if it has used the byte.
    fn begin(&mut self, next: u8) -> bool {
        let count = self.frame.strip_suffix(b" ").and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        match (count, next) {
            (Some(count), b'<') if count > 0 => {
                self.frame.clear();
                self.state = State::Counted(count);
            }
            (None, b'0'..=b'9') if self.frame.len() < DIGITS => self.frame.push(next),
            (None, b' ') if !self.frame.is_empty() => self.frame.push(next),
            _ => self.state = State::Delimited,
        }
        matches!(self.state, State::Beginning)
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = (self.most_bytes + 1).saturating_sub(self.frame.len());
        self.frame.extend_from_slice(bytes.get(..room).unwrap_or(bytes));
    }

    /// Ends the current frame, and calls `emit` unless it is empty.
    pub fn finish(&mut self, mut emit: impl FnMut(Frame<'_>)) {
        let mut frame = Frame::limited(&self.frame, self.most_bytes);
        frame.is_truncated |= matches!(self.state, State::Counted(1..));
        if !frame.bytes.is_empty() {
            emit(frame);
        }
        self.frame.clear();
        self.state = State::Beginning;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the frames for each size of reads. A truncated frame ends with `…`.
    fn check(input: &str, expected: &[&str]) {
        for size in 1..=input.len() {
            let (mut framer, mut frames) = (Framer::new(16), Vec::new());
            let mut emit = |frame: Frame<'_>| {
                frames
                    .push(str::from_utf8(frame.bytes).unwrap().to_owned() + if frame.is_truncated { "…" } else { "" });
            };
            input.as_bytes().chunks(size).for_each(|bytes| framer.push(bytes, &mut emit));
            framer.finish(&mut emit);
            assert_eq!(frames, expected, "reads of {size} bytes");
        }
    }

    #[test]
    fn both_framings_can_alternate() {
        check("<1>a\n6 <2>b\nc4 <3>d\n\n<4>e\0<5>f", &["<1>a", "<2>b\nc", "<3>d", "<4>e", "<5>f"]);
    }

    #[test]
    fn a_long_frame_is_truncated_and_the_next_is_intact() {
        let truncated = "<1>4567890123456…";
        check("20 <1>45678901234567890<1>45678901234567890\n<2>a\n", &[truncated, truncated, "<2>a"]);
    }

    #[test]
    fn digits_that_are_no_count_are_text() {
        check("12 monkeys\n0 <1>\n9999999999 <1>\n7\n1  <", &["12 monkeys", "0 <1>", "9999999999 <1>", "7", "1  <"]);
    }

    #[test]
    fn a_counted_frame_that_ends_early_is_truncated() {
        check("999999999 <1>a", &["<1>a…"]);
    }
}
