//! Access files. One TOML file describes one user, one role or one entity of quotas.
//!
//! ```toml
//! [user]                               # or [role], which has only a name and rights
//! name = "shop"
//! password = "${env:SHOP_PASSWORD}"    # or ready SCRAM credentials
//! roles = ["readers"]
//! produce = ["orders", "logs-*"]
//! consume = ["payments"]
//! groups = ["shop"]
//! quota = { produce-rate = "10MiB" }
//! [[deny]]                             # or [[allow]]
//! operation = "write"
//! topic = "logs-audit"
//! ```
//!
//! The commands `user`, `acl` and `quota` use the same notation, so its parts are public.

pub mod rights;

use crate::document::{Document, Located, Section, has_table};
use crate::source_file::SourceFile;
use credential::Credentials;
use millrace_config::Problems;
use millrace_config::{credential, quota};
use millrace_metadata::security::{Acl, Permission, Quota, QuotaEntity, ResourceType, Subject};
use millrace_model::IntoOrdered as _;
use rights::{Resources, Rights};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The tables with which an access file begins.
const KINDS: [&str; 3] = ["user", "role", "quota"];
/// The most ACLs of one file. Lists of operations, names and hosts multiply.
const MOST_ACLS: usize = 10_000;
/// The most bytes of the name of a user or a role.
const LONGEST_NAME: usize = 1000;

/// The password of a user. A file never has it in clear.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Password {
    /// A reference to a secret, which the node resolves.
    Reference(String),
    /// Ready credentials. Without any, the user has no password.
    Credentials(Credentials),
}

/// One access file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessFile {
    /// What it describes.
    pub subject: Located<Subject>,
    /// The password. If it is `None`, the stored one stays.
    pub password: Option<Located<Password>>,
    /// The principals of the user's roles.
    pub roles: BTreeSet<String>,
    /// All ACLs of the user or the role.
    pub acls: BTreeSet<Acl>,
    /// All quotas of the user or the entity, by Kafka's keys.
    pub quotas: BTreeMap<String, Quota>,
}

/// Returns true if the text has the table `[user]`, `[role]` or `[quota]`, even if it is invalid otherwise.
pub fn describes_access(text: &str) -> bool {
    KINDS.iter().any(|kind| text.contains(kind) && has_table(text, kind))
        && !has_table(text, "topic")
        && !has_table(text, "connector")
}

/// Parses the access files among these. Two files must not describe the same subject.
///
/// # Errors
/// Fails with all problems of all access files.
pub fn parse_access(files: &[SourceFile]) -> Result<Vec<AccessFile>, Problems> {
    let (mut all, mut problems) = (BTreeMap::<Subject, AccessFile>::new(), Vec::new());
    for file in files.iter().filter(|file| describes_access(&file.text)) {
        let document = Document::new(&file.file, &file.text);
        let parsed = document.read(read).flatten();
        problems.extend(document.into_problems());
        let Some(parsed) = parsed else { continue };
        let Located { value: subject, place } = &parsed.subject;
        match all.get(subject) {
            Some(first) => problems.push(place.problem(format!("{} already describes it", first.subject.place.file))),
            None => drop(all.insert(subject.clone(), parsed)),
        }
    }
    Problems::check(problems)?;
    Ok(all.into_values().collect())
}

/// What is wrong with the name of a user or a role.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum NameError {
    #[error("a name has 1 to {LONGEST_NAME} bytes")]
    Length,
    #[error("{0:?} has a control character, or a space at an end")]
    Characters(String),
    #[error("write the name without its type: {bare}")]
    Principal { bare: String },
    #[error("no role stands for all users; that is the user \"*\"")]
    RoleOfAll,
}

/// Checks the name of a user or a role.
pub fn check_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() || name.len() > LONGEST_NAME {
        Err(NameError::Length)
    } else if name.trim() != name || name.contains(char::is_control) {
        Err(NameError::Characters(name.to_owned()))
    } else if let Some(Subject::User(bare) | Subject::Role(bare)) = Subject::of_principal(name) {
        Err(NameError::Principal { bare })
    } else {
        Ok(())
    }
}

/// Returns the principal of a role.
pub fn role(name: &str) -> Result<String, NameError> {
    check_name(name)?;
    if name == "*" {
        return Err(NameError::RoleOfAll);
    }
    Ok(format!("Group:{name}"))
}

