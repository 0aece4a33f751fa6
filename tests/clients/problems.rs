//! The list of problems.
