//! UpdateFeatures (57), versions 0 to 2: raises the metadata version of the cluster, and switches share groups and streams groups on or off (KIP-584).
//!
//! Kafka's other features always have their highest levels. If one update is refused, none takes effect. Version 1 adds `validate_only`, and version 2
//! has no results for single features.

use super::api_versions::{FEATURES, METADATA_VERSION};
use super::errors::Failure;
use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_metadata::{Command, Feature, MetadataVersion};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::update_features_request::FeatureUpdateKey;
use millrace_protocol::messages::update_features_response::UpdatableFeatureResult;
use millrace_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// The `upgrade_type` of an upgrade. The others are downgrades.
const UPGRADE: i8 = 1;

pub(super) async fn handle(cx: RequestContext, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let response = UpdateFeaturesResponse::default().with_error_message(None);
    if let Err((error, reason)) = update(&cx, &request).await {
        return response.with_error_code(error.code()).with_error_message(Some(text(reason)));
    }
    let result = |update: FeatureUpdateKey| UpdatableFeatureResult::default().with_feature(update.feature);
    response.with_results(request.feature_updates.into_iter().map(result).collect())
}

async fn update(cx: &RequestContext, request: &UpdateFeaturesRequest) -> Result<(), Failure> {
    cx.check_cluster(Operation::Alter)?;
    let cluster = &cx.server.cluster;
    let invalid = |reason| (ErrorCode::InvalidUpdateVersion, reason);
    let image = cluster.image();
    let feature =
        |update: &FeatureUpdateKey| Feature::ALL.into_iter().find(|feature| feature.name() == update.feature.as_str());
    let others = request.feature_updates.iter().filter(|update| feature(update).is_none());
    let wanted = others.into_iter().try_fold(image.version(), updated).map_err(invalid)?;
    let mut commands = Vec::from_iter((wanted != image.version()).then_some(Command::Upgrade(wanted)));
    for (feature, update) in request.feature_updates.iter().filter_map(|update| Some((feature(update)?, update))) {
        commands.extend(switched(feature, image.level(feature), update).map_err(invalid)?);
    }
    if wanted != image.version() {
        cluster.check_upgrade(wanted).await.map_err(|error| invalid(error.to_string()))?;
    }
    if !request.validate_only && !commands.is_empty() {
        cx.propose(Command::All(commands)).await?;
        let levels = request.feature_updates.iter().filter(|update| feature(update).is_some());
        levels.for_each(|update| {
            cx.changed(&format!("feature {}: level {}", update.feature.as_str(), update.max_version_level))
        });
        if wanted != image.version() {
            cx.changed(&format!("metadata version {wanted}"));
            tracing::info!(version = %wanted, "the cluster has a new metadata version");
        }
    }
    Ok(())
}

/// Returns the command that gives a feature another level, or the reason why the update is refused.
fn switched(feature: Feature, present: i16, update: &FeatureUpdateKey) -> Result<Option<Command>, String> {
    let (name, level, may_lower) =
        (feature.name(), update.max_version_level, update.upgrade_type != UPGRADE || update.allow_downgrade);
    match level {
        _ if !(0..=feature.highest()).contains(&level) => {
            Err(format!("{name} has the levels 0 to {}", feature.highest()))
        }
        _ if level == present && level > 0 => Ok(None),
        _ if level < present && !may_lower => {
            Err(format!("{name} has the level {present}, and only a downgrade can lower it"))
        }
        _ => Ok(Some(Command::SetFeature { feature, level })),
    }
}

/// Returns the metadata version after an update, or the reason why the update is refused.
fn updated(current: MetadataVersion, update: &FeatureUpdateKey) -> Result<MetadataVersion, String> {
    let (name, level) = (update.feature.as_str(), update.max_version_level);
    match FEATURES.iter().find(|(known, ..)| *known == name) {
        Some((_, _, only)) if level == *only => Ok(current),
        Some((_, _, only)) => Err(format!("{name} always has level {only}")),
        None if name != METADATA_VERSION => {
            Err(format!("there is no feature {name:.100}; `kafka-features.sh describe` lists them"))
        }
        None if level < current.level() || update.upgrade_type != UPGRADE || update.allow_downgrade => {
            Err(format!("the cluster has metadata version {current}, which cannot be downgraded"))
        }
        None => MetadataVersion::try_from(level).map_err(|error| error.to_string()),
    }
}
