//! ACLs, and their index by resource. The numbers of the enums are those of Kafka's protocol.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The kind of thing that an ACL concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceType {
    /// A topic or a view.
    Topic = 2,
    /// A group.
    Group = 3,
    /// The cluster. Its name is `kafka-cluster`.
    Cluster = 4,
    /// A transactional id.
    TransactionalId = 5,
    /// A delegation token, by its id.
    DelegationToken = 6,
    /// A user, for whom delegation tokens are made.
    User = 7,
    /// A plugin of the registry. Kafka's protocol does not have this type and the following ones.
    Plugin = 101,
    /// A connector.
    Connector = 102,
    /// A secret to which a config refers: `env:NAME` or `file:PATH`. A reference needs READ.
    Secret = 103,
    /// A grant of a plugin or a connector: `network:HOST:PORT` and `listen:IP:PORT` need WRITE, and `dir:PATH/` needs READ or WRITE.
    Grant = 104,
}

/// What is done with a resource.
#[expect(missing_docs, reason = "the names are Kafka's and documented there")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

/// Whether an ACL forbids or permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Permission {
    /// It forbids, whatever other ACLs permit.
    Deny = 2,
    /// It permits.
    Allow = 3,
}

/// How the name of an ACL is compared with that of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pattern {
    /// The names are equal, or that of the ACL is `*`.
    Literal = 3,
    /// The name of the resource begins with that of the ACL.
    Prefixed = 4,
}

/// The part of an ACL that says who may do what.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// Such as `User:alice`, `User:*` or `Group:sales`.
    pub principal: String,
    /// An IP address, a network in CIDR notation, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is forbidden or permitted.
    pub permission: Permission,
}

/// A rule for the resources that match a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of the resources.
    pub resource: ResourceType,
    /// How `name` is compared.
    pub pattern: Pattern,
    /// The name or the prefix.
    pub name: String,
    /// The rule.
    pub rule: Rule,
}

/// How the name of a filter selects ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PatternFilter {
    /// Those with this name.
    #[default]
    Any,
    /// Those that apply to a resource with this name.
    Match,
    /// Those with this name and this pattern.
    Only(Pattern),
}

/// Selects ACLs. A field that is `None` matches all.
#[expect(missing_docs, reason = "the fields are those of `Acl` and `Rule`")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// `None` matches only the types that Kafka's protocol has, because its clients could not decode the others.
    pub resource: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Returns the filter that matches only this ACL.
    pub fn exactly(acl: &Acl) -> Self {
        Self {
            resource: Some(acl.resource),
            pattern: PatternFilter::Only(acl.pattern),
            name: Some(acl.name.clone()),
            principal: Some(acl.rule.principal.clone()),
            host: Some(acl.rule.host.clone()),
            operation: Some(acl.rule.operation),
            permission: Some(acl.rule.permission),
        }
    }

    fn matches_resource(&self, resource: ResourceType, pattern: Pattern, name: &str) -> bool {
        let has_name = self.name.as_deref().is_none_or(|wanted| match (self.pattern, pattern) {
            (PatternFilter::Match, Pattern::Literal) => name == wanted || name == "*",
            (PatternFilter::Match, Pattern::Prefixed) => wanted.starts_with(name),
            _ => name == wanted,
        });
        self.resource.map_or(resource <= ResourceType::User, |wanted| wanted == resource)
            && !matches!(self.pattern, PatternFilter::Only(wanted) if wanted != pattern)
            && has_name
    }

    fn matches_rule(&self, rule: &Rule) -> bool {
        self.principal.as_ref().is_none_or(|wanted| *wanted == rule.principal)
            && self.host.as_ref().is_none_or(|wanted| *wanted == rule.host)
            && self.operation.is_none_or(|wanted| wanted == rule.operation)
            && self.permission.is_none_or(|wanted| wanted == rule.permission)
    }
}

/// The rules of one resource type and pattern, by name. No set is empty.
type ByName = BTreeMap<Arc<str>, Arc<BTreeSet<Rule>>>;

