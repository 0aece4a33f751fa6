//! Sets of characters. Letters and spaces are those of Unicode, and digits are 0 to 9.

use crate::functions::text::{is_letter_or_digit, lower_char, upper_char};

/// A part of a class.
#[derive(Clone, Copy, Debug)]
pub(super) enum Member {
    Range(char, char),
    Property(fn(char) -> bool),
}

impl Member {
    pub fn single(character: char) -> Self {
        Self::Range(character, character)
    }

    /// Returns the member that is written `[:name:]`.
    pub fn named(name: &str, ignore_case: bool) -> Option<Self> {
        Some(Self::Property(match name {
            "lower" if !ignore_case => char::is_lowercase,
            "upper" if !ignore_case => char::is_uppercase,
            "alpha" | "lower" | "upper" => char::is_alphabetic,
            "alnum" => is_letter_or_digit,
            "ascii" => |it| it.is_ascii(),
            "blank" => |it| matches!(it, ' ' | '\t'),
            "cntrl" => char::is_control,
            "digit" => |it| it.is_ascii_digit(),
            "graph" => |it| !it.is_control() && !it.is_whitespace(),
            "print" => |it| !it.is_control(),
            "punct" => |it| !it.is_control() && !it.is_whitespace() && !it.is_alphanumeric(),
            "space" => char::is_whitespace,
            "word" => is_word,
            "xdigit" => |it| it.is_ascii_hexdigit(),
            _ => return None,
        }))
    }

    /// Like [`Self::escaped`], for Java, whose spaces and words are ASCII.
    pub fn escaped_in_java(letter: char) -> Option<Self> {
        Some(Self::Property(match letter {
            's' => |it| it.is_ascii() && it.is_whitespace(),
            'S' => |it| !(it.is_ascii() && it.is_whitespace()),
            'w' => |it| it.is_ascii() && is_word(it),
            'W' => |it| !(it.is_ascii() && is_word(it)),
            'b' | 'B' | 'v' => return None,
            _ => return Self::escaped(letter),
        }))
    }

    /// Returns the member that is written as a backslash and this letter.
    pub fn escaped(letter: char) -> Option<Self> {
        Some(match letter {
            'd' => Self::Property(|it| it.is_ascii_digit()),
            'D' => Self::Property(|it| !it.is_ascii_digit()),
            's' => Self::Property(char::is_whitespace),
            'S' => Self::Property(|it| !it.is_whitespace()),
            'w' => Self::Property(is_word),
            'W' => Self::Property(|it| !is_word(it)),
            _ => Self::single(b"\x07\x08\\\x1b\x0c\n\r\t\x0b"["abBefnrtv".find(letter)?].into()),
        })
    }
}

pub(super) fn is_word(character: char) -> bool {
    character == '_' || is_letter_or_digit(character)
}

#[derive(Debug)]
pub(super) struct Class {
    members: Vec<Member>,
    negated: bool,
    ignore_case: bool,
    /// Whether it contains each ASCII character.
    pub ascii: [bool; 128],
}

impl Class {
    pub fn new(members: Vec<Member>, negated: bool, ignore_case: bool) -> Self {
        let class = Self { members, negated, ignore_case, ascii: [false; 128] };
        Self { ascii: std::array::from_fn(|code| class.contains(char::from(code as u8))), ..class }
    }

    /// Returns the length of the character at a position, if the class contains it.
    #[inline]
    pub fn length_at(&self, text: &str, position: usize) -> Option<usize> {
        match self.ascii.get(usize::from(*text.as_bytes().get(position)?)) {
            Some(contained) => contained.then_some(1),
            None => text.get(position..)?.chars().next().filter(|it| self.contains(*it)).map(char::len_utf8),
        }
    }

    fn contains(&self, character: char) -> bool {
        let mut cases = [character; 3];
        if self.ignore_case {
            // A mapping counts only if it leads back, so that `[a-z]` does not contain the Kelvin sign.
            let (lower, upper) = (lower_char(character), upper_char(character));
            cases[1] = if upper_char(lower) == character { lower } else { character };
            cases[2] = if lower_char(upper) == character { upper } else { character };
        }
        let contains = |member: &Member| match *member {
            Member::Range(first, last) if first == last && self.ignore_case => {
                [first, lower_char(first), upper_char(first)].contains(&character)
            }
            Member::Range(first, last) => cases.iter().any(|case| (first..=last).contains(case)),
            Member::Property(has) => has(character),
        };
        self.members.iter().any(contains) != self.negated
    }
}
