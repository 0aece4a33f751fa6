//! The removal of users, which ends their connections, sessions and delegation tokens.
//!
//! A node may skip images. If a user is removed and created again between two that it sees, only [`Security::removed`] shows that the
//! name now belongs to somebody else.

use super::{DelegationToken, ScramCredential, ScramMechanism, Security, SecurityChange};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most removals that are remembered.
const MOST: usize = 1000;

impl Security {
    /// Returns true if the user was removed after this revision, or if so many were that this is not known any more.
    pub fn was_removed_since(&self, principal: &str, revision: u64) -> bool {
        let is_later = |at: &u64| *at > revision;
        self.removed.get(principal).is_some_and(is_later)
            || self.removed.len() >= MOST && self.removed.values().all(is_later)
    }

    /// Returns the ids of the delegation tokens that end with a user: its own, and those that it has created for others.
    pub fn tokens_of(&self, principal: &str) -> Vec<String> {
        let is_its = |token: &&Arc<DelegationToken>| token.owner == principal || token.requester == principal;
        self.tokens.values().filter(is_its).map(|token| token.id.clone()).collect()
    }

    /// Returns the changes that set these credentials of a user. `None` deletes one.
    pub fn credential_changes(
        user: &str,
        credentials: BTreeMap<ScramMechanism, Option<ScramCredential>>,
    ) -> Vec<SecurityChange> {
        // Deletions come last, so that a user who changes the mechanism has a credential at all times.
        let (new, deleted): (Vec<_>, Vec<_>) = credentials.into_iter().partition(|(_, it)| it.is_some());
        let set =
            |(mechanism, credential)| SecurityChange::SetCredential { user: user.to_owned(), mechanism, credential };
        new.into_iter().chain(deleted).map(set).collect()
    }

    pub(super) fn end_logins(&mut self, principal: &str) {
        let removed = Arc::make_mut(&mut self.removed);
        removed.insert(principal.to_owned(), self.revision);
        if removed.len() > MOST {
            let oldest = removed.values().copied().min();
            removed.retain(|_, at| Some(*at) != oldest);
        }
        let ended = self.tokens_of(principal);
        let tokens = Arc::make_mut(&mut self.tokens);
        ended.iter().for_each(|id| drop(tokens.remove(id)));
        // A renewer may read the HMAC of a token, and a later user of the same name must not.
        for token in tokens.values_mut().filter(|token| token.is_managed_by(principal)) {
            Arc::make_mut(token).renewers.retain(|renewer| renewer != principal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Hidden;
    use crate::security::ScramMechanism::{Sha256, Sha512};
    use crate::{Command, Image, MetadataVersion};

    fn changed(image: &Image, changes: Vec<SecurityChange>) -> Image {
        let (image, result) = image.apply(1, &Command::All(changes.into_iter().map(Command::Security).collect()));
        result.unwrap();
        image
    }

    fn with_credentials(image: &Image, kept: &[(ScramMechanism, bool)]) -> Image {
        let key = Hidden(vec![1]);
        let new = ScramCredential { salt: key.clone(), iterations: 4096, stored_key: key.clone(), server_key: key };
        let credentials = kept.iter().map(|(mechanism, is_set)| (*mechanism, is_set.then(|| new.clone())));
        changed(image, Security::credential_changes("ada", credentials.collect()))
    }

    fn token([id, owner, requester]: [&str; 3]) -> SecurityChange {
        let (id, owner, requester) = (id.to_owned(), format!("User:{owner}"), format!("User:{requester}"));
        let (groups, renewers) = (Vec::new(), vec!["User:ada".to_owned()]);
        let token = DelegationToken { id, owner, groups, requester, renewers, issued: 0, expires: 1, latest: 1 };
        SecurityChange::CreateToken(token)
    }

    #[test]
    fn only_the_loss_of_the_last_credential_ends_the_tokens_and_the_logins() {
        let empty = Image::default().apply(1, &Command::Upgrade(MetadataVersion::OLDEST)).0;
        let image = with_credentials(&empty, &[(Sha256, true)]);
        let tokens = [["own", "ada", "bob"], ["made", "bob", "ada"], ["other", "bob", "bob"]];
        let image = changed(&image, tokens.map(token).into());
        let login = image.security().revision;
        let image = with_credentials(&image, &[(Sha256, false), (Sha512, true)]);
        assert!(image.security().tokens.len() == 3 && !image.security().was_removed_since("User:ada", login));

        let image = with_credentials(&with_credentials(&image, &[(Sha512, false)]), &[(Sha512, true)]);
        let security = image.security();
        assert_eq!(Vec::from_iter(security.tokens.keys()), ["other"]);
        assert!(security.tokens["other"].renewers.is_empty());
        assert!(security.was_removed_since("User:ada", login));
        assert!(!security.was_removed_since("User:ada", security.revision));
    }

    #[test]
    fn a_removal_that_is_forgotten_still_ends_the_logins_from_before_it() {
        let image = Image::default().apply(1, &Command::Upgrade(MetadataVersion::OLDEST)).0;
        let image = changed(&image, (0..=MOST).map(|it| SecurityChange::EndLogins(format!("User:{it}"))).collect());
        let security = image.security();
        assert!(security.removed.len() == MOST && !security.removed.contains_key("User:0"));
        assert!(security.was_removed_since("User:0", 0) && !security.was_removed_since("User:0", 2));
    }
}
