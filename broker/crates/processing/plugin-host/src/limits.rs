//! The limits of a component and of its compilation.

/// Maximum number of core instances, linear memories and tables of one component. Components in Rust and C have up to 10, 1 and 2. Those in
/// Python and JavaScript have more, because their language runtimes consist of several modules. Each memory takes one of the slots that
/// `RuntimeOptions::instances` reserves.
pub(crate) const MAX_CORE_INSTANCES: u32 = 100;
pub(crate) const MAX_MEMORIES: u32 = 4;
pub(crate) const MAX_TABLES: u32 = 32;

/// Maximum number of bytes of memory that a compiler's process may use.
pub(crate) const COMPILER_MEMORY: u64 = 1 << 30;
/// The most CPU time of a compiler's process, in seconds. A plugin in Python needs 30 to 40. There is no limit by the clock, so
/// a busy machine only takes longer.
pub(crate) const COMPILER_CPU_SECONDS: u64 = 120;
/// Maximum number of bytes of compiled code.
pub(crate) const COMPILER_CODE: u64 = 512 << 20;
