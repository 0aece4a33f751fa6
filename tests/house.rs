//! Tests of the structure of the repository: imports between layers, the place of each large dependency, the folders at the top level, and
//! the descriptions of all this in broker/docs/internals/source.md and broker/ARCHITECTURE.md.
//!
//! Imports are found by text search, without comments and strings. Imports inside macros are not found.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use millrace_tests::paths::root;

/// The modules of the package `millrace` by layer, with those that are planned. A module may import only modules of lower layers.
const LAYERS: [(u8, &[&str]); 8] = [
    (2, &["config", "metrics", "peer", "problems"]),
    (3, &["cluster", "partition"]),
    (4, &["plugins", "replication", "coordinator", "quota"]),
    (5, &["view", "share", "processor"]),
    (6, &["server", "http"]),
    (7, &["node"]),
    (8, &["cli"]),
    (9, &["main"]),
];

/// The crates below the package, and which of them each may import.
const CRATES: [(&str, &[&str]); 5] = [
    ("model", &[]),
    ("storage", &["model"]),
    ("metadata", &["model"]),
    ("plugin-host", &["model"]),
    ("protocol", &["model"]),
];

/// The dependencies that only these folders may use.
const HOMES: [(&str, &[&str]); 5] = [
    ("wasmtime", &["broker/plugin-host/"]),
    ("openraft", &["broker/src/cluster/"]),
    ("kafka_protocol", &["broker/protocol/", "broker/src/server/", "broker/src/peer/"]),
    ("memmap2", &["broker/storage/"]),
    ("toml", &["broker/src/config/"]),
];

/// Functions that are not deterministic, and the files that may use them. All other code uses traits for time, randomness, threads and files,
/// so that the simulation of a node can be replayed from its seed.
const NONDETERMINISM: [(&str, &[&str], &[&str]); 8] = [
    (
        "std::time::",
        &["Instant", "SystemTime"],
        &["model/src/seams.rs", "plugin-host/src/threads.rs", "plugin-host/src/compiler.rs", "src/cli/"],
    ),
    ("std::collections::", &["HashMap", "HashSet", "hash_map", "hash_set"], &[]),
    ("std::hash::", &["RandomState"], &[]),
    (
        "std::",
        &["thread"],
        &[
            "plugin-host/src/threads.rs",
            "plugin-host/src/ticker.rs",
            "plugin-host/src/compiler.rs",
            "plugin-host/src/shortage.rs",
            "src/cli/cluster/moves.rs",
            "src/cli/connector/operate.rs",
            "src/cli/plugin/shadow.rs",
            "src/cli/plugin/trial.rs",
            "src/node/watchdog.rs",
        ],
    ),
    (
        "std::",
        &["fs"],
        &[
            "storage/src/io/os.rs",
            "plugin-host/src/cache.rs",
            "plugin-host/src/compiler.rs",
            "src/config/",
            "src/cli/",
            "src/node/running.rs",
            "src/node/descriptors.rs",
            "src/metrics/process.rs",
        ],
    ),
    ("getrandom::", &["fill", "u32", "u64"], &["model/src/seams.rs"]),
    ("rand::", &["thread_rng", "random", "rngs"], &[]),
    ("tokio::", &["fs", "process"], &[]),
];

/// The files and folders at the top level, except for hidden ones.
const TOP: [&str; 10] = [
    "Cargo.toml",
    "Cargo.lock",
    "LICENSE",
    "README.md",
    "rust-toolchain.toml",
    "broker",
    "plugin-sdk",
    "plugins",
    "wit",
    "tests",
];

fn layer(module: &str) -> Option<u8> {
    LAYERS.iter().find(|(_, modules)| modules.contains(&module)).map(|(layer, _)| *layer)
}

/// Returns the Rust files below a folder: their paths from the root, and their text without comments and string literals.
fn sources(folder: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut dirs = vec![root().join(folder)];
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(&dir).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = code(&fs::read_to_string(&path).unwrap());
                found.push((path.strip_prefix(root()).unwrap().display().to_string(), text));
            }
        }
    }
    found.sort();
    found
}

/// Removes line comments and string literals.
fn code(text: &str) -> String {
    text.lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .flat_map(|line| [strip_strings(line), "\n".into()])
        .collect()
}

fn strip_strings(line: &str) -> String {
    line.split('"').step_by(2).collect::<Vec<_>>().join("\"")
}

/// Returns the names after `prefix` in paths: `crate::a::b` gives a, and `use crate::{a::b, c}` gives a and c.
fn followers(text: &str, prefix: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (at, _) in text.match_indices(prefix) {
        let before = text[..at].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':') {
            continue;
        }
        let rest = &text[at + prefix.len()..];
        match rest.strip_prefix('{') {
            Some(list) => names.extend(heads(list)),
            None => names.extend(word(rest)),
        }
    }
    names
}