fn read(root: &Section<'_, '_>) -> Option<AccessFile> {
    let mut tables = KINDS.into_iter().filter_map(|kind| Some((kind, root.table(kind)?)));
    let (kind, section) = tables.next()?;
    for (other, _) in tables {
        let advice = if (kind, other) == ("user", "quota") { "write [user.quota]" } else { "give each its own file" };
        root.complain(other, format!("this file already has [{kind}]; {advice}"));
    }
    let file = if kind == "quota" { read_quota(&section) } else { read_principal(root, &section, kind == "user") };
    section.finish();
    file
}

fn read_principal(root: &Section<'_, '_>, section: &Section<'_, '_>, is_user: bool) -> Option<AccessFile> {
    section.require("name", "missing: write name = \"NAME\"");
    let subject = section.parsed("name", |name| match is_user {
        true => check_name(name).map(|()| Subject::User(name.to_owned())),
        false => role(name).map(|_| Subject::Role(name.to_owned())),
    });
    let principal = subject.as_ref().and_then(|subject| subject.value.principal()).unwrap_or_default();
    let acls = read_acls(root, section, &principal);
    let (mut password, mut roles, mut quotas) = (None, BTreeSet::new(), BTreeMap::new());
    if is_user {
        (password, roles) = (read_password(section), each(section, "roles", role).into_set());
        if let Some(table) = section.table("quota") {
            quotas = read_quotas(&table, false);
            table.finish();
        }
    }
    if principal == "User:*" {
        for key in ["password", "roles", "quota"].into_iter().filter(|key| section.has(key)) {
            let advice = if key == "quota" { "; a default is a file with [quota] and user = \"*\"" } else { "" };
            section.complain(key, format!("the name * stands for all users, and has only rights{advice}"));
        }
    }
    Some(AccessFile { subject: subject?, password, roles, acls, quotas })
}

fn read_quota(section: &Section<'_, '_>) -> Option<AccessFile> {
    let [user, client_id, ip] = ["user", "client-id", "ip"].map(|key| section.text(key).map(|name| name.value));
    let quotas = read_quotas(section, ip.is_some());
    let entity: Result<QuotaEntity, _> = quota::entity(user.as_deref(), client_id.as_deref(), ip.as_deref());
    let subject = entity.map_err(|error| error.to_string()).and_then(|entity| match Subject::of_entity(&entity) {
        _ if entity.client_id.is_some() && quotas.contains_key(quota::OF_USER) => {
            Err("share-percentage applies to a user, and not to a client-id".to_owned())
        }
        Subject::User(_) => Err("the quotas of one user are in the file of that user, as [user.quota]".to_owned()),
        subject => Ok(subject),
    });
    let value = subject.map_err(|reason| section.complain_of_table(reason)).ok()?;
    let subject = Located { value, place: section.place() };
    Some(AccessFile { subject, password: None, roles: BTreeSet::new(), acls: BTreeSet::new(), quotas })
}

/// No problem quotes the value, because it may be a password.
fn read_password(section: &Section<'_, '_>) -> Option<Located<Password>> {
    use serde_json::Value;
    let Located { value, place } = section.json("password")?;
    let texts = match value {
        Value::String(text) if millrace_secrets::is_reference(&text) => {
            return Some(Located { value: Password::Reference(text), place });
        }
        Value::Bool(false) => Some(Vec::new()),
        Value::String(text) => Some(vec![text]),
        Value::Array(items) if !items.is_empty() => items.iter().map(|it| it.as_str().map(str::to_owned)).collect(),
        _ => None,
    };
    let parsed = match texts.filter(|texts| texts.iter().all(|text| text.starts_with("SCRAM-"))) {
        Some(texts) => credential::parse_all(&texts).map_err(|error| error.to_string()),
        None => Err("a file has no password in clear; write a reference such as \"${env:NAME}\" or \
                     \"${file:/path}\", or the credentials that `millrace user hash` prints"
            .to_owned()),
    };
    let value = Password::Credentials(parsed.map_err(|reason| section.complain("password", reason)).ok()?);
    Some(Located { value, place })
}

