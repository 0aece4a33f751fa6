//! Compares the bindings in `src/bindings` with the plugin interface in `wit/`, or generates them again.

use std::path::PathBuf;
use std::{env, fs};
use wit_bindgen_core::wit_parser::Resolve;
use wit_bindgen_core::{Files, WorldGenerator};
use wit_bindgen_rust::{Opts, WithOption};

/// The interfaces that all plugins import. The module of the world `basics` has the bindings for them.
const BASICS: [&str; 4] = ["types", "logging", "clock", "random"];

#[test]
fn the_bindings_match_the_plugin_interface() {
    let plugins = ["filter-plugin", "transform-plugin", "router-plugin", "aggregate-plugin"];
    for world in ["basics", "grants", "additions", "source-connector", "sink-connector"].into_iter().chain(plugins) {
        let generated = generate(world);
        let path = package().join("src/bindings").join(module(world)).with_extension("rs");
        if env::var_os("UPDATE_BINDINGS").is_some() {
            fs::write(&path, generated).unwrap();
        } else {
            assert!(
                fs::read_to_string(&path).is_ok_and(|present| present == generated),
                "{} does not match wit/: run `UPDATE_BINDINGS=1 cargo test --test bindings` in plugin-sdk/",
                path.display()
            );
        }
    }
}

fn package() -> PathBuf {
    env!("CARGO_MANIFEST_DIR").into()
}

/// Returns the name of the module for a world or an interface.
fn module(world: &str) -> String {
    world.replace('-', "_")
}

fn generate(world: &str) -> String {
    let mut resolve = Resolve::default();
    let (interface, _) = resolve.push_dir(package().join("../wit")).unwrap();
    let id = resolve.select_world(&[interface], Some(world)).unwrap();
    let mut files = Files::default();
    options(world).build().generate(&mut resolve, id, &mut files).unwrap();
    let (_, generated) = files.iter().next().unwrap();
    // The names of exported macros must be unique in the crate, but all kinds of plugins export `lifecycle`.
    let unique = format!("__export_{}_", module(world));
    String::from_utf8(generated.to_vec()).unwrap().replace("__export_millrace_plugin_", &unique)
}

fn options(world: &str) -> Opts {
    let further = match world {
        "basics" | "grants" => return Opts { format: true, ..Opts::default() },
        "additions" => return Opts { format: true, generate_unused_types: true, ..Opts::default() },
        "aggregate-plugin" => Some("state"),
        "source-connector" | "sink-connector" => Some("connector-types"),
        _ => None,
    };
    let imports = BASICS.into_iter().chain(further).map(|interface| {
        let path = format!("crate::bindings::{}", module(interface));
        (format!("millrace:plugin/{interface}@0.1.0"), WithOption::Path(path))
    });
    Opts {
        format: true,
        with: imports.collect(),
        // The crate of a plugin calls `export!`, which the attributes of the SDK generate.
        pub_export_macro: true,
        default_bindings_module: Some(format!("::millrace::bindings::{}", module(world))),
        ..Opts::default()
    }
}
