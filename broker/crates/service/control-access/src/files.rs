//! Plans access files. An apply removes the ACLs, roles and quotas that an earlier file of the subject has set and this one lacks.
//! All others stay, and so does a password. Nothing changes for a subject without a file.

use super::differences::bare;
use super::{AccessService, needed_right};
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource, rights, scram};
use millrace_api::KeptValue;
use millrace_config::credential::Credentials;
use millrace_config::{Problem, Problems, quota};
use millrace_control::ControlError;
use millrace_control_plan::Plan;
use millrace_files::Located;
use millrace_files::access::rights::{operation_name, show_rule};
use millrace_files::access::{AccessFile, Password, parse_access};
use millrace_files::topic::SourceFile;
use millrace_metadata::security::{Acl, AclFilter, ScramMechanism, Security, SecurityChange, Subject};
use millrace_metadata::{FileSubject, Image};
use millrace_model::{IntoOrdered as _, Message, message};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl AccessService {
    /// Adds the differences of the access files, and the commands that remove them, to a plan.
    pub fn plan_access<'a>(
        &'a self,
        caller: &'a Caller,
        files: &'a [SourceFile],
        image: &'a Image,
        plan: &'a mut Plan,
    ) -> BoxFuture<'a, Result<(), ControlError>> {
        Box::pin(async move {
            let (files, security) = (parse_access(files).map_err(Problems::of_request)?, image.security());
            files.iter().try_for_each(|file| self.authorize_comparison(caller, file))?;
            if self.guard.may(caller, Operation::Describe, Resource::CLUSTER) {
                let named = files.iter().map(|file| &file.subject.value).into_set();
                let unnamed = security.described.iter().filter(|it| !named.contains(it) && security.knows(it));
                // The file of the first administrator is in the directory of a node.
                let is_admin = |it: &Subject| matches!(it, Subject::User(name) if self.guard.authorizer().is_super_user(&format!("User:{name}")));
                plan.unnamed_access = unnamed.filter(|it| !is_admin(it)).map(Subject::to_string).collect();
            }
            if files.is_empty() {
                return Ok(());
            }
            let mut acls = BTreeMap::<String, BTreeSet<Acl>>::new();
            for acl in security.acls.all() {
                acls.entry(acl.rule.principal.clone()).or_default().insert(acl);
            }
            let (mut changes, mut problems) = (Vec::new(), Vec::new());
            for file in &files {
                let Located { value: subject, place } = &file.subject;
                problems.extend(file.acls.iter().find_map(|acl| acl.check().err()).map(|it| place.problem(it)));
                let present = subject.principal().and_then(|principal| acls.remove(&principal)).unwrap_or_default();
                changes.extend(of_file(file, &present, image, &mut plan.kept));
                if let (Subject::User(name), Some(password)) = (subject, &file.password) {
                    match self.credentials(password, security.users.get(name).cloned().unwrap_or_default()).await {
                        Ok(wanted) => changes.extend(of_credentials(name, &wanted, security)),
                        Err(problem) => problems.push(problem),
                    }
                }
                let described = SecurityChange::SetDescribed(subject.clone(), true);
                if self.guard.may(caller, needed_right(&described), Resource::CLUSTER) {
                    plan.commands.extend(image.noting_file(FileSubject::Access(subject.clone()), &values_of(file)));
                    changes.extend((!security.described.contains(subject)).then_some(described));
                }
            }
            Problems::check(problems)?;
            let Plan { differences, commands, warnings, .. } = self.review(caller, image, changes)?;
            plan.differences.extend(differences);
            plan.commands.extend(commands);
            plan.warnings.extend(warnings);
            Ok(())
        })
    }

    /// Decides whether a file may be compared with the metadata. The result shows whether its password is the stored one.
    fn authorize_comparison(&self, caller: &Caller, file: &AccessFile) -> Result<(), ControlError> {
        let is_quota = matches!(file.subject.value, Subject::Quota(_));
        let needed = [
            (Operation::Describe, !is_quota),
            (Operation::DescribeConfigs, is_quota || !file.quotas.is_empty()),
            (Operation::Alter, file.password.is_some()),
        ];
        for (operation, _) in needed.into_iter().filter(|(_, is_needed)| *is_needed) {
            self.guard.authorize(caller, operation, Resource::CLUSTER)?;
        }
        let Some(Located { value: Password::Reference(reference), .. }) = &file.password else { return Ok(()) };
        self.guard.require(caller, &rights::of_settings(&[("password".to_owned(), reference.clone())].into()))
    }

    /// Returns the credentials of a password. Stored ones that were made from it are kept, so that it is no difference.
    async fn credentials(
        &self,
        password: &Located<Password>,
        stored: Arc<Credentials>,
    ) -> Result<Credentials, Problem> {
        let problem = |reason: Message| password.place.problem(reason);
        let reference = match &password.value {
            Password::Credentials(ready) => return Ok(ready.clone()),
            Password::Reference(reference) => reference,
        };
        let (connectors, io) = self
            .connectors
            .as_ref()
            .zip(self.io.as_ref())
            .ok_or_else(|| problem("this node reads no secrets".into()))?;
        let secret = connectors.read_secret(reference).await.map_err(|error| problem(Message::of(&error)))?;
        // A file has been decoded, but a variable that was filled from one still has its byte order mark.
        let secret = text_lines::text_without_mark(&secret).to_owned();
        if secret.is_empty() || secret.contains(['\n', '\r']) {
            return Err(problem(message!("{reference} is empty or has several lines")));
        }
        let salts = ScramMechanism::ALL.map(|mechanism| (mechanism, scram::random_text(&*self.random)));
        let derive = move |(mechanism, salt): (ScramMechanism, String)| {
            let kept = stored.get(&mechanism).filter(|it| scram::is_password_of(mechanism, it, secret.as_bytes()));
            let new = || scram::credential(mechanism, secret.as_bytes(), salt.as_bytes(), scram::DEFAULT_ITERATIONS);
            (mechanism, kept.cloned().unwrap_or_else(new))
        };
        io.compute(move || salts.map(derive).into()).await.map_err(|error| problem(Message::of(&error)))
    }
}

