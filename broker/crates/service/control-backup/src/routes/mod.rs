//! The routes for the bucket and for restores.

mod bucket;
mod restore;
