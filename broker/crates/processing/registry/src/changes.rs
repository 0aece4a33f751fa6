//! The operations that change the registry.

use crate::handle::Lane;
use crate::prepare::{CONTRACT_BYTES, check_size, check_subject};
use crate::reader::has_defaults;
use crate::relatives::relatives;
use crate::{Prepared, Reader, Registration, Registry, RegistryError, contract, prepare};
use futures::future::BoxFuture;
use millrace_access::Operation::{AlterConfigs, Delete, Write};
use millrace_access::{Caller, Event, Operation};
use millrace_cluster::ProposeError;
use millrace_metadata::schemas::{
    Mode, NewVersion, SchemaChange, SchemaRefusal, StoredSchema, SubjectConfig, Version, context_scope, qualify, split,
};
use millrace_metadata::{ApplyError, Command, Image, Response};
use millrace_model::message;
use millrace_schema::{Kin, Subject};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time for which a change is repeated while others come first.
const CONTENTION: Duration = Duration::from_secs(20);
/// The time that a change waits for the other brokers to have it. One that takes longer catches up when it misses something.
const PROPAGATION: Duration = Duration::from_millis(250);

impl Reader<'_> {
    /// Who may only read a version can register it again, so that a serializer needs no WRITE on the subjects to which it refers.
    fn prepare(&self, request: &Registration, time: i64) -> Result<Prepared, RegistryError> {
        let (rights, subject) = (&self.rights, self.rights.subject(&request.subject));
        if !rights.may(Write, &subject) && !rights.sees(&subject) {
            rights.require(Write, &subject)?;
        }
        rights.require_references(&subject, &request.references)?;
        let outcome =
            prepare(rights.image, self.parser, &Registration { subject: subject.clone(), ..request.clone() }, time);
        if !matches!(&outcome, Ok(Prepared::Existing(version)) if rights.reads_version(version)) {
            rights.require(Write, &subject)?;
            if request.force {
                rights.require(AlterConfigs, &subject)?;
            }
            // The ids belong to the whole context.
            if request.id.is_some() {
                rights.require(AlterConfigs, &context_scope(&subject))?;
            }
        }
        outcome
    }
}

fn stored(NewVersion { subject, definition, guid, time, .. }: NewVersion, id: i32, number: i32) -> Version {
    let schema = Arc::new(StoredSchema { context: split(&subject).0.into(), id, guid, definition });
    Version { subject: subject.into(), number, schema, time, is_deleted: false }
}

fn unexpected(response: &Response) -> RegistryError {
    RegistryError::Unavailable(message!("the controller has answered with {response:?}"))
}

