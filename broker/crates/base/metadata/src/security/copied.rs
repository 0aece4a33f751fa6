//! What mirrors have seen of the ACLs and quotas of other clusters. With it they copy changes, and leave alone what was changed here.

use super::{Acl, AclFilter, Quota, QuotaEntity, Security, SecurityChange};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The ACLs and quotas of another cluster when they were last copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Copied {
    /// Its ACLs that a mirror has added.
    pub acls: BTreeSet<Acl>,
    /// Its ACLs that this cluster already had. They stay if the other cluster removes them.
    pub shared_acls: BTreeSet<Acl>,
    /// Its quotas, in order.
    pub quotas: Vec<(QuotaEntity, String, Quota)>,
}

impl Copied {
    /// Records the present ACLs of the other cluster, and returns the changes that follow it.
    pub fn follow_acls(&mut self, source: BTreeSet<Acl>, here: &Security) -> Vec<SecurityChange> {
        let revoked: Vec<_> = self.acls.difference(&source).map(AclFilter::exactly).collect();
        self.acls.retain(|acl| source.contains(acl));
        self.shared_acls.retain(|acl| source.contains(acl));
        let unseen = source.into_iter().filter(|acl| !self.acls.contains(acl) && !self.shared_acls.contains(acl));
        let (new, shared): (Vec<_>, Vec<_>) =
            unseen.partition(|acl| here.acls.matching(&AclFilter::exactly(acl)).is_empty());
        self.acls.extend(new.iter().cloned());
        self.shared_acls.extend(shared);
        let revoked = (!revoked.is_empty()).then_some(SecurityChange::DeleteAcls(revoked));
        revoked.into_iter().chain((!new.is_empty()).then_some(SecurityChange::CreateAcls(new))).collect()
    }

    /// Does the same for quotas. One that this cluster has set to another value stays.
    pub fn follow_quotas(
        &mut self,
        source: BTreeMap<(QuotaEntity, String), Quota>,
        here: &Security,
    ) -> Vec<SecurityChange> {
        let seen = self.quotas.drain(..).map(|(entity, key, value)| ((entity, key), value)).into_map();
        let change = |id @ (entity, key): &(QuotaEntity, String)| {
            let (before, now, present) =
                (seen.get(id), source.get(id), here.quotas.get(entity).and_then(|it| it.get(key)));
            let set = [(key.clone(), now.copied())].into_map();
            (before != now && present == before).then(|| SecurityChange::SetQuotas { entity: entity.clone(), set })
        };
        let changes = seen.keys().chain(source.keys()).into_set().into_iter().filter_map(change).collect();
        self.quotas = source.into_iter().map(|((entity, key), value)| (entity, key, value)).collect();
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Operation, Pattern, Permission, QuotaName, ResourceType, Rule};
    use super::*;
    use crate::{Command, Image, MetadataVersion};

    fn changed(image: &Image, changes: Vec<SecurityChange>) -> Image {
        let commands =
            [Command::Upgrade(MetadataVersion::OLDEST)].into_iter().chain(changes.into_iter().map(Command::Security));
        let (image, result) = image.apply(image.index() + 1, &Command::All(commands.collect()));
        result.unwrap();
        image
    }

    fn acl(name: char) -> Acl {
        let (principal, host) = ("User:a".to_owned(), "*".to_owned());
        let rule = Rule { principal, host, operation: Operation::Read, permission: Permission::Allow };
        Acl { resource: ResourceType::Topic, pattern: Pattern::Literal, name: name.into(), rule }
    }

    #[test]
    fn only_the_changes_of_the_source_are_copied_and_own_acls_stay() {
        let mut copied = Copied::default();
        let mut follow = |image: &Image, source: &str| {
            let image = changed(image, copied.follow_acls(source.chars().map(acl).collect(), image.security()));
            (String::from_iter(image.security().acls.all().into_iter().map(|acl| acl.name)), image)
        };
        let own = changed(&Image::default(), vec![SecurityChange::CreateAcls(vec![acl('a'), acl('z')])]);
        let (names, image) = follow(&own, "abc");
        assert_eq!(names, "abcz");
        let revoked = changed(&image, vec![SecurityChange::DeleteAcls(vec![AclFilter::exactly(&acl('b'))])]);
        let (names, image) = follow(&revoked, "abcd");
        assert_eq!(names, "acdz", "what was revoked here does not come back");
        assert_eq!(follow(&image, "d").0, "adz", "this cluster had the first one before");
    }

    #[test]
    fn a_quota_follows_the_source_until_it_is_changed_here() {
        let (entity, key) = (QuotaEntity { user: Some(QuotaName::Default), ..QuotaEntity::default() }, "k".to_owned());
        let mut copied = Copied::default();
        let mut follow = |image: &Image, value: Option<f64>| {
            let source = value.map(|value| ((entity.clone(), key.clone()), Quota::new(value))).into_iter().collect();
            let image = changed(image, copied.follow_quotas(source, image.security()));
            (image.security().quotas.get(&entity).map(|quotas| quotas[&key].get()), image)
        };
        let mut image = Image::default();
        for value in [Some(1.0), Some(2.0), None, Some(3.0)] {
            let present;
            (present, image) = follow(&image, value);
            assert_eq!(present, value);
        }
        let set = [(key.clone(), Some(Quota::new(9.0)))].into();
        let image = changed(&image, vec![SecurityChange::SetQuotas { entity: entity.clone(), set }]);
        assert_eq!([Some(4.0), None].map(|value| follow(&image, value).0), [Some(9.0); 2]);
    }
}
