//! The configs of groups. Clients can set them for any number of groups, so a change must not copy all of them.

use crate::{Order, Sorted};
use std::collections::BTreeMap;
use std::sync::Arc;

type Entry = Arc<(String, BTreeMap<String, String>)>;

#[derive(Debug)]
struct ByName;

impl Order<Entry> for ByName {
    type Key = str;

    fn key(value: &Entry) -> &str {
        &value.0
    }
}

/// The configs of all groups that have any. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupConfigs(Sorted<Entry, ByName>);

impl GroupConfigs {
    pub(crate) fn get(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        self.0.get(group).map(|entry| &entry.1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &BTreeMap<String, String>)> {
        self.0.iter().map(|entry| (&entry.0, &entry.1))
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let mut is_same = true;
        self.0.differences(&other.0, |one, other| is_same &= one == other);
        is_same
    }

    pub(crate) fn set(&mut self, group: String, configs: BTreeMap<String, String>) {
        match configs.is_empty() {
            true => self.0.remove(&group),
            false => self.0.insert(Arc::new((group, configs))),
        };
    }
}
