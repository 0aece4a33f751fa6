//! Notices the header row of another table below the first one, as in exports that were joined.
//!
//! Its rows would get the names of the first table, so a mask would miss their values. Every row is checked, so most must be ruled out
//! by the first bytes of their cells.

use crate::csv::{Cell, Row};
use crate::sample::{is_address, is_numeric};
use crate::table::name;

/// The names of a header row.
pub struct Names {
    /// The names as they are written.
    written: Vec<String>,
    /// The different ones without case, spaces and punctuation, sorted.
    folded: Vec<Vec<u8>>,
    /// A bit for the first byte of each of those.
    initials: u128,
    /// True if a name looks like a value, as that of a month may. A value then does not show that a row is a record.
    has_data: bool,
}

fn fold(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii()).map(|byte| byte.to_ascii_lowercase())
}

fn bit(byte: u8) -> u128 {
    1 << (byte % 128)
}

fn is_data(text: &str) -> bool {
    is_numeric(text) || is_address(text)
}

impl Names {
    pub fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let written = Vec::from_iter(names.map(str::to_owned));
        let mut folded = Vec::from_iter(written.iter().map(|name| Vec::from_iter(fold(name))));
        folded.retain(|name| !name.is_empty());
        folded.sort();
        folded.dedup();
        let initials = folded.iter().filter_map(|name| name.first()).fold(0, |all, first| all | bit(*first));
        Self { has_data: written.iter().any(|name| is_data(name)), written, folded, initials }
    }

    /// Returns true if a row has exactly these names.
    pub fn are_in(&self, row: &Row) -> bool {
        row.width() == self.written.len() && row.cells().zip(&self.written).all(|(cell, known)| name(cell) == known)
    }

    /// Returns true if the cells from a column on have no values, and at least two of these names, which are half of the names or of the cells.
    pub fn are_mostly_in(&self, row: &Row, from: usize) -> bool {
        let (cells, width) = (|| row.cells().skip(from), row.width().saturating_sub(from));
        let needed = width.min(self.folded.len()).div_ceil(2).max(2);
        let Some(mut spare) = width.checked_sub(needed) else { return false };
        for cell in cells() {
            let first = fold(cell.text).next().unwrap_or(0);
            if first.is_ascii_digit() && !self.has_data && is_numeric(cell.text) {
                return false;
            } else if self.initials & bit(first) == 0 && first.is_ascii() {
                let Some(rest) = spare.checked_sub(1) else { return false };
                spare = rest;
            }
        }
        let position = |text| self.folded.binary_search_by(|known| known.iter().copied().cmp(fold(text))).ok();
        let mut found = Vec::from_iter(cells().map(name).filter_map(position));
        found.sort_unstable();
        found.dedup();
        found.len() >= needed && self.could_be_names(cells())
    }

    /// Returns true if cells have no values that rule out a header.
    pub fn could_be_names<'a>(&self, cells: impl Iterator<Item = Cell<'a>>) -> bool {
        self.has_data || !cells.map(name).any(is_data)
    }
}
