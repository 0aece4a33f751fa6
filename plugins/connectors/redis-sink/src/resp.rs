//! The part of Redis's protocol (RESP2) that the sink needs.

use std::io::{self, BufRead, Read as _};

/// The most bytes of a line, and of a string, in a reply.
const LONGEST_LINE: u64 = 4096;
const LONGEST_STRING: u64 = 4 << 20;

/// Commands that are sent together.
#[derive(Default)]
pub struct Pipeline {
    pub bytes: Vec<u8>,
    pub commands: usize,
}

impl Pipeline {
    pub fn command(&mut self, arguments: &[&[u8]]) {
        self.begin(arguments.len());
        arguments.iter().for_each(|argument| self.argument(argument));
    }

    /// Begins a command. The caller must add this many arguments, of which the first is its name.
    pub fn begin(&mut self, arguments: usize) {
        self.commands += 1;
        self.length(b'*', arguments);
    }

    pub fn argument(&mut self, bytes: &[u8]) {
        self.length(b'$', bytes.len());
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }

    fn length(&mut self, kind: u8, length: usize) {
        self.bytes.push(kind);
        self.bytes.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
        self.bytes.extend_from_slice(b"\r\n");
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Reply<'a> {
    /// A status, a number or a string.
    Text(&'a [u8]),
    Error(String),
    Null,
    /// An array. Its elements follow as this many replies.
    Array(u64),
}

fn invalid() -> io::Error {
    io::Error::other("the reply is not valid; check that this is the port of Redis, and `redis.tls`")
}

fn closed() -> io::Error {
    io::Error::other("the server has closed the connection")
}

/// Reads one reply into `buffer`.
pub fn read<'a>(input: &mut impl BufRead, buffer: &'a mut Vec<u8>) -> io::Result<Reply<'a>> {
    buffer.clear();
    input.take(LONGEST_LINE).read_until(b'\n', buffer)?;
    if !buffer.ends_with(b"\n") && (buffer.len() as u64) < LONGEST_LINE {
        return Err(closed());
    }
    let (&kind, line) = buffer.strip_suffix(b"\r\n").and_then(<[u8]>::split_first).ok_or_else(invalid)?;
    let length = || str::from_utf8(line).ok().and_then(|text| text.parse::<u64>().ok()).ok_or_else(invalid);
    let start = match kind {
        b'+' | b':' => 1,
        b'-' => return Ok(Reply::Error(String::from_utf8_lossy(line.get(..200).unwrap_or(line)).into_owned())),
        b'$' | b'*' if line == b"-1" => return Ok(Reply::Null),
        b'*' => return length().map(Reply::Array),
        b'$' if length()? <= LONGEST_STRING => {
            let (start, length) = (buffer.len(), length()? + 2);
            if (input.take(length).read_to_end(buffer)? as u64) < length {
                return Err(closed());
            }
            start
        }
        _ => return Err(invalid()),
    };
    buffer.get(start..).and_then(|text| text.strip_suffix(b"\r\n")).map(Reply::Text).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_reply_is_read() {
        let mut input = b"+OK\r\n*2\r\n:7\r\n$3\r\na\r\n\r\n-OOM full\r\n*-1\r\n".as_slice();
        let texts = [b"OK".as_slice(), b"7", b"a\r\n"].map(Reply::Text);
        let [ok, number, string] = texts;
        for expected in [ok, Reply::Array(2), number, string, Reply::Error("OOM full".into()), Reply::Null] {
            assert_eq!(read(&mut input, &mut Vec::new()).unwrap(), expected);
        }
    }

    #[test]
    fn hostile_replies_are_errors() {
        for input in
            ["", "\r\n", "+OK", "+OK\n", "HTTP/1.1 400\r\n", "$99999999999\r\n", "$2\r\nabcd", "$5\r\na", "*-2\r\n"]
        {
            assert!(read(&mut input.as_bytes(), &mut Vec::new()).is_err(), "{input:?}");
        }
        assert!(read(&mut io::BufReader::new(io::repeat(b'+')), &mut Vec::new()).is_err());
    }
}
