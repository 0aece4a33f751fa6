//! The table of the registry's routes.

use super::bodies::{
    ClusterScope, CompatibilityAnswer, ConfigChange, ContextId, ModeAnswer, ModeChange, Posted, RegistryRelease, Shown,
    SubjectVersion,
};
use super::review::{self, RegistrationPlan, SubjectStatus};
use super::{Answer, RegistryCall, cluster_id, ids, release, settings, subjects, types};
use crate::SchemaService;
use millrace_http::schemas::IN_CONTEXT;
use millrace_http::{Api, Content, Endpoint, Handler, IntoResponse, Method, Parameter, Route, Rule};
use millrace_metadata::schemas::SubjectConfig;
use std::sync::Arc;

const PAGE: [Parameter; 2] = [
    Parameter::of::<u32>("offset", "The number of entries that are skipped."),
    Parameter::of::<i32>("limit", "The maximum number of entries in the response, if it is positive."),
];
const FORM: [Parameter; 2] = [
    Parameter::of::<String>("format", "`resolved` for Avro with its references, or `serialized` for Protobuf."),
    Parameter::of::<String>("referenceFormat", "With `qualified`, the subjects of references have their contexts."),
];
const DELETED: Parameter = Parameter::of::<bool>("deleted", "Includes what is soft-deleted.");
const DELETED_ONLY: Parameter = Parameter::of::<bool>("deletedOnly", "Lists only what is soft-deleted.");
const PREFIX: Parameter = Parameter::of::<String>("subjectPrefix", "Only the subjects that begin with this text.");
const SUBJECT: Parameter = Parameter::of::<String>("subject", "A subject that gives the context of the id.");
const NORMALIZE: Parameter = Parameter::of::<bool>("normalize", "Normalizes the schema first.");
const CASCADE: Parameter = Parameter::of::<bool>("cascade", "Soft-deletes although other schemas have references.");
const PERMANENT: Parameter = Parameter::of::<bool>("permanent", "Permanently removes what is soft-deleted.");
const EXPECT: Parameter = Parameter::of::<String>("expect", "The `revision` that the subject must still have.");
const INHERITS: Parameter = Parameter::of::<bool>("defaultToGlobal", "Answers with what is inherited, too.");
/// The text of a schema is sent under the registry's media types, even if it is not JSON.
const TEXT: Content = Content::of("application/json");

fn route<F>(
    service: &Arc<SchemaService>,
    method: Method,
    path: &'static str,
    handler: fn(RegistryCall) -> F,
    summary: &'static str,
) -> Route
where
    F: Future<Output = Answer> + Send + 'static,
{
    let service = Arc::clone(service);
    let handler = move |call| Box::pin(handler(RegistryCall { service: Arc::clone(&service), call })) as _;
    route_to(method, path, Box::new(handler), summary)
}

/// The part of [`route`] that is compiled only once.
fn route_to(method: Method, path: &'static str, handler: Handler<super::RestError>, summary: &'static str) -> Route {
    let invalid = |_| super::RestError::invalid("the path is not UTF-8 after its decoding").into_response();
    Route::new(method, path, Endpoint::new(Rule::Each, handler).on_invalid_path(invalid), summary).of(Api::Registry)
}

pub(super) fn routes(service: &Arc<SchemaService>) -> Vec<Route> {
    let scopes =
        [of_settings(service, "/config", "/mode"), of_settings(service, "/config/{subject}", "/mode/{subject}")];
    [of_subjects(service), of_versions(service), of_schemas(service), of_registry(service)]
        .into_iter()
        .chain(scopes)
        .flatten()
        .collect()
}

