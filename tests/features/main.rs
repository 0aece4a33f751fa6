//! A package needs a target. See `Cargo.toml`.

fn main() {}
