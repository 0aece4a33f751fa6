//! Changes that would break an attached plugin.