fn word(text: &str) -> Option<String> {
    let word: String = text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    (!word.is_empty()).then_some(word)
}

/// Returns the first names of the paths in a braced import list. `list` begins after the brace.
fn heads(list: &str) -> Vec<String> {
    let mut heads = Vec::new();
    let (mut depth, mut begin) = (0, 0);
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                heads.extend(word(&list[begin..at]));
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                heads.extend(word(&list[begin..at]));
                begin = at + 1;
            }
            _ => {}
        }
    }
    heads
}

fn module_of(path: &str) -> Option<&str> {
    let inside = path.strip_prefix("broker/src/")?;
    Some(inside.split_once('/').map_or(inside.trim_end_matches(".rs"), |(module, _)| module))
}

#[test]
fn modules_import_only_modules_of_lower_layers() {
    let mut wrong = Vec::new();
    for (path, text) in sources("broker/src") {
        let module = module_of(&path).expect("a file of the package");
        if module == "lib" {
            continue;
        }
        let here = layer(module).unwrap_or_else(|| panic!("{path}: the module {module} has no layer"));
        for other in followers(&text, "crate::").union(&followers(&text, "millrace::")) {
            let Some(there) = layer(other) else { continue };
            if other != module && there >= here {
                wrong.push(format!("{path}: {module} (layer {here}) imports {other} (layer {there})"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_module_of_the_package_has_a_layer() {
    let text = code(&fs::read_to_string(root().join("broker/src/lib.rs")).unwrap());
    for line in text.lines().filter_map(|line| line.trim().strip_prefix("pub mod ")) {
        let module = line.trim_end_matches(';');
        assert!(layer(module).is_some(), "broker/src/lib.rs: the module {module} has no layer");
    }
}

#[test]
fn the_architecture_page_has_the_layer_of_every_module_and_crate() {
    let page = fs::read_to_string(root().join("broker/ARCHITECTURE.md")).unwrap();
    let mut described: BTreeMap<String, u8> = BTreeMap::new();
    for line in page.lines() {
        let mut cells = line.split('|').map(str::trim).skip(1);
        let (Some(layer), Some(name)) = (cells.next(), cells.next()) else { continue };
        let Ok(layer) = layer.parse::<u8>() else { continue };
        described.insert(name.trim_matches('`').to_owned(), layer);
    }
    for (layer, modules) in LAYERS {
        for module in modules {
            let path = root().join("broker/src").join(module);
            let exists = path.is_dir() || path.with_extension("rs").is_file();
            let expected = exists.then_some(&layer);
            assert_eq!(described.get(*module), expected, "broker/ARCHITECTURE.md, module {module}");
        }
    }
    for (name, _) in CRATES {
        assert!(described.get(name).is_some_and(|layer| *layer < 2), "broker/ARCHITECTURE.md, crate {name}");
    }
}

#[test]
fn crates_import_only_the_allowed_crates() {
    let mut wrong = Vec::new();
    for (name, may) in CRATES {
        for (path, text) in sources(&format!("broker/{name}/src")) {
            if followers(&text, "millrace::").iter().any(|module| layer(module).is_some()) {
                wrong.push(format!("{path} imports the package above it"));
            }
            for (other, _) in CRATES.iter().filter(|(other, _)| *other != name && !may.contains(other)) {
                let import = format!("millrace_{}::", other.replace('-', "_"));
                if !followers(&text, &import).is_empty() {
                    wrong.push(format!("{path} imports {other}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_large_dependency_has_one_home() {
    let mut wrong = Vec::new();
    for (path, text) in sources("broker") {
        // Tests may compare the broker's encoding with that of other implementations.
        if path.contains("/tests/")
            || path.contains("/benches/")
            || path.ends_with("tests.rs")
            || path.contains("/fuzz/")
        {
            continue;
        }
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        for (dependency, homes) in HOMES {
            let used = !followers(text, &format!("{dependency}::")).is_empty();
            if used && !homes.iter().any(|home| path.starts_with(home)) {
                wrong.push(format!("{path} uses {dependency}, whose home is {}", homes.join(" and ")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn time_randomness_threads_and_files_come_through_seams() {
    let mut wrong = Vec::new();
    for (path, text) in sources("broker") {
        let aside = ["/tests/", "/benches/", "/fuzz/", "/examples/", "broker/build", "tests.rs", "golden.rs"];
        if aside.iter().any(|part| path.contains(part)) {
            continue;
        }
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        for (prefix, names, homes) in NONDETERMINISM {
            let used = followers(text, prefix);
            let used: Vec<_> = names.iter().filter(|name| used.contains(**name)).collect();
            if !used.is_empty() && !homes.iter().any(|home| path.starts_with(&format!("broker/{home}"))) {
                wrong.push(format!("{path} uses {prefix}{used:?}"));
            }
        }
        if text.contains("spawn_blocking") && path != "broker/src/node/seams.rs" {
            wrong.push(format!("{path} uses spawn_blocking: take model::Offload"));
        }
        for (_, branches) in text.match_indices("select!").map(|(at, word)| text.split_at(at + word.len())) {
            if !branches.trim_start_matches([' ', '{', '\n']).starts_with("biased;") {
                wrong.push(format!("{path} has a select! without biased: its branches are tried in random order"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// With `%` a name is logged as it is. A line break in it would then forge a line of the log.
#[test]
fn names_that_clients_choose_are_logged_with_escapes() {
    const NAMES: [&str; 5] = ["group", "member", "instance", "client_id", "transactional_id"];
    let mut wrong = Vec::new();
    for (path, text) in sources("broker/src") {
        for name in
            NAMES.iter().filter(|name| text.contains(&format!("{name} = %")) || text.contains(&format!("%{name},")))
        {
            wrong.push(format!("{path} logs {name} with %: take ?"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn cargo_run_means_the_broker() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    assert!(
        manifest.contains("\ndefault-members = [\"broker\"]\n"),
        "README's first command finds more than one binary"
    );
}

#[test]
fn the_top_level_has_only_the_listed_entries() {
    let ignored = ["target", "millrace-data"];
    let tops: BTreeSet<&str> = TOP.into_iter().chain(["examples"]).collect();
    for entry in fs::read_dir(root()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let known = name.starts_with('.') || tops.contains(name.as_str()) || ignored.contains(&name.as_str());
        assert!(known, "{name} must not be at the top level");
    }
}

/// The map in the manual is the code block with a line that begins with `broker/`. Each line has a folder and its purpose; indented folders are
/// inside the folder above. A small folder may be named in the line of its parent instead.
#[test]
fn the_folder_map_in_the_manual_is_the_tree() {
    let page = fs::read_to_string(root().join("broker/docs/internals/source.md")).unwrap();
    let map = page.split("```").skip(1).step_by(2).find(|block| block.lines().any(|line| line.starts_with("broker/")));
    let map = map.expect("source.md has a map of the folders");
    let mut drawn: BTreeMap<PathBuf, String> = BTreeMap::new();
    let mut above: Vec<(usize, PathBuf)> = Vec::new();
    for line in map.lines() {
        let indent = line.len() - line.trim_start().len();
        let Some((name, about)) = line.trim_start().split_once(' ') else { continue };
        if !name.ends_with('/') {
            continue;
        }
        above.retain(|(other, _)| *other < indent);
        let path = above.last().map_or_else(PathBuf::new, |(_, path)| path.clone()).join(name.trim_end_matches('/'));
        above.push((indent, path.clone()));
        drawn.insert(path, about.trim().to_owned());
    }
    for (path, about) in &drawn {
        assert!(root().join(path).is_dir(), "source.md names {}, which does not exist", path.display());
        assert!(!about.is_empty(), "source.md does not describe {}", path.display());
    }
    for folder in ["", "broker", "tests"] {
        for name in folders(&root().join(folder)) {
            let path = Path::new(folder).join(&name);
            let mentioned = drawn.get(Path::new(folder)).is_some_and(|about| about.contains(&format!("{name}/")));
            assert!(mentioned || drawn.contains_key(&path), "source.md does not name {}", path.display());
        }
    }
}

/// Returns the visible folders that are not empty.
fn folders(dir: &Path) -> Vec<String> {
    let holds_files = |path: &Path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some());
    let named = |entry: fs::DirEntry| Some((entry.path(), entry.file_name().into_string().ok()?));
    fs::read_dir(dir)
        .unwrap()
        .filter_map(|entry| named(entry.unwrap()))
        .filter(|(path, name)| path.is_dir() && holds_files(path) && !name.starts_with('.'))
        .map(|(_, name)| name)
        .filter(|name| !["target", "millrace-data", "src"].contains(&name.as_str()))
        .collect()
}

#[test]
fn the_import_scanner_finds_all_forms_of_imports() {
    let text = code(
        "use crate::{alpha::{x, y}, beta, gamma as g};\n// crate::hidden\nlet s = \"crate::text\"; crate::delta::f(); my_crate::no",
    );
    let found: Vec<String> = followers(&text, "crate::").into_iter().collect();
    assert_eq!(found, ["alpha", "beta", "delta", "gamma"]);
}
