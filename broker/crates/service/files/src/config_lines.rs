//! Finds the line of the key that a plugin names when it refuses its config.
//!
//! The reason is the plugin's own text, and `configure` in `wit/lifecycle.wit` returns nothing else, so the key has to
//! be searched for in it. No text of the broker is searched: one that is about a key comes with that key.

use millrace_config::FileLocation;

/// The line of each value in the config of a plugin, by its path, such as `fields[1].with`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigLines(pub(crate) Vec<(String, usize)>);

impl ConfigLines {
    /// Returns the place of the first path that a plugin's reason has in backticks or before a colon. Of `a` and `a.b`, the longer
    /// one counts.
    pub(crate) fn place_named_by(&self, config: &FileLocation, reason: &str) -> Option<FileLocation> {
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
        let (.., line) = named.min_by_key(|(at, length, _)| (*at, usize::MAX - *length))?;
        Some(FileLocation { line, ..config.clone() })
    }

    /// Returns the place of a key.
    pub(crate) fn place_of(&self, config: &FileLocation, key: &str) -> Option<FileLocation> {
        let (_, line) = self.0.iter().find(|(path, _)| path == key)?;
        Some(FileLocation { line: *line, ..config.clone() })
    }
}

#[cfg(test)]
mod tests {
    use crate::connector::parse_connectors;
    use crate::source_file::SourceFile;
    use crate::topic::parse_all;
    use millrace_plugin_types::FieldProblem;

    fn file(text: &str) -> [SourceFile; 1] {
        [SourceFile { file: "a.toml".to_owned(), text: text.to_owned() }]
    }

    #[test]
    fn a_refused_config_is_reported_in_the_line_of_the_key_that_the_plugin_names() {
        let text = "[topic]\nname = 'a'\n[[plugin]]\nuse = 'p'\nstage = 'produce'\n[plugin.config]\nwhere = 'x'\n\
                    fields = [\n'a',\n{ path = 'b' },\n]\nfeilds = 1";
        let files = parse_all(&file(text)).unwrap();
        for (reason, line) in [
            ("`where`, at character 3: expected a value", 7),
            ("fields: must not be empty", 8),
            ("`fields[1].with`: expected a table", 10),
            ("unknown key `feilds`; known here: `fields`, `where`", 12),
            ("there are no fields where one is needed", 6),
        ] {
            assert_eq!(files[0].plugins[0].place_of_refusal(Some(reason)).line, line, "{reason}");
        }
        assert_eq!(files[0].plugins[0].place_of_refusal(None).line, 6);
        assert_eq!(files[0].plugins[0].place_of_key("where").line, 7);
    }

    #[test]
    fn so_is_that_of_a_transform() {
        let text = "[connector]\nname = 'a'\nuse = 'c'\n[[transform]]\nuse = 'p'\n[transform.config]\na = 1\nb = 2";
        let files = parse_connectors(&file(text)).unwrap();
        let ours = FieldProblem::new("transforms.1.type".to_owned(), "p@1: `b`: expected a string".to_owned());
        let refused = FieldProblem { of_plugin: Some("`b`: expected a string".into()), ..ours.clone() };
        assert_eq!([refused, ours].map(|problem| files[0].field_problem(&problem).place.line), [8, 5]);
    }
}
