//! The formats in which `consume` writes records and `produce` reads them. Their escapes are those of rpk.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{NewRecord, RecordReader};
pub use write::RecordWriter;

/// The value of `--format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// An object in each line, as `consume --json` writes it.
    Json,
    /// These pieces for each record.
    Pieces(Vec<Piece>),
}

/// A part of a format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// These bytes.
    Literal(Vec<u8>),
    /// `%t`, `%k` or `%v`
    Text(Text, Encoding),
    /// `%T`, `%K`, `%V`, `%H`, `%p`, `%o`, `%d` or `%i`
    Number(Number, Digits),
    /// `%d{iso}`
    Date,
    /// `%h{…}`: these pieces for each header.
    Headers(Vec<Piece>),
    /// `%h`: `KEY=VALUE` for each header, with commas between them.
    HeaderList,
}

/// A field with bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Text {
    Topic,
    Key,
    Value,
}

/// A field with a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Number {
    /// It is -1 for null.
    Length(Text),
    Headers,
    Partition,
    Offset,
    Timestamp,
    /// The place of the record in the output, from 1 on.
    Count,
}

/// How bytes are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Plain,
    Hex,
    Base64,
}

/// How a number is written. The sizes are in bytes; numbers of four and eight bytes have a sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Digits {
    Decimal,
    Hex(usize),
    Big(usize),
    Little(usize),
    /// The format has the number, and the input does not.
    Fixed(u32),
}

impl Digits {
    fn named(name: &str) -> Option<Self> {
        let size = |prefix| {
            Some(name.strip_prefix(prefix)?.parse::<usize>().ok().filter(|bits| [8, 16, 32, 64].contains(bits))? / 8)
        };
        match name {
            "ascii" => Some(Self::Decimal),
            "byte" => Some(Self::Big(1)),
            _ => size("hex").map(Self::Hex).or(size("big").map(Self::Big)).or(size("little").map(Self::Little)),
        }
    }
}

/// Parses the format of `consume`.
pub(crate) fn to_write(text: &str) -> Result<Format, String> {
    parse(text, false)
}

/// Parses the format of `produce`.
pub(crate) fn to_read(text: &str) -> Result<Format, String> {
    parse(text, true)
}

fn parse(text: &str, is_read: bool) -> Result<Format, String> {
    if text == "json" {
        return Ok(Format::Json);
    }
    let mut parser = Parser { rest: text, start: text, is_read };
    let pieces = parser.pieces(false).map_err(|reason| {
        let before = text.get(..text.len() - parser.start.len()).unwrap_or_default();
        format!("at character {}: {reason}", before.chars().count() + 1)
    })?;
    match pieces.iter().all(|piece| matches!(piece, Piece::Literal(_))) {
        true => Err("it has no field; write json, or for example '%k %v\\n'".to_owned()),
        false => Ok(Format::Pieces(pieces)),
    }
}

struct Parser<'a> {
    rest: &'a str,
    /// The text from the escape on that an error is about.
    start: &'a str,
    is_read: bool,
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn skip(&mut self, char: char) -> bool {
        self.rest.strip_prefix(char).map(|rest| self.rest = rest).is_some()
    }

    /// Parses up to the end, or in a header up to its brace.
    fn pieces(&mut self, in_header: bool) -> Result<Vec<Piece>, String> {
        let (mut pieces, mut starts, opening) = (Vec::new(), Vec::new(), self.start);
        loop {
            let start = self.rest;
            self.start = start;
            let piece = match self.next() {
                None if in_header => {
                    self.start = opening;
                    return Err("%h{ lacks its }".to_owned());
                }
                None => break,
                Some('}') if in_header => break,
                Some('\\') => Piece::Literal(vec![self.escaped_byte()?]),
                Some('%') => self.field(in_header)?,
                Some(char) => Piece::Literal(char.to_string().into_bytes()),
            };
            if let (Some(Piece::Literal(bytes)), Piece::Literal(more)) = (pieces.last_mut(), &piece) {
                bytes.extend(more);
            } else {
                pieces.push(piece);
                starts.push(start);
            }
        }
        match read::flaw(&pieces, in_header).filter(|_| self.is_read) {
            Some((at, reason)) => {
                self.start = starts.get(at).copied().unwrap_or(opening);
                Err(reason.to_owned())
            }
            None => Ok(pieces),
        }
    }

    fn escaped_byte(&mut self) -> Result<u8, String> {
        let byte = match self.next() {
            Some('t') => Some(b'\t'),
            Some('n') => Some(b'\n'),
            Some('r') => Some(b'\r'),
            Some('\\') => Some(b'\\'),
            Some('x') => self.rest.split_at_checked(2).and_then(|(digits, rest)| {
                self.rest = rest;
                millrace_api::from_hex(digits)?.pop()
            }),
            _ => None,
        };
        byte.ok_or_else(|| "write \\t, \\n, \\r, \\\\, or \\x with two hexadecimal digits".to_owned())
    }

    fn field(&mut self, in_header: bool) -> Result<Piece, String> {
        let letter = self.next().ok_or("the format ends with %; write %% for that sign")?;
        let number = match letter {
            '%' | '{' | '}' => return Ok(Piece::Literal(letter.to_string().into_bytes())),
            'k' => return self.text(Text::Key),
            'v' => return self.text(Text::Value),
            'K' => Number::Length(Text::Key),
            'V' => Number::Length(Text::Value),
            _ if in_header => return Err("a header has only %k, %v, %K and %V".to_owned()),
            't' => return self.text(Text::Topic),
            'h' if self.skip('{') => return self.pieces(true).map(Piece::Headers),
            'h' => return Ok(Piece::HeaderList),
            'T' => Number::Length(Text::Topic),
            'H' => Number::Headers,
            'p' => Number::Partition,
            'o' => Number::Offset,
            'd' => Number::Timestamp,
            'i' => Number::Count,
            _ => return Err(format!("%{letter} is no field; write one of %t %p %o %d %k %v %h %T %K %V %H %i, or %%")),
        };
        self.number(number)
    }

    fn modifier(&mut self) -> Result<Option<&'a str>, String> {
        if !self.skip('{') {
            return Ok(None);
        }
        let (name, rest) = self.rest.split_once('}').ok_or("the modifier lacks its }; write %{ for that sign")?;
        self.rest = rest;
        Ok(Some(name))
    }

    fn text(&mut self, text: Text) -> Result<Piece, String> {
        let encoding = match self.modifier()? {
            None => Encoding::Plain,
            Some("hex") => Encoding::Hex,
            Some("base64") => Encoding::Base64,
            Some(other) => return Err(format!("{{{other}}} is no modifier of a text; write {{hex}} or {{base64}}")),
        };
        Ok(Piece::Text(text, encoding))
    }

    fn number(&mut self, number: Number) -> Result<Piece, String> {
        let name = self.modifier()?.unwrap_or("ascii");
        if number == Number::Timestamp && name == "iso" {
            return Ok(Piece::Date);
        }
        let digits = Digits::named(name).or(name.parse().ok().filter(|_| self.is_read).map(Digits::Fixed));
        digits.map(|digits| Piece::Number(number, digits)).ok_or_else(|| {
            format!(
                "{{{name}}} is no modifier of a number; write ascii, byte, or hex, big or little with 8, 16, 32 or 64, and \
                 for %d also iso"
            )
        })
    }
}
