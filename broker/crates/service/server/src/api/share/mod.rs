//! The requests of share groups (KIP-932): one file for each API key, and one for the five of the share coordinator.

pub(super) mod acknowledge;
pub(super) mod alter_offsets;
pub(super) mod delete_offsets;
pub(super) mod describe;
pub(super) mod describe_offsets;
pub(super) mod fetch;
pub(super) mod heartbeat;
pub(super) mod jobs;
pub(super) mod queue;
pub(super) mod state;
mod wire;
