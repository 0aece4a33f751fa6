//! The `millrace` binary.

#![expect(unexpected_cfgs, reason = "examples/deploy/build-release sets `precompiled` for this file alone")]

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    look_up_without_modules();
    #[cfg(precompiled)]
    millrace_plugin_host::Precompiled::new(include_bytes!(env!("MILLRACE_PRECOMPILED"))).install();
    millrace::cli::main()
}

/// Keeps a static glibc from loading the modules that `/etc/nsswitch.conf` names. They belong to the glibc of the machine, and crash another one.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
#[expect(unsafe_code, reason = "no crate has this function of glibc")]
fn look_up_without_modules() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files")] {
        // SAFETY: both are texts that end with a zero, and no other thread runs yet. It fails only for names that it does not know.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
