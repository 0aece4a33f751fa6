//! Compiles the templates of all kinds for their unit tests. A new project gets one of them as its `src/lib.rs`.

mod aggregate;
mod filter;
mod function;
mod route;
mod sink;
mod source;
mod transform;
mod validate;

#[test]
fn the_manual_shows_the_transform() {
    let shown = include_str!("transform.rs").split("\n#[cfg(test)]").next().unwrap_or_default();
    let shown = shown.split_once("\n\n").map_or(shown, |(_, code)| code);
    assert!(include_str!("../../../../broker/docs/plugins/write.md").contains(shown), "{shown}");
}
