//! The routes below `/subjects` and `/compatibility`.

use super::bodies::{CompatibilityAnswer, Form, Shown, registration};
use super::review::check_revision;
use super::{Answer, RegistryCall};
use millrace_http::schemas::messages;
use millrace_http::{counted, json};
use millrace_metadata::schemas::{SchemaRefusal, Version};
use millrace_registry::{Deleted, RegistryError};

pub(super) async fn list(call: RegistryCall) -> Answer {
    let all = if call.segment("context").is_empty() { ":*:" } else { "" };
    let prefix = call.in_context(call.parameter("subjectPrefix").first().map_or(all, String::as_str))?;
    let (deleted, page) = (call.deleted_or_only()?, call.page()?);
    let search = call.text("search").to_lowercase();
    call.read(move |reader| {
        let mut all = reader.subjects(&prefix, deleted);
        all.retain(|subject| search.is_empty() || subject.to_lowercase().contains(&search));
        Ok(counted(all.len(), &page.of(all)))
    })
    .await
}

pub(super) async fn versions(call: RegistryCall) -> Answer {
    let (subject, page, marks) = (call.subject()?, call.page()?, call.flag("deletedAsNegative")?);
    let deleted = if marks { Deleted::With } else { call.deleted_or_only()? };
    let number = move |version: &Version| if marks && version.is_deleted { -version.number } else { version.number };
    call.read(move |reader| Ok(json(&page.of(reader.versions(&subject, deleted)?.into_iter().map(number))))).await
}

pub(super) async fn version(call: RegistryCall) -> Answer {
    let (subject, number, deleted, form) = (call.subject()?, call.version()?, call.deleted()?, Form::of(&call)?);
    call.read(move |reader| Ok(json(&form.version(reader, reader.version(&subject, number, deleted)?)?))).await
}

pub(super) async fn text(call: RegistryCall) -> Answer {
    let (subject, number, deleted, form) = (call.subject()?, call.version()?, call.deleted()?, Form::of(&call)?);
    call.read(move |reader| Ok(form.version(reader, reader.version(&subject, number, deleted)?)?.into_text())).await
}

pub(super) async fn referrers(call: RegistryCall) -> Answer {
    let (subject, number, deleted, page) = (call.subject()?, call.version()?, call.deleted()?, call.page()?);
    call.read(move |it| Ok(json(&page.of(it.referrers(it.version(&subject, number, Deleted::With)?, deleted))))).await
}

pub(super) async fn with_properties(call: RegistryCall) -> Answer {
    let (subject, deleted, form) = (call.subject()?, call.deleted()?, Form::of(&call)?);
    let properties: Vec<_> = call.parameter("key").into_iter().zip(call.parameter("value")).collect();
    call.read(move |it| Ok(json(&form.version(it, it.with_properties(&subject, &properties, deleted)?)?))).await
}

pub(super) async fn register(call: RegistryCall) -> Answer {
    let (request, form) = (registration(&call).await?, Form::of(&call)?);
    check_revision(&call).await?;
    let version = call.registry()?.register(&call.caller, request).await?;
    call.read(move |reader| Ok(json(&Shown { subject: None, ..form.version(reader, &version)? }))).await
}

pub(super) async fn look_up(call: RegistryCall) -> Answer {
    let (request, form) = (registration(&call).await?, Form::of(&call)?);
    let version = call.registry()?.look_up(&call.caller, request, call.deleted()?).await?;
    call.read(move |reader| Ok(json(&form.version(reader, &version)?))).await
}

pub(super) async fn check(call: RegistryCall) -> Answer {
    let (request, verbose) = (registration(&call).await?, call.flag("verbose")?);
    let number = if call.segment("version").is_empty() { None } else { Some(call.version()?) };
    let messages = match call.registry()?.check(&call.caller, request, number).await {
        Ok(conflict) => conflict.as_ref().map(messages).unwrap_or_default(),
        Err(
            error @ (RegistryError::InvalidSchema(_) | RegistryError::Refused(SchemaRefusal::UnknownReference { .. })),
        ) if verbose => {
            vec![error.to_string()]
        }
        Err(error) => return Err(error.into()),
    };
    Ok(json(&CompatibilityAnswer { is_compatible: messages.is_empty(), messages: verbose.then_some(messages) }))
}

pub(super) async fn delete(call: RegistryCall) -> Answer {
    let (subject, permanent) = (call.subject()?, call.flag("permanent")?);
    check_revision(&call).await?;
    Ok(json(&call.registry()?.delete(&call.caller, &subject, None, permanent, call.flag("cascade")?).await?))
}

pub(super) async fn delete_version(call: RegistryCall) -> Answer {
    let (subject, number, permanent) = (call.subject()?, call.version()?, call.flag("permanent")?);
    check_revision(&call).await?;
    Ok(json(
        &call.registry()?.delete(&call.caller, &subject, Some(number), permanent, call.flag("cascade")?).await?.first(),
    ))
}
