//! Access files.

use super::ExportedFile;
use millrace_config::quota;
use millrace_files::access::{parse_access, rights};
use millrace_files::topic::SourceFile;
use millrace_metadata::security::{Acl, Pattern, Permission, QuotaName, ResourceType, Security, Subject};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the file of a user, a role or an entity of quotas, with its ACLs. Returns `None` if no file can describe it, because
/// Kafka's tools accept names and ACLs that files refuse. A file would lack them.
pub fn access_file(security: &Security, subject: &Subject, acls: &BTreeSet<Acl>) -> Option<ExportedFile> {
    let mut file = head(subject);
    let roles = BTreeSet::from_iter(subject.principal().iter().flat_map(|it| security.roles_of(it)).map(str::to_owned));
    file.set("roles", Vec::from_iter(roles.iter().map(|role| role.strip_prefix("Group:").unwrap_or(role))));
    if matches!(subject, Subject::User(name) if security.users.contains_key(name)) {
        file.remark("the password is not exported; for another cluster, add password = \"${env:NAME}\"".to_owned());
    }
    let quotas = subject.entity().and_then(|entity| security.quotas.get(&entity).cloned()).unwrap_or_default();
    if matches!(subject, Subject::User(_)) && !quotas.is_empty() {
        file.table("[user.quota]");
    }
    for (key, text) in quotas.iter().map(|(key, value)| quota::show(key, value.get())) {
        file.set_text(key, &text);
    }
    write_acls(&mut file, acls);
    let read = parse_access(&[SourceFile { file: file.name.clone(), text: file.text.clone() }]).ok()?.pop()?;
    ((&read.subject.value, &read.acls, &read.roles, &read.quotas) == (subject, acls, &roles, &*quotas)).then_some(file)
}

fn head(subject: &Subject) -> ExportedFile {
    let (kind, name) = match subject {
        Subject::User(name) => ("user", name.clone()),
        Subject::Role(name) => ("role", name.clone()),
        Subject::Quota(_) => ("quota", subject.to_string().replacen("quota ", "", 1)),
    };
    let mut file = ExportedFile::new(kind, &name);
    file.table(&format!("[{kind}]"));
    let Subject::Quota(entity) = subject else {
        file.set("name", name);
        return file;
    };
    for (key, name) in [("user", &entity.user), ("client-id", &entity.client_id), ("ip", &entity.ip)] {
        let text = name.as_ref().map(|name| match name {
            QuotaName::Default => "*",
            QuotaName::Named(name) => name.as_str(),
        });
        file.set(key, text);
    }
    file
}

/// Writes one table for all resources of a type that have the same operations.
fn write_acls(file: &mut ExportedFile, acls: &BTreeSet<Acl>) {
    let mut operations = BTreeMap::<_, Vec<_>>::new();
    for Acl { resource, pattern, name, rule } in acls {
        let name = format!("{name}{}", if *pattern == Pattern::Prefixed { "*" } else { "" });
        let key = (rule.permission == Permission::Deny, *resource, rule.host.as_str(), name);
        operations.entry(key).or_default().push(rights::operation_name(rule.operation));
    }
    let mut tables = BTreeMap::<_, Vec<_>>::new();
    for ((denies, resource, host, name), operations) in operations {
        tables.entry((denies, resource, host, operations)).or_default().push(name);
    }
    for ((denies, resource, host, operations), names) in tables {
        file.table(if denies { "[[deny]]" } else { "[[allow]]" });
        file.set("operation", operations);
        match resource {
            ResourceType::Cluster => file.set("cluster", true),
            _ => file.set(rights::type_name(resource), names),
        }
        file.set("host", Some(host).filter(|host| *host != "*"));
    }
}
