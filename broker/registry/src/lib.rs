//! The schema registry of the cluster, and the registries outside of it.

pub mod outside;
