//! Reads and writes as much of Markdown as the manual uses.

/// The most columns of a line of prose.
const WIDTH: usize = 120;

/// A page, divided into text and blocks of code.
#[derive(Debug, Default)]
pub struct Page {
    /// The lines outside of fenced blocks.
    pub text: String,
    /// The language and the content of each fenced block.
    pub blocks: Vec<(String, String)>,
}

impl Page {
    pub fn parse(markdown: &str) -> Self {
        let (mut page, mut block) = (Self::default(), None::<(String, String)>);
        for line in markdown.lines() {
            match (line.trim_start().strip_prefix("```"), &mut block) {
                (Some(language), None) => block = Some((language.to_owned(), String::new())),
                (Some(_), Some(_)) => page.blocks.extend(block.take()),
                (None, Some((_, code))) => code.extend([line, "\n"]),
                (None, None) => page.text.extend([line, "\n"]),
            }
        }
        page
    }

    /// Returns the targets of its links.
    pub fn links(&self) -> Vec<String> {
        let prose: String = self.text.split("\n\n").flat_map(|paragraph| paragraph.split('`').step_by(2)).collect();
        prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect()
    }

    /// Returns the anchors that GitHub gives its headings.
    pub fn anchors(&self) -> Vec<String> {
        let anchor = |heading: &str| {
            let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
        };
        self.text.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
    }
}

/// Returns the texts between backticks.
pub fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the first two cells of those rows of tables that begin with code, in the section with this heading.
pub fn rows(markdown: &str, heading: &str) -> Vec<(String, String)> {
    let section = markdown.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let cells = |line: &str| {
        let mut cells = line.split('|').skip(1).map(|cell| cell.trim().to_owned());
        Some((cells.next()?, cells.next()?))
    };
    section.unwrap_or_default().lines().filter(|line| line.starts_with("| `")).filter_map(cells).collect()
}

/// Formats a table with the blank line after it.
pub fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    let rows: String = rows.into_iter().map(line).collect();
    format!("{}|{}\n{rows}\n", line(head.map(str::to_owned)), "---|".repeat(N))
}

/// Formats a paragraph with the blank line after it.
pub fn paragraph(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n") + "\n\n"
}

#[test]
fn links_and_headings_are_found_outside_of_code() {
    let page = Page::parse("# A `[b]` c.d\n[x](y.md#z) `[no](link)`\n```toml\n# [no](heading)\n```\n");
    assert_eq!(page.links(), ["y.md#z"]);
    assert_eq!(page.anchors(), ["a-b-cd"]);
    assert_eq!(page.blocks, [("toml".to_owned(), "# [no](heading)\n".to_owned())]);
}
