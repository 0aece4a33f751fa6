//! Dead letters that are sent back, and commands that repeat or skip records.
