//! Translates the names of `RUST_LOG` and of loggers into the targets of `tracing`.
//!
//! Operators name a layer as a module, `millrace::cluster`. Its code is in a crate, whose target is `millrace_cluster`.
//! `millrace` alone needs no translation, because a directive selects all targets that begin with its own.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Returns the filter for directives in the syntax of `RUST_LOG`.
///
/// # Errors
/// Fails if a directive is invalid.
pub fn log_filter(directives: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(expand(directives).join(","))
}

/// Returns the directives with the targets of `tracing`. Of two for the same target, the later one holds.
pub(crate) fn expand(directives: &str) -> Vec<String> {
    // `millrace::audit` and `millrace_audit` are the same target. Changes at run time have the first form, so it must come last.
    let mut directives: Vec<_> = directives.split(',').collect();
    directives.sort_by_key(|directive| directive.matches("::").count());
    directives.into_iter().flat_map(translate).collect()
}

/// Returns the directives that one stands for.
fn translate(directive: &str) -> Vec<String> {
    // The command line is the crate `millrace`, so the directive itself remains.
    let mut all = vec![directive.to_owned()];
    let path = directive.strip_prefix("millrace::").filter(|path| !path.starts_with("cli"));
    all.extend(path.map(|path| format!("millrace_{path}")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    /// Returns those of some targets that log at the level DEBUG under the directives.
    macro_rules! selected_of {
        ($directives:expr, $($target:literal),*) => {{
            let subscriber = tracing_subscriber::registry().with(log_filter($directives).unwrap());
            let enabled = || [$(tracing::enabled!(target: $target, Level::DEBUG).then_some($target)),*];
            tracing::subscriber::with_default(subscriber, enabled).into_iter().flatten().collect()
        }};
    }

    fn selected(directives: &str) -> Vec<&'static str> {
        selected_of!(
            directives,
            "millrace::cli::run",
            "millrace_client",
            "millrace_cluster::elections",
            "millrace_cluster::links",
            "millrace_connect::worker",
            "millrace_control_files::apply",
            "millrace_follow::task",
            "openraft"
        )
    }

    #[test]
    fn the_name_of_a_module_selects_the_crate_that_has_its_code() {
        assert_eq!(selected("millrace=debug").len(), 7);
        assert_eq!(selected("info,millrace::cluster::elections=debug"), ["millrace_cluster::elections"]);
        assert_eq!(selected("millrace::cluster,millrace::cluster::elections=off"), ["millrace_cluster::links"]);
        assert_eq!(selected("millrace::control_files::apply=debug"), ["millrace_control_files::apply"]);
        assert_eq!(selected("millrace::connect=debug,millrace_connect=off"), ["millrace_connect::worker"]);
        assert_eq!(selected("millrace::cli=debug"), ["millrace::cli::run"]);
        assert_eq!(selected("millrace_follow=debug,openraft=debug"), ["millrace_follow::task", "openraft"]);
    }
}
