//! Sets of rows within data files.

use std::collections::BTreeMap;

const WORDS: usize = 64;

/// Stands for a file as long as one writer lives. It is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(pub u32);

/// Where a row is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub file: FileId,
    pub position: u32,
}

impl Address {
    /// The address of a key that was deleted.
    pub const NOWHERE: Self = Self { file: FileId(u32::MAX), position: 0 };
}

/// Deleted rows, by their data files.
pub type Deletes = BTreeMap<FileId, Positions>;

/// A set of positions in one file, as a bitmap without its empty pages.
#[derive(Clone, Debug, Default)]
pub struct Positions {
    pages: Vec<Option<Box<[u64; WORDS]>>>,
    count: u64,
}

const fn locate(position: u32) -> (usize, usize, u64) {
    let word = position as usize / 64;
    (word / WORDS, word % WORDS, 1 << (position % 64))
}

impl Positions {
    pub const fn count(&self) -> u64 {
        self.count
    }

    pub fn contains(&self, position: u32) -> bool {
        let (page, word, bit) = locate(position);
        self.pages.get(page).and_then(|it| it.as_ref()?.get(word)).is_some_and(|it| it & bit != 0)
    }

    pub fn insert(&mut self, position: u32) {
        let (page, word, bit) = locate(position);
        if self.pages.len() <= page {
            self.pages.resize(page + 1, None);
        }
        let page = self.pages.get_mut(page).map(|it| it.get_or_insert_with(|| Box::new([0; WORDS])));
        if let Some(word) = page.and_then(|it| it.get_mut(word)) {
            self.count += u64::from(*word & bit == 0);
            *word |= bit;
        }
    }

    pub fn add(&mut self, other: &Self) {
        other.iter().for_each(|position| self.insert(position));
    }

    /// Returns the positions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        let pages = self.pages.iter().enumerate().filter_map(|(at, page)| Some((at * WORDS, page.as_deref()?)));
        pages.flat_map(|(first, words)| (first..).zip(words.iter().copied())).flat_map(|(at, mut word)| {
            std::iter::from_fn(move || {
                let bit = word.trailing_zeros();
                word &= word.checked_sub(1)?;
                Some(at as u32 * 64 + bit)
            })
        })
    }
}
