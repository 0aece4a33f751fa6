//! ApiVersions (18), versions 0 to 5: lists the API keys and versions that the broker serves.
//!
//! A request in an unsupported version gets a response in version 0 with UNSUPPORTED_VERSION and the supported versions of
//! ApiVersions, so that the client can send it again (KIP-511). From version 3 on the client sends its name and version, and
//! the response lists features. Version 3 leaves out features that can have level 0, because Java clients 3.3 to 3.7 fail
//! on them (KAFKA-17492). In version 5 the client can name the cluster and the node that it expects, and is told to start
//! again from its bootstrap servers if the address now belongs to another (KIP-1242).

use super::{RequestContext, TABLE, encode};
use crate::service::{Answer, Call};
use millrace_metadata::{Feature, MetadataVersion};
use millrace_protocol::messages::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use millrace_protocol::{ApiKey, ErrorCode, StrBytes};

/// The features of Kafka 4.4 that always have their highest level, with their lowest and highest levels: eligible leader replicas
/// (KIP-966), groups of the new protocol (KIP-848), voters that can change (KIP-853), transactions with an epoch each (KIP-890).
pub(super) const FEATURES: &[(&str, i16, i16)] = &[
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("kraft.version", 0, 1),
    ("metadata.version", 7, 33),
    ("transaction.version", 0, 2),
];

/// The feature whose level is the version of Millrace's metadata. The levels of `metadata.version` stand for releases of Kafka.
pub(super) const METADATA_VERSION: &str = "millrace.metadata.version";

pub(super) fn handle(cx: RequestContext, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if cx.version >= 3 {
        let (name, version) = (&request.client_software_name, &request.client_software_version);
        if !is_software(name) || !is_software(version) {
            return ApiVersionsResponse::default().with_error_code(ErrorCode::InvalidRequest.code());
        }
        tracing::debug!(id = cx.connection.id, ?name, ?version, "the client named its software");
        cx.connection
            .software
            .get_or_init(|| (format!("{:.100}", name.as_str()), format!("{:.100}", version.as_str())));
    }
    if let Some(error) = misdirected(&cx, &request) {
        return ApiVersionsResponse::default().with_error_code(error.code());
    }
    let (cluster, image) = (&cx.server.cluster, cx.server.cluster.image());
    let is_announced = |key: &ApiKey| {
        !matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry)
            || image.subscriptions().next().is_some()
    };
    let mut keys: Vec<ApiVersion> = TABLE.iter().map(|api| api.key).filter(is_announced).map(line).collect();
    keys.sort_by_key(|key| key.api_key);
    let response = ApiVersionsResponse::default().with_api_keys(keys);
    if cx.version < 3 {
        return response;
    }
    let may_be_told = |(_, min, _): &&(&'static str, i16, i16)| *min > 0 || cx.version > 3;
    let supported = |(name, min, max): &(&'static str, i16, i16)| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version(*min)
            .with_max_version(*max)
    };
    let finalized = |(name, _, max): &(&'static str, i16, i16)| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version_level(*max)
            .with_max_version_level(*max)
    };
    let switched = Feature::ALL.map(|feature| (feature.name(), 0, feature.highest()));
    let levels = Feature::ALL.map(|feature| (feature.name(), 0, image.level(feature)));
    let range = |version: MetadataVersion| (METADATA_VERSION, MetadataVersion::OLDEST.level(), version.level());
    let [known, in_force] = [cluster.max_version(), image.version()].map(range);
    let epoch = i64::try_from(image.index()).unwrap_or(0);
    response
        .with_supported_features(
            FEATURES.iter().chain(&switched).chain([&known]).filter(may_be_told).map(supported).collect(),
        )
        .with_finalized_features_epoch(epoch)
        .with_finalized_features(
            FEATURES
                .iter()
                .chain(levels.iter().filter(|(.., level)| *level > 0))
                .chain([&in_force])
                .map(finalized)
                .collect(),
        )
}

/// Returns the error if the client expects another node. It must name both the cluster and the node, or neither.
fn misdirected(cx: &RequestContext, request: &ApiVersionsRequest) -> Option<ErrorCode> {
    let cluster = &cx.server.cluster;
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => None,
        (None, _) | (_, -1) => Some(ErrorCode::InvalidRequest),
        (Some(id), node) if id == cluster.cluster_id() && node == cluster.node_id().get() => None,
        _ => Some(ErrorCode::RebootstrapRequired),
    }
}

/// Responds to a request in an unsupported version.
pub(super) fn unsupported(call: Call) -> Answer {
    let response = ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .with_api_keys(vec![line(ApiKey::ApiVersions)]);
    Answer::Now(encode::<ApiVersionsRequest>(call.out, 0, call.header.correlation_id, &response))
}

fn line(key: ApiKey) -> ApiVersion {
    let versions = key.versions();
    ApiVersion::default().with_api_key(key.code()).with_min_version(versions.min).with_max_version(versions.max)
}

/// Returns true for letters and digits with `.` and `-` between them, as KIP-511 demands.
fn is_software(text: &str) -> bool {
    let plain = |c: &u8| c.is_ascii_alphanumeric();
    let bytes = text.as_bytes();
    bytes.first().is_some_and(plain)
        && bytes.last().is_some_and(plain)
        && bytes.iter().all(|c| plain(c) || matches!(c, b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_follow_kip_511() {
        for good in ["a", "apache-kafka-java", "4.3.1", "librdkafka"] {
            assert!(is_software(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä"] {
            assert!(!is_software(bad), "{bad}");
        }
    }
}
