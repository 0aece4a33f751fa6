//! The member of a share group for which the plugins of a view run.

use crate::QueueError;
use millrace_access::Caller;
use std::sync::Weak;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct ViewReader {
    /// The last member that was admitted, and the presence of its session.
    last: Option<(Caller, Weak<()>)>,
    /// Until then it counts as present without a session.
    kept_until: Option<Instant>,
}

fn principal(caller: &Caller) -> Option<String> {
    caller.as_consumer().map(|it| it.principal.clone())
}

impl ViewReader {
    /// Returns the reader, also if its session has ended.
    pub fn caller(&self) -> Option<Caller> {
        self.last.as_ref().map(|(caller, _)| caller.clone())
    }

    /// Lets the reader stay until a time, if it has the principal of this caller.
    pub fn keep(&mut self, caller: &Caller, until: Instant) {
        if self.last.as_ref().is_some_and(|(reader, _)| principal(reader) == principal(caller)) {
            self.kept_until = Some(until);
        }
    }

    /// Makes a member the reader, unless another one is present. If the plugins ask who calls, it fails while that one has another
    /// principal: what they hide from one member is done with for all.
    pub fn admit(&mut self, caller: &Caller, presence: Weak<()>, is_personal: bool) -> Result<(), QueueError> {
        let is_kept = self.kept_until.is_some_and(|until| Instant::now() < until);
        match self.last.as_ref().filter(|(_, present)| is_kept || present.strong_count() > 0) {
            Some((other, _)) if is_personal && principal(other) != principal(caller) => {
                return Err(QueueError::OtherReader);
            }
            Some(_) => {}
            None => self.last = Some((caller.clone(), presence)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_access::{Identity, Proof};
    use std::sync::Arc;

    #[test]
    fn a_personal_view_has_one_principal_until_its_session_ends() {
        let user = |name| Caller::from(Identity::user(name, [127, 0, 0, 1].into(), Proof::Password));
        let (mut reader, first, second) = (ViewReader::default(), Arc::new(()), Arc::new(()));
        assert!(reader.admit(&user("alice"), Arc::downgrade(&first), true).is_ok());
        assert!(reader.admit(&user("alice"), Arc::downgrade(&second), true).is_ok());
        assert!(matches!(reader.admit(&user("bob"), Arc::downgrade(&second), true), Err(QueueError::OtherReader)));
        assert!(reader.admit(&user("bob"), Arc::downgrade(&second), false).is_ok());
        drop(first);
        assert_eq!(reader.caller(), Some(user("alice")));
        assert!(reader.admit(&user("bob"), Arc::downgrade(&second), true).is_ok());
        assert!(reader.admit(&user("alice"), Weak::new(), true).is_err());
    }

    #[test]
    fn a_reader_without_a_session_stays_for_as_long_as_it_is_kept() {
        let user = |name| Caller::from(Identity::user(name, [127, 0, 0, 1].into(), Proof::Password));
        let (mut reader, later) = (ViewReader::default(), Instant::now() + std::time::Duration::from_secs(3600));
        assert!(reader.admit(&user("alice"), Weak::new(), true).is_ok());
        reader.keep(&user("alice"), later);
        assert!(reader.admit(&user("bob"), Weak::new(), true).is_err());
        reader.keep(&user("alice"), Instant::now());
        reader.keep(&user("bob"), later);
        assert!(reader.admit(&user("bob"), Weak::new(), true).is_ok());
    }
}
