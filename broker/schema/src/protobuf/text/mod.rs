//! The text of `.proto` files.

mod cursor;
mod normalize;
mod options;
mod parse;
mod print;

pub use cursor::Cursor;
pub use normalize::normalize;
pub use parse::{EDITIONS, parse};
pub use print::{print, print_within};
