//! Keeps the allocator of glibc from holding on to free memory. With other C libraries this does nothing.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of free bytes at the end of a thread's heap.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const LIMIT: std::ffi::c_int = 4 << 20;

/// The number of calls of [`give_back_memory`].
static ROUND: AtomicU64 = AtomicU64::new(0);

/// Limits the free memory at the end of each thread's heap. By default the limit grows with the largest block that was ever freed, up to 64 MiB.
/// If the address space is limited, this also limits the number of heaps.
pub fn limit_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        glibc::mallopt(parameter, LIMIT);
    }
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::As).current {
        // Each heap reserves 64 MiB, and by default there are eight for each processor. They get an eighth of the address space.
        let heaps = (limit / 8 / (64 << 20)).clamp(1, 64);
        glibc::mallopt(libc::M_ARENA_MAX, std::ffi::c_int::try_from(heaps).unwrap_or(1));
    }
}

/// Returns free pages to the system. Compiling a large component leaves tens of megabytes of them.
/// The end of another thread's heap remains until that thread calls [`trim_heap_if_due`].
pub fn give_back_memory() {
    ROUND.fetch_add(1, Ordering::Relaxed);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    glibc::malloc_trim(0);
}

/// Returns the free memory at the end of this thread's heap to the system, once after each [`give_back_memory`]. Otherwise this is cheap.
pub fn trim_heap_if_due() {
    thread_local!(static TRIMMED: Cell<u64> = const { Cell::new(0) });
    let round = ROUND.load(Ordering::Relaxed);
    if TRIMMED.replace(round) != round {
        // glibc shrinks the heap of a thread only when a large block in it is freed.
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        {
            glibc::mallopt(libc::M_TRIM_THRESHOLD, 0);
            drop(std::hint::black_box(Vec::<u8>::with_capacity(64 << 10)));
            glibc::mallopt(libc::M_TRIM_THRESHOLD, LIMIT);
        }
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod glibc {
    use std::ffi::c_int;

    #[expect(unsafe_code, reason = "functions of the C library without bindings in std")]
    unsafe extern "C" {
        pub(super) safe fn malloc_trim(pad: usize) -> c_int;
        pub(super) safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }
}