impl Registry {
    /// Does [`prepare`] for a caller, on a thread that may block. The image can be a copy with the earlier commands of a plan.
    ///
    /// # Errors
    /// Fails like [`prepare`], or if the caller lacks a right.
    pub fn prepare<'a>(
        &'a self,
        caller: &'a Caller,
        image: &'a Image,
        request: Registration,
    ) -> BoxFuture<'a, Result<Prepared, RegistryError>> {
        Box::pin(async move {
            let time = self.0.clock.now().get();
            self.run(Lane::Checks, (Arc::new(image.clone()), caller), move |reader| reader.prepare(&request, time))
                .await
        })
    }

    /// Makes a schema a version of a subject, unless it is one, and returns that version.
    ///
    /// # Errors
    /// Fails like [`Self::prepare`]. After [`RegistryError::Unavailable`] the version may exist.
    pub fn register<'a>(
        &'a self,
        caller: &'a Caller,
        request: Registration,
    ) -> BoxFuture<'a, Result<Version, RegistryError>> {
        Box::pin(async move {
            let (request, deadline, mut turn) = (Arc::new(request), Instant::now() + CONTENTION, None);
            loop {
                let (asked, time) = (Arc::clone(&request), self.0.clock.now().get());
                let new = match self.run_current(Lane::Checks, caller, move |it| it.prepare(&asked, time)).await? {
                    Prepared::Existing(version) => return Ok(version),
                    Prepared::New(new) => new,
                };
                let may_repeat = || Instant::now() < deadline;
                match self.0.cluster.propose(Command::Schemas(SchemaChange::Register(new.clone()))).await {
                    Ok(Response::SchemaVersion { id, version }) => {
                        drop(turn);
                        self.announce(caller, "register schema", &new.subject).await;
                        return Ok(stored(*new, id, version));
                    }
                    Ok(response) => return Err(unexpected(&response)),
                    Err(ProposeError::Refused(ApplyError::ConfigChanged)) if may_repeat() => {
                        if turn.is_none() {
                            turn = Some(self.0.contended.lock().await);
                        }
                    }
                    // If it has taken effect, the next round finds the version, or is refused for its basis.
                    Err(ProposeError::Unknown { .. }) if request.version.is_none() && may_repeat() => {
                        self.catch_up().await?
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        })
    }

    /// Audits a change, and waits a moment for the other brokers, so that the client can read it from any of them.
    async fn announce(&self, caller: &Caller, action: &str, subject: &str) {
        self.0.authorizer.audit().record(Event::Change { caller, action, subject });
        tracing::info!(?caller, action, ?subject, "schema registry changed");
        let cluster = &self.0.cluster;
        drop(timeout(PROPAGATION + cluster.round_trip(), cluster.metadata_propagated()).await);
    }

    /// Requires a right on a subject or a context, and returns its stored name.
    fn authorize(&self, caller: &Caller, operation: Operation, scope: &str) -> Result<String, RegistryError> {
        let (image, scope) = (self.0.cluster.image(), qualify(".", scope));
        self.rights(&image, caller).require(operation, &scope)?;
        check_subject(&scope, true).map(|()| scope)
    }

    async fn commit(
        &self,
        caller: &Caller,
        action: &str,
        scope: &str,
        change: SchemaChange,
    ) -> Result<Response, ProposeError> {
        let response = self.0.cluster.propose(Command::Schemas(change)).await?;
        self.announce(caller, action, if scope.is_empty() { ":.:" } else { scope }).await;
        Ok(response)
    }

    /// Deletes a version (−1 is the latest), or all versions of a subject, and returns their numbers.
    ///
    /// # Errors
    /// Fails if a schema refers to one of them, or if a permanent deletion does not follow a soft one or takes a tag from another version.
    /// With `cascade`, references do not prevent a soft deletion.
    pub fn delete<'a>(
        &'a self,
        caller: &'a Caller,
        subject: &'a str,
        version: Option<i32>,
        permanent: bool,
        cascade: bool,
    ) -> BoxFuture<'a, Result<Vec<i32>, RegistryError>> {
        Box::pin(async move {
            let target = self.rights(&self.0.cluster.image(), caller).subject(subject);
            let subject = self.authorize(caller, Delete, &target)?;
            if let Some(number) = version.filter(|_| permanent) {
                self.check_links(&subject, number).await?;
            }
            let action = if permanent { "delete schemas permanently" } else { "delete schemas" };
            let change = match cascade && !permanent {
                true => SchemaChange::Withdraw { subject: subject.clone(), version },
                false => SchemaChange::Delete { subject: subject.clone(), version, permanent },
            };
            match self.commit(caller, action, &subject, change).await? {
                Response::DeletedVersions(numbers) => Ok(numbers),
                response => Err(unexpected(&response)),
            }
        })
    }

    /// Fails if a field has a tag only by way of this deleted version, which has the alias between its old and its new name.
    async fn check_links(&self, subject: &str, number: i32) -> Result<(), RegistryError> {
        let image = self.0.cluster.image();
        let Some(link) = image.schemas().version(subject, number).filter(|it| it.is_deleted) else { return Ok(()) };
        let (id, own) = (link.schema.id, Subject { name: &link.subject, prefix: None });
        let deleted = relatives(image.schemas(), Some(own), (&link.schema.context, id)).deleted;
        if !deleted.contains(&id) {
            return Ok(());
        }
        // A version that no longer parses has no tags, and must remain deletable.
        let versions = self.versions_in(&image, subject, usize::MAX).await.unwrap_or_default();
        let (kin, node) = (Kin { versions, deleted, ..Kin::default() }, Caller::Node(self.0.cluster.node_id()));
        let field = self.run(Lane::Checks, (Arc::clone(&image), &node), move |_| Ok(kin.field_linked_by(id))).await?;
        field.map_or(Ok(()), |field| {
            Err(RegistryError::NotPermitted(message!(
                "the field {field:.300} has a tag only because version {number} links its old and its new name, so it would no \
                 longer be hidden; first register a version that tags it, or delete the versions that have the tag"
            )))
        })
    }

    /// Changes the config of a subject or a context, and returns the new one. `edit` gets its own config, which may be empty.
    ///
    /// # Errors
    /// Fails like `edit`, or if the scope is read-only.
    pub async fn set_config<E: From<RegistryError>>(
        &self,
        caller: &Caller,
        scope: &str,
        edit: impl Fn(&mut SubjectConfig) -> Result<(), E>,
    ) -> Result<SubjectConfig, E> {
        let (scope, deadline) = (self.authorize(caller, AlterConfigs, scope)?, Instant::now() + CONTENTION);
        loop {
            let before = self.0.cluster.image().schemas().own_config(&scope).cloned();
            let mut config = before.clone().unwrap_or_default();
            edit(&mut config)?;
            check_size("the config", config.bytes(), CONTRACT_BYTES)?;
            config.default_rule_set.iter_mut().chain(&mut config.override_rule_set).try_for_each(contract::complete)?;
            let (before, after) = (before.map(Arc::new), Some(Arc::new(config.clone())));
            let change = SchemaChange::SetConfig { scope: scope.clone(), before, config: after };
            match self.commit(caller, "set schema config", &scope, change).await {
                Err(ProposeError::Refused(ApplyError::ConfigChanged)) if Instant::now() < deadline => {}
                outcome => return Ok(outcome.map(|_| config).map_err(RegistryError::from)?),
            }
        }
    }

    /// Removes the config of a subject or a context, and returns it.
    ///
    /// # Errors
    /// Fails if the scope has none, or is read-only.
    pub fn delete_config<'a>(
        &'a self,
        caller: &'a Caller,
        scope: &'a str,
    ) -> BoxFuture<'a, Result<SubjectConfig, RegistryError>> {
        Box::pin(async move {
            let scope = self.authorize(caller, AlterConfigs, scope)?;
            self.catch_up().await?;
            let before = self.0.cluster.image().schemas().own_config(&scope).cloned();
            if before.is_none() && !has_defaults(&scope) {
                return Err(SchemaRefusal::UnknownSubject { subject: scope }.into());
            }
            let change =
                SchemaChange::SetConfig { scope: scope.clone(), before: before.clone().map(Arc::new), config: None };
            self.commit(caller, "delete schema config", &scope, change).await?;
            Ok(before.unwrap_or_default())
        })
    }

    /// Sets or removes the mode of a subject or a context.
    ///
    /// # Errors
    /// Without `force`, [`Mode::Import`] fails if the scope has versions that are not deleted.
    pub fn set_mode<'a>(
        &'a self,
        caller: &'a Caller,
        scope: &'a str,
        mode: Option<Mode>,
        force: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            let scope = self.authorize(caller, AlterConfigs, scope)?;
            self.commit(caller, "set schema mode", &scope, SchemaChange::SetMode { scope: scope.clone(), mode, force })
                .await?;
            Ok(())
        })
    }

    /// Removes the mode of a subject or a context, and returns it. With `recursive`, the subjects of a context also lose theirs.
    ///
    /// # Errors
    /// Without `recursive`, it fails if the scope has no mode.
    pub fn delete_mode<'a>(
        &'a self,
        caller: &'a Caller,
        scope: &'a str,
        recursive: bool,
    ) -> BoxFuture<'a, Result<Option<Mode>, RegistryError>> {
        Box::pin(async move {
            let scope = self.authorize(caller, AlterConfigs, scope)?;
            self.catch_up().await?;
            let before =
                self.0.cluster.image().schemas().own_mode(&scope).or(has_defaults(&scope).then_some(Mode::Readwrite));
            let change = match (recursive, before) {
                (true, _) => SchemaChange::ClearModes { scope: scope.clone() },
                (false, Some(_)) => SchemaChange::SetMode { scope: scope.clone(), mode: None, force: false },
                (false, None) => return Err(SchemaRefusal::UnknownSubject { subject: scope }.into()),
            };
            self.commit(caller, "delete schema mode", &scope, change).await?;
            Ok(before)
        })
    }

    /// Takes a context such as `.eu` off the list.
    ///
    /// # Errors
    /// Fails if it has versions, even soft-deleted ones.
    pub fn delete_context<'a>(
        &'a self,
        caller: &'a Caller,
        context: &'a str,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            let scope = self.authorize(caller, Delete, &qualify(context, ""))?;
            let change = SchemaChange::DeleteContext { context: split(&scope).0.to_owned() };
            self.commit(caller, "delete schema context", &scope, change).await?;
            Ok(())
        })
    }
}
