//! Keeps the allocator of glibc from holding on to free memory. With other C libraries this does nothing.

/// Limits the free memory at the end of each thread's heap. By default the limit grows with the largest block that was ever freed, up to 64 MiB.
pub fn limit_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        glibc::mallopt(parameter, 4 << 20);
    }
}

/// Returns free pages to the system. Compiling a large component leaves tens of megabytes of them.
pub fn give_back_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    glibc::malloc_trim(0);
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
