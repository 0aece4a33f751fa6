//! The `millrace` binary.

#![expect(unexpected_cfgs, reason = "examples/deploy/build-release sets `precompiled` for this file alone")]

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(precompiled)]
    millrace_plugin_host::Precompiled::new(include_bytes!(env!("MILLRACE_PRECOMPILED"))).install();
    millrace::cli::main()
}
