//! The build script of every connector. It gives the component a stack of 256 KiB: the stack counts against the memory
//! of all connectors, and its default of 1 MiB is more than most connectors need altogether.

fn main() {
    println!("cargo::rerun-if-changed=../stack.rs");
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|architecture| architecture == "wasm32") {
        println!("cargo::rustc-link-arg-cdylib=-zstack-size=262144");
    }
}