fn of_subjects(service: &Arc<SchemaService>) -> Vec<Route> {
    let search = Parameter::of::<String>("search", "Only the subjects that contain this text, in upper or lower case.");
    let properties = [
        Parameter::of::<Vec<String>>("key", "The keys of properties in the metadata."),
        Parameter::of::<Vec<String>>("value", "Their values, in the same order."),
    ];
    let check = |path, summary| {
        route(service, Method::POST, path, subjects::check, summary)
            .parameters([NORMALIZE, Parameter::of::<bool>("verbose", "Lists the reasons.")])
            .takes(Content::json::<Posted>())
            .returns(Content::json::<CompatibilityAnswer>())
    };
    vec![
        route(service, Method::GET, "/subjects", subjects::list, "Lists the subjects")
            .parameters([PREFIX, search, DELETED, DELETED_ONLY])
            .parameters(PAGE)
            .counted()
            .returns(Content::json::<Vec<String>>()),
        route(service, Method::POST, "/subjects/{subject}", subjects::look_up, "Finds the version that has a schema")
            .parameters([NORMALIZE, DELETED])
            .takes(Content::json::<Posted>())
            .returns(Content::json::<Shown<'_>>()),
        route(service, Method::DELETE, "/subjects/{subject}", subjects::delete, "Deletes all versions, and lists them")
            .parameters([PERMANENT, CASCADE, EXPECT])
            .returns(Content::json::<Vec<i32>>()),
        route(
            service,
            Method::GET,
            "/subjects/{subject}/metadata",
            subjects::with_properties,
            "Finds a version by properties",
        )
        .parameters(properties)
        .parameters([DELETED])
        .returns(Content::json::<Shown<'_>>()),
        check(
            "/compatibility/subjects/{subject}/versions",
            "Compares a schema with the versions that the level demands",
        ),
        check("/compatibility/subjects/{subject}/versions/{version}", "Compares a schema with one version"),
        route(service, Method::GET, "/v1/subjects/{subject}", review::status, "Returns the topics of a subject")
            .returns(Content::json::<SubjectStatus>()),
        route(service, Method::POST, "/v1/subjects/{subject}/plan", review::plan, "Says what a registration would do")
            .parameters([NORMALIZE])
            .takes(Content::json::<Posted>())
            .returns(Content::json::<RegistrationPlan>()),
    ]
}

fn of_versions(service: &Arc<SchemaService>) -> Vec<Route> {
    let (all, one) = ("/subjects/{subject}/versions", "/subjects/{subject}/versions/{version}");
    let (text, referrers) =
        ("/subjects/{subject}/versions/{version}/schema", "/subjects/{subject}/versions/{version}/referencedby");
    let marks = Parameter::of::<bool>("deletedAsNegative", "Includes soft-deleted versions as negative numbers.");
    vec![
        route(service, Method::GET, all, subjects::versions, "Lists the versions of a subject")
            .parameters([DELETED, DELETED_ONLY, marks])
            .parameters(PAGE)
            .returns(Content::json::<Vec<i32>>()),
        route(service, Method::POST, all, subjects::register, "Registers a schema")
            .parameters([NORMALIZE, Parameter::of::<bool>("force", "Skips the check of compatibility."), EXPECT])
            .takes(Content::json::<Posted>())
            .returns(Content::json::<Shown<'_>>()),
        route(service, Method::GET, one, subjects::version, "Returns a version, or the latest")
            .parameters([DELETED])
            .parameters(FORM)
            .returns(Content::json::<Shown<'_>>()),
        route(service, Method::DELETE, one, subjects::delete_version, "Deletes a version, and returns its number")
            .parameters([PERMANENT, CASCADE, EXPECT])
            .returns(Content::json::<Option<i32>>()),
        route(service, Method::GET, text, subjects::text, "Returns the text of a version")
            .parameters([DELETED])
            .parameters(FORM)
            .returns(TEXT),
        route(
            service,
            Method::GET,
            referrers,
            subjects::referrers,
            "Lists the ids of the schemas that refer to a version",
        )
        .parameters([DELETED])
        .parameters(PAGE)
        .returns(Content::json::<Vec<i32>>()),
    ]
}

fn of_schemas(service: &Arc<SchemaService>) -> Vec<Route> {
    let filters = [
        Parameter::of::<bool>("latestOnly", "Only the latest version of each subject."),
        Parameter::of::<bool>("aliases", "Includes the subjects for which aliases with the prefix stand."),
        Parameter::of::<String>("ruleType", "Only the versions with a rule of this type."),
    ];
    vec![
        route(service, Method::GET, "/schemas", ids::list, "Lists up to 1,000 versions")
            .parameters([PREFIX, DELETED])
            .parameters(filters)
            .parameters(PAGE)
            .returns(Content::json::<Vec<Shown<'_>>>()),
        route(service, Method::GET, "/schemas/ids/{id}", ids::schema, "Returns the schema with an id")
            .parameters([SUBJECT, Parameter::of::<bool>("fetchMaxId", "Adds the highest id of the context.")])
            .parameters(FORM)
            .returns(Content::json::<Shown<'_>>()),
        route(service, Method::GET, "/schemas/ids/{id}/schema", ids::text, "Returns the text of the schema with an id")
            .parameters([SUBJECT])
            .parameters(FORM)
            .returns(TEXT),
        route(
            service,
            Method::GET,
            "/schemas/ids/{id}/subjects",
            ids::subjects,
            "Lists the subjects that have a schema",
        )
        .parameters([SUBJECT, DELETED])
        .parameters(PAGE)
        .returns(Content::json::<Vec<String>>()),
        route(
            service,
            Method::GET,
            "/schemas/ids/{id}/versions",
            ids::versions,
            "Lists the versions that have a schema",
        )
        .parameters([SUBJECT, DELETED])
        .parameters(PAGE)
        .returns(Content::json::<Vec<SubjectVersion<'_>>>()),
        route(service, Method::GET, "/schemas/guids/{guid}", ids::with_guid, "Returns the schema with a GUID")
            .parameters(FORM)
            .returns(Content::json::<Shown<'_>>()),
        route(
            service,
            Method::GET,
            "/schemas/guids/{guid}/ids",
            ids::of_guid,
            "Lists the ids of a schema in all contexts",
        )
        .returns(Content::json::<Vec<ContextId>>()),
    ]
}

/// Without a subject, the routes are about the default context.
fn of_settings(service: &Arc<SchemaService>, config: &'static str, mode: &'static str) -> Vec<Route> {
    vec![
        route(service, Method::GET, config, settings::config, "Returns a config")
            .parameters([INHERITS])
            .returns(Content::json::<SubjectConfig>()),
        route(service, Method::PUT, config, settings::set_config, "Changes the fields of a config that the body has")
            .parameters([EXPECT])
            .takes(Content::json::<ConfigChange>())
            .returns(Content::json::<ConfigChange>()),
        route(service, Method::DELETE, config, settings::delete_config, "Deletes a config, and returns it")
            .returns(Content::json::<SubjectConfig>()),
        route(service, Method::GET, mode, settings::mode, "Returns a mode")
            .parameters([INHERITS])
            .returns(Content::json::<ModeAnswer>()),
        route(service, Method::PUT, mode, settings::set_mode, "Sets a mode")
            .parameters([Parameter::of::<bool>("force", "Sets the mode IMPORT although there are subjects.")])
            .takes(Content::json::<ModeChange>())
            .returns(Content::json::<ModeAnswer>()),
        route(service, Method::DELETE, mode, settings::delete_mode, "Deletes a mode, and returns it")
            .parameters([Parameter::of::<bool>("recursive", "Also deletes the modes of the context's subjects.")])
            .returns(Content::json::<ModeAnswer>()),
    ]
}

fn of_registry(service: &Arc<SchemaService>) -> Vec<Route> {
    vec![
        route(service, Method::GET, "/contexts", settings::contexts, "Lists the contexts")
            .parameters([Parameter::of::<String>("contextPrefix", "Only the contexts that begin with this text.")])
            .parameters(PAGE)
            .returns(Content::json::<Vec<String>>()),
        route(service, Method::DELETE, IN_CONTEXT, settings::delete_context, "Deletes an empty context"),
        route(service, Method::GET, "/schemas/types", types, "Lists the formats of schemas")
            .returns(Content::json::<Vec<String>>()),
        route(service, Method::GET, "/v1/metadata/id", cluster_id, "Returns the id of the cluster")
            .returns(Content::json::<ClusterScope>()),
        route(service, Method::GET, "/v1/metadata/version", release, "Returns the version of the registry's API")
            .returns(Content::json::<RegistryRelease>()),
    ]
}
