//! The links between the documents of the repository.

use crate::markdown::Page;
use crate::{MANUAL, expect_no_mistakes, files, read, root};
use std::path::Path;

/// Returns true for the files of new plugin projects, whose links are relative to such a project.
fn is_template(path: &str) -> bool {
    path.starts_with("examples/plugin/") && path != "examples/plugin/README.md"
}

fn resolves(path: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { path.into() } else { Path::new(path).with_file_name(file) };
    let has_anchor = || Page::parse(&read(&target.to_string_lossy())).anchors().iter().any(|it| it == anchor);
    if anchor.is_empty() { root().join(&target).exists() } else { root().join(&target).is_file() && has_anchor() }
}

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let mut mistakes = Vec::new();
    for path in files("", ".md").iter().filter(|path| !is_template(path)) {
        let links = Page::parse(&read(path)).links();
        let broken = links.iter().filter(|link| !link.contains("://") && !resolves(path, link));
        mistakes.extend(broken.map(|link| format!("{path}: the link to {link} is broken")));
    }
    expect_no_mistakes(&mistakes);
}

#[test]
fn the_index_links_to_every_page() {
    let index = format!("{MANUAL}/README.md");
    let links = Page::parse(&read(&index)).links();
    let is_linked = |path: &String| links.iter().any(|link| *path == format!("{MANUAL}/{link}"));
    let missing = files(MANUAL, ".md").into_iter().filter(|path| *path != index && !is_linked(path));
    expect_no_mistakes(&missing.map(|path| format!("{index} has no link to {path}")).collect::<Vec<_>>());
}
