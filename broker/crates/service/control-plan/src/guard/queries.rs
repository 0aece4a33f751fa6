//! The rights that the query of a topic needs, and its owner.

use super::FileGuard;
use millrace_access::{Caller, Operation, rights};
use millrace_control::ControlError;
use millrace_files::owner::NamedOwner;
use millrace_metadata::{Image, Query};

impl FileGuard<'_> {
    /// Decides whether a topic may get this query, or lose its own. A query that does not change keeps its owner.
    /// Otherwise, or if it was overridden, the caller owns it, unless its file has `named` an owner.
    pub(crate) fn authorize_query(
        &self,
        caller: &Caller,
        image: &Image,
        name: &str,
        mut wanted: Option<&mut Query>,
        named: Option<&NamedOwner>,
    ) -> Result<(), ControlError> {
        let present = image.topic(name).and_then(|topic| topic.query());
        let is_stopped = image.topic(name).is_some_and(|topic| topic.has_stopped_query());
        if let Some(query) = &mut wanted {
            query.owner = present.and_then(|present| present.owner.clone());
            if present != Some(&**query)
                || is_stopped
                || named.is_some_and(|named| !named.describes(query.owner.as_ref()))
            {
                self.require(caller, &rights::of_query(name, query))?;
                query.owner = match named {
                    Some(named) => self.named_owner(caller, named)?,
                    None => self.authorizer().owner(caller),
                };
            }
        }
        if image.topic(name).is_some() && (present != wanted.as_deref() || is_stopped) {
            self.authorize_topic(caller, Operation::AlterConfigs, name)?;
        }
        Ok(())
    }
}
