//! Keeps the C library's locks from importing the clock.
//!
//! Every Rust program links the lock around wasi-libc's table of thread-local keys, and that lock can wait with a
//! timeout. So every plugin would seem to read WASI's clocks, and the broker would grant them. A plugin has one thread,
//! so it never needs to wait for a lock.

use std::ffi::{c_int, c_void};

unsafe extern "C" {
    fn pthread_rwlock_trywrlock(lock: *mut c_void) -> c_int;
}

/// Replaces the function of wasi-libc by which `pthread_rwlock_wrlock` waits.
#[unsafe(no_mangle)]
unsafe extern "C" fn __pthread_rwlock_timedwrlock(lock: *mut c_void, _deadline: *const c_void) -> c_int {
    // SAFETY: The caller passes a lock of the C library, as both functions require.
    unsafe { pthread_rwlock_trywrlock(lock) }
}
