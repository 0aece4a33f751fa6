//! DescribeClientQuotas (48), versions 0 and 1: returns the quotas of the entities that match a filter (KIP-546).

use super::errors::Failure;
use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_metadata::security::QuotaEntity;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use millrace_protocol::messages::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

/// The types of a match: the given name, the default, and any of the two.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

pub(super) fn handle(cx: RequestContext, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    let response = DescribeClientQuotasResponse::default();
    let checked = cx.check_cluster(Operation::DescribeConfigs).and_then(|()| check(&request.components));
    if let Err((code, reason)) = checked {
        return response.with_error_code(code.code()).with_error_message(Some(text(reason))).with_entries(None);
    }
    let image = cx.server.cluster.image();
    let entries =
        image.security().quotas.iter().filter(|(entity, _)| matches(&request, entity)).map(|(entity, values)| {
            let part = |(kind, name): (&str, Option<&str>)| {
                EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
            };
            let values =
                values.iter().map(|(key, value)| ValueData::default().with_key(text(key)).with_value(value.get()));
            EntryData::default().with_entity(entity.parts().map(part).collect()).with_values(values.collect())
        });
    response.with_entries(Some(entries.collect()))
}

fn check(components: &[ComponentData]) -> Result<(), Failure> {
    let invalid = |reason: &str| Err((ErrorCode::InvalidRequest, reason.to_owned()));
    let mut kinds = Vec::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.");
        } else if kinds.contains(&kind) {
            return invalid(&format!("Entity type {kind} cannot appear more than once in the filter."));
        } else if !["user", "client-id", "ip"].contains(&kind) {
            return Err((ErrorCode::UnsupportedVersion, format!("Unsupported entity type {kind:.100}")));
        }
        match (component.match_type, &component._match) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => kinds.push(kind),
            (EXACT, None) => return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null."),
            (DEFAULT, _) => return invalid("Request specified MATCH_TYPE_DEFAULT, but also specified a match string."),
            (SPECIFIED, _) => {
                return invalid("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.");
            }
            (other, _) => return invalid(&format!("Unknown match type {other}")),
        }
    }
    if kinds.len() > 1 && kinds.contains(&"ip") {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId \
             filter component.",
        );
    }
    Ok(())
}

fn matches(request: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has = |wanted: &ComponentData| {
        let mut parts = entity.parts().filter(|(kind, _)| *kind == wanted.entity_type.as_str());
        parts.any(|(_, name)| wanted.match_type == SPECIFIED || name == wanted._match.as_deref())
    };
    request.components.iter().all(has) && (!request.strict || entity.parts().count() == request.components.len())
}