fn read_acls(root: &Section<'_, '_>, section: &Section<'_, '_>, principal: &str) -> BTreeSet<Acl> {
    let names = |key, kind| each(section, key, |name| Resources::parse(kind, name));
    let rights = Rights {
        produce: names("produce", ResourceType::Topic),
        consume: names("consume", ResourceType::Topic),
        groups: names("groups", ResourceType::Group),
        transactional_ids: names("transactional-ids", ResourceType::TransactionalId),
        is_admin: section.is_on("admin"),
    };
    let mut acls = rights.acls(principal);
    for (key, permission) in [("allow", Permission::Allow), ("deny", Permission::Deny)] {
        for table in root.tables(key) {
            let room = MOST_ACLS.saturating_sub(acls.len());
            acls.extend(read_rule(&table, principal, permission, room));
            table.finish();
        }
    }
    acls
}

/// Reads one `[[allow]]` or `[[deny]]`.
fn read_rule(table: &Section<'_, '_>, principal: &str, permission: Permission, room: usize) -> Vec<Acl> {
    table.require("operation", "missing: write for example operation = [\"read\", \"describe\"]");
    let operations = each(table, "operation", rights::operation);
    let (mut resources, mut is_named) = (Vec::new(), false);
    for (key, kind) in rights::RESOURCE_TYPES {
        if kind == ResourceType::Cluster {
            let is_meant = table.is_on(key);
            resources.extend(is_meant.then(Resources::cluster));
            is_named |= is_meant;
        } else {
            resources.extend(each(table, key, |name| Resources::parse(kind, name)));
            is_named |= table.has(key);
        }
    }
    if !is_named {
        table.complain_of_table("missing: name a resource, for example topic = \"orders\" or cluster = true");
    }
    let hosts = if table.has("host") { each(table, "host", rights::host) } else { vec!["*".to_owned()] };
    for key in rights::RESOURCE_TYPES.map(|(key, _)| key).into_iter().chain(["operation", "host"]) {
        // A rule that denies nothing must not look like one that does.
        if table.json(key).is_some_and(|list| list.value.as_array().is_some_and(Vec::is_empty)) {
            table.complain(key, "the list is empty");
        }
    }
    if operations.len().saturating_mul(resources.len()).saturating_mul(hosts.len()) > room {
        table.complain_of_table(format!("the file makes more than {MOST_ACLS} ACLs; use prefixes such as \"logs-*\""));
        return Vec::new();
    }
    rights::check_operations(&operations, &resources).unwrap_or_else(|error| table.complain("operation", error));
    rights::acls(principal, permission, &operations, &resources, &hosts)
}

/// Reads a string or a list of strings, and parses each.
fn each<T, E: Display>(section: &Section<'_, '_>, key: &'static str, parse: impl Fn(&str) -> Result<T, E>) -> Vec<T> {
    let is_list = section.json(key).is_some_and(|found| found.value.is_array());
    let texts = if is_list { section.texts(key) } else { section.one_or_more_texts(key) };
    let texts = texts.map(|texts| texts.value).unwrap_or_default();
    texts.iter().filter_map(|text| parse(text).map_err(|error| section.complain(key, error)).ok()).collect()
}

fn read_quotas(section: &Section<'_, '_>, is_of_address: bool) -> BTreeMap<String, Quota> {
    let read = |(key, of_kafka): (&'static str, &str)| {
        let value = section.json(key)?.value;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let parsed = quota::parse(of_kafka, &format!("{text:.100}"), is_of_address);
        Some((of_kafka.to_owned(), parsed.map_err(|reason| section.complain(key, reason)).ok()?))
    };
    quota::KEYS.into_iter().filter_map(read).into_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_as_editors_save_it_reads_like_a_clean_one() {
        let read = |text: &str| parse_access(&[SourceFile { file: "a".to_owned(), text: text.to_owned() }]).unwrap();
        let clean = "[user]\nname = \"a\"\nproduce = \"b\"\n";
        assert_eq!(read(clean)[0].acls.len(), 3);
        for text in [format!("\u{feff}{clean}"), clean.replace('\n', "\r\n"), clean.trim_end().to_owned()] {
            assert_eq!(read(&text), read(clean), "{text:?}");
        }
    }

    #[test]
    fn two_files_cannot_describe_one_user() {
        let file = |name: &str| SourceFile { file: name.to_owned(), text: "[user]\nname = \"a\"\n".to_owned() };
        let problems = parse_access(&[file("one.toml"), file("two.toml")]).unwrap_err();
        assert_eq!(problems.to_string(), "two.toml:2: user.name: one.toml already describes it");
    }
}