/// All ACLs. Cheap to clone. They are stored as a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Acl>", into = "Vec<Acl>")]
pub struct Acls(Arc<BTreeMap<(ResourceType, Pattern), Arc<ByName>>>);

impl Acls {
    /// Returns the names and rules of one resource type and pattern, sorted by name.
    pub fn of_type(&self, resource: ResourceType, pattern: Pattern) -> impl Iterator<Item = (&str, &BTreeSet<Rule>)> {
        self.0.get(&(resource, pattern)).into_iter().flat_map(|all| all.iter()).map(|(name, rules)| (&**name, &**rules))
    }

    /// Calls `found` with the rules of each name and prefix that applies to a resource. The time is logarithmic in the number of ACLs.
    pub fn applying_to(&self, resource: ResourceType, name: &str, found: &mut dyn FnMut(&BTreeSet<Rule>)) {
        if let Some(literal) = self.0.get(&(resource, Pattern::Literal)) {
            [name, "*"].into_iter().filter_map(|name| literal.get(name)).for_each(|rules| found(rules));
        }
        let Some(prefixed) = self.0.get(&(resource, Pattern::Prefixed)) else { return };
        // Each shorter prefix of the name is also a prefix of what the name has in common with the key before it.
        let mut end = Bound::Included(name);
        while let Some((key, rules)) = prefixed.range::<str, _>((Bound::Unbounded, end)).next_back() {
            let common = key.chars().zip(name.chars()).take_while(|(a, b)| a == b).map(|(c, _)| c.len_utf8()).sum();
            end = if common == key.len() {
                found(rules);
                Bound::Excluded(&**key)
            } else {
                Bound::Included(name.get(..common).unwrap_or_default())
            };
        }
    }

    /// Returns the ACLs that match a filter, in order.
    pub fn matching(&self, filter: &AclFilter) -> Vec<Acl> {
        self.select(&|resource, pattern, name| filter.matches_resource(resource, pattern, name), &|rule| {
            filter.matches_rule(rule)
        })
    }

    /// Returns all ACLs, in order.
    pub fn all(&self) -> Vec<Acl> {
        self.select(&|_, _, _| true, &|_| true)
    }

    fn select(&self, of: &dyn Fn(ResourceType, Pattern, &str) -> bool, with: &dyn Fn(&Rule) -> bool) -> Vec<Acl> {
        let mut found = Vec::new();
        for (&(resource, pattern), names) in self.0.iter() {
            for (name, rules) in names.iter().filter(|(name, _)| of(resource, pattern, name)) {
                let acl = |rule: &Rule| Acl { resource, pattern, name: name.to_string(), rule: rule.clone() };
                found.extend(rules.iter().filter(|rule| with(rule)).map(acl));
            }
        }
        found
    }

    pub(super) fn insert(&mut self, acl: Acl) {
        let names = Arc::make_mut(Arc::make_mut(&mut self.0).entry((acl.resource, acl.pattern)).or_default());
        Arc::make_mut(names.entry(acl.name.into()).or_default()).insert(acl.rule);
    }

    /// Returns the ACLs that each filter has matched. As in Kafka, one that matches two filters is in both lists.
    pub(super) fn remove(&mut self, filters: &[AclFilter]) -> Vec<Vec<Acl>> {
        let removed: Vec<_> = filters.iter().map(|filter| self.matching(filter)).collect();
        for acl in removed.iter().flatten() {
            let all = Arc::make_mut(&mut self.0);
            let Some(names) = all.get_mut(&(acl.resource, acl.pattern)).map(Arc::make_mut) else { continue };
            let Some(rules) = names.get_mut(acl.name.as_str()).map(Arc::make_mut) else { continue };
            rules.remove(&acl.rule);
            if rules.is_empty() {
                names.remove(acl.name.as_str());
            }
            all.retain(|_, names| !names.is_empty());
        }
        removed
    }
}

impl From<Vec<Acl>> for Acls {
    fn from(list: Vec<Acl>) -> Self {
        let mut acls = Self::default();
        list.into_iter().for_each(|acl| acls.insert(acl));
        acls
    }
}

impl From<Acls> for Vec<Acl> {
    fn from(acls: Acls) -> Self {
        acls.all()
    }
}
