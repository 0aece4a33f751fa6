//! The first-party plugins as WebAssembly components, and the sources of new plugin projects. This package's build script compiles
//! and lists them.

use millrace_config::builtin::Builtin;
use millrace_model::ContentHash;
use std::sync::LazyLock;

macro_rules! builtin {
    ($name:literal) => {
        builtin!($name, env!("PLUGINS_VERSION"))
    };
    ($name:literal, $version:expr) => {
        Builtin {
            name: $name,
            version: $version,
            hash: ContentHash::new(*include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".sha256"))),
            component: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".wasm")),
        }
    };
}

/// Returns the first-party plugins that this binary contains.
pub fn builtins() -> &'static [Builtin] {
    static BUILTINS: &[Builtin] = &[
        builtin!("add-headers"),
        builtin!("cast-fields"),
        builtin!("connect-transforms"),
        builtin!("convert-schema"),
        builtin!("count-by-window"),
        builtin!("dedupe"),
        builtin!("encrypt-fields"),
        builtin!("encrypt-per-person"),
        builtin!("enrich"),
        builtin!("enrich-as-of"),
        builtin!("file-sink"),
        builtin!("file-source"),
        builtin!("filter-fields"),
        builtin!("flatten"),
        builtin!("hash-fields"),
        builtin!("http-sink"),
        builtin!("http-source"),
        builtin!("join"),
        builtin!("join-tables"),
        builtin!("mask-fields"),
        builtin!("mqtt-sink"),
        builtin!("mqtt-source"),
        builtin!("parse"),
        builtin!("postgres-cdc"),
        builtin!("postgres-sink"),
        builtin!("project-fields"),
        builtin!("rate-limit"),
        builtin!("redis-sink"),
        builtin!("rename-fields"),
        builtin!("route-by-field"),
        builtin!("sample"),
        builtin!("set-key"),
        builtin!("split"),
        builtin!("sql"),
        builtin!("sql-aggregate"),
        builtin!("syslog-source"),
        builtin!("timestamp"),
        builtin!("unwrap-debezium"),
        builtin!("validate-json"),
        builtin!("validate-schema"),
    ];
    static BUNDLED: &[Builtin] = include!(concat!(env!("OUT_DIR"), "/optional.rs"));
    static ALL: LazyLock<Vec<Builtin>> = LazyLock::new(|| [BUILTINS, BUNDLED].concat());
    &ALL
}

/// Returns the files in `examples/plugin/`, `plugin-sdk/` and `wit/`: their paths from the root of the repository, and their texts.
pub const fn sources() -> &'static [(&'static str, &'static str)] {
    include!(concat!(env!("OUT_DIR"), "/sources.rs"))
}
