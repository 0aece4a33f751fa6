//! The command line of `cargo tests`.

/// What to build, and which of its tests to run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub for_cargo: Vec<String>,
    /// Filters and their options. They make the list of tests, and each job then names its own.
    pub selection: Vec<String>,
    /// Options that each job gets.
    pub flags: Vec<String>,
    pub only_lists: bool,
}

impl Options {
    /// Fails for an option that would have no effect in the pool.
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let for_cargo: Vec<String> = arguments.by_ref().take_while(|argument| argument != "--").collect();
        if for_cargo.iter().any(|option| option.starts_with("-p") || option.starts_with("--package")) {
            return Err("`cargo tests` takes the whole workspace; for one crate, use `cargo unit -p NAME`".into());
        }
        let mut options = Self { for_cargo, ..Self::default() };
        for argument in arguments {
            match argument.split('=').next() {
                Some("--list") => options.only_lists = true,
                Some("--ignored" | "--include-ignored") => options.flags.push(argument),
                Some("--exact" | "--skip") => options.selection.push(argument),
                _ if argument.starts_with('-') => {
                    return Err(format!("`cargo tests` has no option {argument}; use `cargo test --workspace` for it"));
                }
                _ => options.selection.push(argument),
            }
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn the_value_of_skip_stays_with_it_and_reaches_no_job() {
        let options = parse("--test api -- groups:: --skip slow --ignored").unwrap();
        assert_eq!(options.for_cargo, ["--test", "api"]);
        assert_eq!(options.selection, ["groups::", "--skip", "slow"]);
        assert_eq!(options.flags, ["--ignored"]);
    }

    #[test]
    fn an_option_without_effect_is_refused() {
        assert!(parse("-- --test-threads 2").unwrap_err().contains("--test-threads"));
        assert!(parse("-p millrace-model").unwrap_err().contains("cargo unit"));
    }
}