/// Returns the key under which an ACL is noted.
fn acl_key(acl: &Acl) -> String {
    format!("{}: {}", show_rule(acl), operation_name(acl.rule.operation))
}

/// Returns the ACLs, roles and quotas of a file as the metadata notes them. ACLs and roles have no value.
fn values_of(file: &AccessFile) -> BTreeMap<String, String> {
    let keys = file.acls.iter().map(acl_key).chain(file.roles.iter().cloned());
    let quotas = file.quotas.iter().map(|(key, value)| (key.clone(), value.get().to_string()));
    keys.map(|key| (key, String::new())).chain(quotas).into_map()
}

/// Returns the changes of ACLs, roles and quotas, and adds those that stay to `kept`. `present` are the ACLs of the subject.
fn of_file(
    file: &AccessFile,
    present: &BTreeSet<Acl>,
    image: &Image,
    kept: &mut Vec<KeptValue>,
) -> Vec<SecurityChange> {
    let security = image.security();
    let subject = &file.subject.value;
    let noted = FileSubject::Access(subject.clone());
    let mut keep = |what: &str, value: &str| {
        kept.push(KeptValue { topic: subject.to_string(), what: what.to_owned(), value: value.to_owned() });
    };
    let mut changes = Vec::new();

    let mut revoked = Vec::new();
    for acl in present.difference(&file.acls) {
        if image.is_from_file(&noted, &acl_key(acl), "") {
            revoked.push(AclFilter::exactly(acl));
        } else {
            keep(&show_rule(acl), operation_name(acl.rule.operation));
        }
    }
    changes.extend((!revoked.is_empty()).then_some(SecurityChange::DeleteAcls(revoked)));
    let new: Vec<_> = file.acls.difference(present).cloned().collect();
    changes.extend((!new.is_empty()).then_some(SecurityChange::CreateAcls(new)));

    if let Some(principal) = subject.principal() {
        let mut roles = file.roles.clone();
        for role in security.roles_of(&principal) {
            if !image.is_from_file(&noted, role, "") && roles.insert(role.to_owned()) {
                keep("roles", bare(role));
            }
        }
        if !security.roles_of(&principal).eq(&roles) {
            changes.push(SecurityChange::SetRoles { principal, roles });
        }
    }

    if let Some(entity) = subject.entity() {
        let stored = security.quotas.get(&entity).cloned().unwrap_or_default();
        let mut quotas = file.quotas.clone();
        for (key, value) in stored.iter().filter(|(key, _)| !file.quotas.contains_key(*key)) {
            if !image.is_from_file(&noted, key, &value.get().to_string()) {
                quotas.insert(key.clone(), *value);
                let (name, text) = quota::show(key, value.get());
                keep(name, &text);
            }
        }
        let set = stored.keys().chain(quotas.keys()).map(|key| (key.clone(), quotas.get(key).copied()));
        changes.extend((*stored != quotas).then(|| SecurityChange::SetQuotas { entity, set: set.into_map() }));
    }
    changes
}

/// Returns the changes after which a user has exactly these credentials.
pub(super) fn of_credentials(user: &str, wanted: &Credentials, security: &Security) -> Vec<SecurityChange> {
    let differs = |it: &ScramMechanism| security.users.get(user).and_then(|own| own.get(it)) != wanted.get(it);
    let changed = ScramMechanism::ALL.into_iter().filter(differs);
    Security::credential_changes(user, changed.map(|mechanism| (mechanism, wanted.get(&mechanism).cloned())).into_map())
}
