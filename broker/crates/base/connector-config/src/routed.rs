//! The topics that the transforms of a source may choose for single records.

use super::classes::is_outbox_router;
use super::{Action, Reader, Router, Topics, Transform, whole_names};
use itertools::Itertools as _;
use millrace_metadata::{ConnectorKind, MOST_CONNECTOR_TOPICS};

/// The key of the pattern.
pub const ROUTED_TOPICS: &str = "routed.topics.regex";
/// The key of the limit.
pub const MOST_ROUTED_TOPICS: &str = "routed.topics.max";

/// The names of topics come from records, so a wrong field could otherwise create a topic for each of them.
#[derive(Clone, Debug)]
pub struct RoutedTopics {
    /// The names that are allowed, after all routers.
    pub granted: Topics,
    /// The number of such topics that the connector may use.
    pub most: usize,
}

impl Reader<'_> {
    /// Returns `None` if the transforms may not choose topics.
    pub(super) fn routed_topics(&mut self, kind: ConnectorKind, transforms: &[Transform]) -> Option<RoutedTopics> {
        if kind == ConnectorKind::Sink {
            return None;
        }
        // An outbox router grants its topics, and what later routers make of them.
        let is_outbox = |it: &Transform| it.steps().any(|step| step.router.is_some());
        let routers = transforms.iter().skip_while(|it| !is_outbox(it)).filter_map(|it| match &it.action {
            Action::Plugin(step) => step.router.as_ref(),
            Action::Route(router) => Some(router),
            Action::Drop => None,
        });
        let of_routers = routers.map(Router::pattern_of_results).join("|");
        let pattern = match self.parsed(ROUTED_TOPICS, whole_names) {
            Some(pattern) => pattern,
            None if of_routers.is_empty() => return None,
            None => whole_names(&of_routers).map_err(|reason| self.complain(ROUTED_TOPICS, reason)).ok()?,
        };
        let largest = MOST_CONNECTOR_TOPICS.try_into().unwrap_or(i64::MAX);
        let most = self.integer(MOST_ROUTED_TOPICS, 1, largest).unwrap_or(100);
        Some(RoutedTopics { granted: Topics::Matching(pattern), most })
    }

    /// Returns what turns the value of a column into the name of a topic, if the class is Debezium's outbox router.
    pub(super) fn outbox_router(&mut self, prefix: &str, class: &str, kind: ConnectorKind) -> Option<Router> {
        if !is_outbox_router(class) {
            return None;
        }
        if kind == ConnectorKind::Sink {
            self.complain(&format!("{prefix}type"), "a sink writes to no topic; move EventRouter to the source");
        }
        let prefix = format!("{prefix}route.topic.");
        let regex = self.text(&format!("{prefix}regex")).unwrap_or("(?<routedByValue>.*)");
        let replacement = self.text(&format!("{prefix}replacement")).unwrap_or("outbox.event.${routedByValue}");
        let router = Router::new(regex, replacement);
        router.map_err(|(key, reason)| self.complain(&format!("{prefix}{key}"), reason)).ok()
    }
}
