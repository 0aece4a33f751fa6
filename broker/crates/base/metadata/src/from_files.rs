//! The values that files have set, so that an apply removes no others.
//!
//! A value belongs to a file as long as it equals the one that the last apply has noted. So other commands need not know about
//! files, and a value from before metadata version 14 belongs to none.

use crate::group_configs::GroupConfigs;
use crate::security::Subject;
use crate::{Command, ContentHash, Image, MetadataVersion, Response};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a file can describe. Its text is the key in snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
pub enum FileSubject {
    /// The configs of a topic.
    #[display("topic {_0}")]
    Topic(String),
    /// The configs of a share group.
    #[display("queue {_0}")]
    Queue(String),
    /// The settings of a connector.
    #[display("connector {_0}")]
    Connector(String),
    /// The compatibility level of a subject of the schema registry.
    #[display("subject {_0}")]
    Schemas(String),
    /// The ACLs, roles and quotas of a user, a role or an entity.
    #[display("{_0}")]
    Access(Subject),
}

/// For each subject, the digests of the values that its file has set, by their keys.
pub(crate) type FromFiles = GroupConfigs;

/// A digest, so that a password does not outlast its change.
fn digest(value: &str) -> String {
    ContentHash::of(value.as_bytes()).to_string().chars().take(16).collect()
}

impl Image {
    /// Returns true if a file has set any value of this subject.
    pub fn has_values_from_file(&self, subject: &FileSubject) -> bool {
        self.from_files.get(&subject.to_string()).is_some()
    }

    /// Returns true if the last file of a subject has given this value to this key.
    pub fn is_from_file(&self, subject: &FileSubject, key: &str, value: &str) -> bool {
        let noted = self.from_files.get(&subject.to_string()).and_then(|digests| digests.get(key));
        noted.is_some_and(|noted| *noted == digest(value))
    }

    /// Returns the command that notes the values of a file. There is none if they are noted, or if the cluster cannot store them yet.
    pub fn noting_file(&self, subject: FileSubject, values: &BTreeMap<String, String>) -> Option<Command> {
        let digests: BTreeMap<_, _> = values.iter().map(|(key, value)| (key.clone(), digest(value))).collect();
        let is_noted = self.from_files.get(&subject.to_string()).map_or(digests.is_empty(), |noted| *noted == digests);
        (self.version >= MetadataVersion::V14 && !is_noted).then_some(Command::SetFromFile { subject, digests })
    }

    pub(crate) fn set_from_file(&mut self, subject: &FileSubject, digests: &BTreeMap<String, String>) -> Response {
        self.from_files.set(subject.to_string(), digests.clone());
        Response::Done
    }

    /// A later subject with the same name has nothing from the file of this one.
    pub(crate) fn forget_file(&mut self, subject: &FileSubject) {
        if self.has_values_from_file(subject) {
            self.set_from_file(subject, &BTreeMap::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_a_file_are_noted_from_version_14_on_and_are_in_snapshots() {
        let subject = FileSubject::Queue("workers".to_owned());
        let values = BTreeMap::from([("order".to_owned(), "key".to_owned())]);
        let at = |version| Image::default().apply(1, &Command::Upgrade(version)).0;
        let command = at(MetadataVersion::V14).noting_file(subject.clone(), &values).unwrap();
        assert_eq!(at(MetadataVersion::V13).noting_file(subject.clone(), &values), None);
        assert!(at(MetadataVersion::V13).apply(2, &command).1.is_err());

        let snapshot = serde_json::to_string(&at(MetadataVersion::V14).apply(2, &command).0).unwrap();
        assert!(snapshot.contains(r#""from-files":{"queue workers":{"order":"2c70e12b7a0646f9"}}"#), "{snapshot}");
        let image: Image = serde_json::from_str(&snapshot).unwrap();
        assert!(image.is_from_file(&subject, "order", "key"));
        assert!(!image.is_from_file(&subject, "order", "none"));
        assert_eq!(image.noting_file(subject, &values), None);
    }
}
