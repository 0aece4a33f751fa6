//! DescribeConfigs (32), versions 1 to 4: configs of topics, brokers, groups and subscriptions to the metrics of clients,
//! and the levels of the log (`loggers.rs`).
//!
//! Version 3 adds the type of each config and, on request, its documentation. The descriptions come from the table in
//! `config::kafka_keys`.

use super::config_change::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, authorize};
use super::errors::INVALID_REQUEST;
use super::{RequestContext, loggers, text};
use millrace_access::{Operation, Resource};
use millrace_config::kafka_keys::{
    self, BrokerKeys, Entry, describe_broker, describe_cluster, describe_group, describe_subscription, describe_topic,
};
use millrace_metadata::{Image, check_topic_name};
use millrace_model::IntoOrdered as _;
use millrace_protocol::messages::DescribeConfigsRequest;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::{BTreeMap, BTreeSet};

/// The memory for the configs in one response. A group can be named whether it exists or not, so a request of a megabyte could ask for
/// gigabytes.
const MOST_MEMORY: usize = 256 << 20;
/// The memory of one config or synonym besides its texts.
const OVERHEAD: usize = 200;

pub(super) async fn handle(cx: RequestContext, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let image = cx.server.cluster.image();
    let keys = cx.server.keys_in(&image);
    let (mut seen, mut results, mut memory) = (BTreeSet::new(), Vec::new(), 0);
    for resource in &request.resources {
        // Kafka, too, describes a resource once that is named twice.
        if !seen.insert((resource.resource_type, &resource.resource_name)) {
            continue;
        }
        if results.len() % 100 == 99 {
            // Other clients of this thread get their turn.
            tokio::task::yield_now().await;
        }
        let described = match memory {
            ..MOST_MEMORY => describe(&cx, (&image, &keys), &request, resource, &mut memory),
            _ => Err((ErrorCode::InvalidRequest, "The request names too many resources.".to_owned())),
        };
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        results.push(match described {
            Ok(configs) => result.with_configs(configs).with_error_message(Some(text(""))),
            Err((code, reason)) => result.with_error_code(code.code()).with_error_message(Some(text(reason))),
        });
    }
    DescribeConfigsResponse::default().with_results(results)
}

/// Returns the configs that a resource asks for, and adds their size to `memory`.
fn describe(
    cx: &RequestContext,
    (image, keys): (&Image, &BrokerKeys),
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    memory: &mut usize,
) -> Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)> {
    authorize(cx, Operation::DescribeConfigs, resource.resource_type, &resource.resource_name)
        .map_err(|(code, reason)| (code, reason.unwrap_or_default()))?;
    if resource.resource_type == BROKER_LOGGER {
        return loggers::describe(cx, resource).inspect(|configs| *memory += configs.len() * OVERHEAD);
    }
    let named: BTreeSet<&str> = resource.configuration_keys.iter().flatten().map(|key| key.as_str()).into_set();
    let entries = entries(cx, image, keys, resource)?;
    let entries = entries.into_iter().filter(|entry| named.is_empty() || named.contains(entry.name));
    let entries = entries.inspect(|entry| *memory += size(entry));
    Ok(entries.map(|entry| config(entry, request, cx.version)).collect())
}

/// Returns roughly how much memory a config needs in the response.
fn size(entry: &Entry) -> usize {
    let value = entry.value.as_ref().map_or(0, String::len);
    OVERHEAD + value + entry.synonyms.len() * (OVERHEAD + value)
}

fn entries(
    cx: &RequestContext,
    image: &Image,
    keys: &BrokerKeys,
    resource: &DescribeConfigsResource,
) -> Result<Vec<Entry>, (ErrorCode, String)> {
    let context = &cx.server;
    let name = resource.resource_name.as_str();
    let broken = |error: millrace_config::kafka_keys::KeyError| (ErrorCode::InvalidConfig, error.to_string());
    match resource.resource_type {
        TOPIC => {
            if let Err(fault) = check_topic_name(name) {
                return Err((ErrorCode::InvalidTopicException, format!("Topic name is invalid: {fault}")));
            }
            let Some(topic) = image.topic(name) else {
                return Err((ErrorCode::UnknownTopicOrPartition, String::new()));
            };
            // A view has no configs of its own but its formats, so a client without the right on the source gets the defaults.
            let source = image.source(topic);
            let shown =
                if cx.would_allow(Operation::DescribeConfigs, Resource::topic(&source.name)) { source } else { topic };
            let formats = source.config.iter().filter(|(key, _)| millrace_metadata::VIEW_KEYS.contains(&key.as_str()));
            let configs = shown.config.iter().chain(formats).chain(&topic.config);
            let configs = configs.map(|(key, value)| (key.clone(), value.clone())).into_map();
            describe_topic(&kafka_keys::in_force(topic, &configs, keys), keys).map_err(broken)
        }
        // An empty name stands for the dynamic configs of all brokers.
        BROKER if name.is_empty() => Ok(describe_cluster(image.cluster_config())),
        BROKER => match name.parse::<i32>() {
            Ok(id) if id == context.node.get() => describe_broker(keys, &context.node_configs).map_err(broken),
            Ok(id) => {
                let own = context.node;
                let reason = format!("Unexpected broker id, expected {own} or empty string, but received {id}");
                Err((ErrorCode::InvalidRequest, reason))
            }
            Err(_) => Err((ErrorCode::InvalidRequest, format!("Broker id must be an integer, but it is: {name}"))),
        },
        GROUP if name.is_empty() => Err((ErrorCode::InvalidRequest, "Group name must not be empty".to_owned())),
        GROUP => describe_group(name, image.group_config(name).unwrap_or(&BTreeMap::new()), keys).map_err(broken),
        CLIENT_METRICS if name.is_empty() => {
            Err((ErrorCode::InvalidRequest, "Client metrics subscription name must not be empty".to_owned()))
        }
        CLIENT_METRICS => describe_subscription(image.subscription(name).unwrap_or(&BTreeMap::new())).map_err(broken),
        _ => Err((ErrorCode::InvalidRequest, INVALID_REQUEST.to_owned())),
    }
}

fn config(entry: Entry, request: &DescribeConfigsRequest, version: i16) -> DescribeConfigsResourceResult {
    let result = DescribeConfigsResourceResult::default()
        .with_name(text(entry.name))
        .with_value(entry.value.map(text))
        .with_read_only(entry.read_only)
        .with_config_source(entry.source.wire())
        .with_is_sensitive(entry.sensitive);
    let synonyms = entry.synonyms.into_iter().filter(|_| request.include_synonyms).map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(synonym.name))
            .with_value(synonym.value.map(text))
            .with_source(synonym.source.wire())
    });
    let result = result.with_synonyms(synonyms.collect());
    if version < 3 {
        return result;
    }
    let documentation = request.include_documentation.then(|| StrBytes::from_static_str(entry.documentation));
    result.with_config_type(entry.kind.wire()).with_documentation(documentation)
}
