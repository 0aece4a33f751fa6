//! The topics in which the broker keeps what plugins and connectors have seen of other topics. Their own ACLs are not enough: a wildcard, or
//! the lack of any ACL, would open the records of a topic that has stricter ones.

use crate::{Authorizer, Identity, Operation, Proof, Resource, ResourceType, rights};
use millrace_metadata::{CONNECTOR_OFFSETS, INBOXES, Image, PLUGIN_LOGS, REPARTITION_PREFIX, is_changelog};

/// The name of an inbox has at most so many bytes of the name of its topic.
const NAME_IN_INBOX: usize = 140;

impl Authorizer {
    /// Decides by the ACLs of a resource, and for such a topic also by those of its origin.
    pub(crate) fn permits(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        if resource.kind == ResourceType::Subject {
            return self.permits_subject(image, identity, operation, resource.name);
        }
        let by_acls = |operation, resource: Resource<'_>| self.acls_permit(image, identity, operation, resource);
        let name = resource.name;
        if resource.kind != ResourceType::Topic || !name.starts_with("__") {
            return by_acls(operation, resource);
        }
        let on_topic = |name: &str| by_acls(operation, Resource::topic(rights::topic_of_file(name)));
        let on_origin = if matches!(name, PLUGIN_LOGS | CONNECTOR_OFFSETS) {
            by_acls(Operation::Alter, Resource::CLUSTER)
        } else if let Some(rest) = name.strip_prefix(INBOXES) {
            let topic = rest.rsplitn(3, '.').last().unwrap_or(rest);
            let mut longer =
                image.topics().filter(|it| topic.len() == NAME_IN_INBOX && it.name.starts_with(topic)).peekable();
            let on_origin = if longer.peek().is_some() { longer.all(|it| on_topic(&it.name)) } else { on_topic(topic) };
            // A sink reads its inbox beside its topic.
            if identity.proof == Proof::Owner && operation == Operation::Read {
                return on_origin;
            }
            on_origin
        } else if is_changelog(name) || name.starts_with(REPARTITION_PREFIX) {
            let rest = name.split_once('.').map_or(name, |(_, rest)| rest);
            let topic = rest.rsplit_once('.').map_or(rest, |(topic, _)| topic);
            let has_tables =
                || rights::to_see_plugins(image, topic).iter().all(|it| by_acls(it.operation, it.resource()));
            on_topic(topic) && (operation != Operation::Read || has_tables())
        } else {
            true
        };
        on_origin && by_acls(operation, resource)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NoAudit;
    use millrace_config::kafka_keys::{AuthorizerSettings, Enforcement};
    use millrace_metadata::security::{Acl, Pattern, Permission, Rule, SecurityChange};
    use millrace_metadata::{Command, MetadataVersion};
    use std::sync::Arc;

    const OF_ORDERS: [&str; 4] = [
        "__state.shop.orders.count",
        "__repartition.shop.orders.set-key",
        "__state.__repartition.shop.orders.set-key.count",
        "__redrive.shop.orders.count.0123456789ab",
    ];

    /// Returns those of the topics that Bob may read, if these ACLs give ALL on a topic, or on the cluster if they name none.
    fn readable<'a>(
        acls: &[(&str, Permission, &str)],
        is_open: bool,
        proof: Proof,
        topics: &[&'a str],
    ) -> Vec<&'a str> {
        let acl = |&(user, permission, name): &(&str, Permission, &str)| {
            let Resource { kind, name } = if name.is_empty() { Resource::CLUSTER } else { Resource::topic(name) };
            let rule =
                Rule { principal: format!("User:{user}"), host: "*".to_owned(), operation: Operation::All, permission };
            Acl { resource: kind, pattern: Pattern::Literal, name: name.to_owned(), rule }
        };
        let create = Command::Security(SecurityChange::CreateAcls(acls.iter().map(acl).collect()));
        let (image, applied) =
            Image::default().apply(1, &Command::All(vec![Command::Upgrade(MetadataVersion::V10), create]));
        applied.unwrap();
        let settings =
            AuthorizerSettings { enforcement: Enforcement::On, allow_without_acls: is_open, ..Default::default() };
        let (authorizer, bob) =
            (Authorizer::new(settings, Arc::new(NoAudit)), Identity::user("bob", [127, 0, 0, 1].into(), proof).into());
        topics
            .iter()
            .copied()
            .filter(|name| authorizer.allows(&image, &bob, Operation::Read, Resource::topic(name)))
            .collect()
    }

    #[test]
    fn neither_a_wildcard_nor_a_missing_acl_opens_what_plugins_have_seen() {
        use Permission::{Allow, Deny};
        let all = [&OF_ORDERS[..], &[PLUGIN_LOGS, CONNECTOR_OFFSETS]].concat();
        let of_bob = |acls: &[_], is_open| readable(acls, is_open, Proof::Password, &all);
        assert_eq!(of_bob(&[("bob", Allow, "*"), ("bob", Deny, "shop.orders")], false), [""; 0]);
        assert_eq!(of_bob(&[("alice", Allow, "shop.orders"), ("alice", Allow, "")], true), [""; 0]);
        assert_eq!(of_bob(&[("bob", Allow, "shop.orders")], false), [""; 0]);
        assert_eq!(of_bob(&[("bob", Allow, "*")], false), OF_ORDERS);
        assert_eq!(of_bob(&[("bob", Allow, "*"), ("bob", Allow, "")], false), all);
    }

    #[test]
    fn the_owner_of_a_sink_reads_the_inboxes_of_its_topics() {
        let acls = [("bob", Permission::Allow, "shop.orders")];
        let inboxes = [OF_ORDERS[3], "__redrive.shop.other.count.0123456789ab", OF_ORDERS[0]];
        assert_eq!(readable(&acls, false, Proof::Owner, &inboxes), inboxes[..1]);
    }
}
