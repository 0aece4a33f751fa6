//! The engine of windows: their config, their bounds, and their keys in a state.
//!
//! This folder is also the crate `window-engine` (`plugins/window-engine`), with which the broker serves the plugins in
//! other languages. So a state is the same in every language, and nothing here can use the rest of the SDK.

pub mod calendar;
pub mod keys;
pub mod rejection;
pub mod search;
pub mod table;
pub mod tzif;
