//! All plugins read a record in the same way.
