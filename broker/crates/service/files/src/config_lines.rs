//! Finds the line of the key that a plugin names when it refuses its config.
//!
//! The reason is the plugin's own text, and `configure` in `wit/lifecycle.wit` returns nothing else, so the key has to
//! be searched for in it.

use millrace_config::{FileLocation, Problem};

/// The line of each value in the config of a plugin, by its path, such as `fields[1].with`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigLines(pub(crate) Vec<(String, usize)>);

impl ConfigLines {
    /// Returns the line of the first path that a reason has in backticks or before a colon. Of `a` and `a.b`, the longer one counts.
    pub fn line_of(&self, reason: &str) -> Option<usize> {
        let position = |path: &str| {
            let is_named = |at: &usize| {
                let (before, after) = (reason.get(..*at).unwrap_or_default(), reason.get(*at + path.len()..));
                let ends = |marks: &[char]| after.is_some_and(|after| after.starts_with(marks));
                if before.ends_with('`') {
                    ends(&['`', '.', '['])
                } else {
                    (before.is_empty() || before.ends_with(": ")) && ends(&[':'])
                }
            };
            reason.match_indices(path).map(|(at, _)| at).find(is_named)
        };
        let named = self.0.iter().filter_map(|(path, line)| Some((position(path)?, path.len(), *line)));
        named.min_by_key(|(at, length, _)| (*at, usize::MAX - *length)).map(|(.., line)| line)
    }

    /// Returns a problem at the place of the config, in the line of the key that its reason names.
    pub fn problem(&self, config: &FileLocation, reason: impl Into<String>) -> Problem {
        let reason: String = reason.into();
        FileLocation { line: self.line_of(&reason).unwrap_or(config.line), ..config.clone() }.problem(reason)
    }
}

#[cfg(test)]
mod tests {
    use crate::connector::parse_connectors;
    use crate::source_file::SourceFile;
    use crate::topic::parse_all;

    fn file(text: &str) -> [SourceFile; 1] {
        [SourceFile { file: "a.toml".to_owned(), text: text.to_owned() }]
    }

    #[test]
    fn a_refused_config_is_reported_in_the_line_of_the_key_that_the_plugin_names() {
        let text = "[topic]\nname = 'a'\n[[plugin]]\nuse = 'p'\nstage = 'produce'\n[plugin.config]\nwhere = 'x'\n\
                    fields = [\n'a',\n{ path = 'b' },\n]\nfeilds = 1";
        let files = parse_all(&file(text)).unwrap();
        for (reason, line) in [
            ("p@1: `where`, at character 3: expected a value", 7),
            ("p@1: fields: must not be empty", 8),
            ("p@1: `fields[1].with`: expected a table", 10),
            ("p@1: unknown key `feilds`; known here: `fields`, `where`", 12),
            ("p@1: there are no fields where one is needed", 6),
        ] {
            assert_eq!(files[0].plugins[0].config_problem(reason).place.line, line, "{reason}");
        }
    }

    #[test]
    fn so_is_that_of_a_transform() {
        let text = "[connector]\nname = 'a'\nuse = 'c'\n[[transform]]\nuse = 'p'\n[transform.config]\na = 1\nb = 2";
        let files = parse_connectors(&file(text)).unwrap();
        let line = |reason| files[0].problem("transforms.1.type", reason).place.line;
        assert_eq!([line("p@1: `b`: expected a string"), line("p@1 cannot be used here")], [8, 5]);
    }
}
