//! Decides by which rules a query is read.

use crate::Planner;
use crate::syntax::Signs;

/// What the names and the functions of a query mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    PostgreSql,
    /// That of PostgreSQL, although backticks show that the query was written for some other system.
    Doubtful,
    /// The results of Flink, wherever they differ.
    Flink,
    /// See [`crate::Settings::is_verbatim`].
    Verbatim,
}

impl Planner<'_> {
    pub(crate) fn choose_dialect(&mut self, signs: Signs) {
        self.signs = signs;
        self.dialect = match signs {
            _ if self.request.settings.is_verbatim => Dialect::Verbatim,
            Signs { flink: Some(_), .. } => Dialect::Flink,
            Signs { backticks: Some(_), .. } => Dialect::Doubtful,
            _ => Dialect::PostgreSql,
        };
        if let (Dialect::Verbatim, Some((sign, span))) = (self.dialect, signs.flink) {
            let advice = "for the results of Flink, change its text when all nodes are upgraded";
            self.warn(span, format!("the query keeps the functions of PostgreSQL, although it has {sign}; {advice}"));
        }
    }

    /// Returns [`crate::Plan::flink_syntax`].
    pub(crate) fn flink_syntax(&self) -> Option<&'static str> {
        self.signs.flink.filter(|_| self.dialect == Dialect::Flink).map(|(sign, _)| sign)
    }
}
