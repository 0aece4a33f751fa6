//! The requests that leave existing topics alone: `create_only`, `only_topic`, and `attach_only` of `millrace plugin dev`.
//!
//! For `attach_only`, the plugin of the request is put into the exported file of its topic. So all other plugins, and the internal
//! topics between them, are planned as they are.

use super::FileService;
use millrace_access::Caller;
use millrace_api::ApplyRequest;
use millrace_config::{Problem, Problems};
use millrace_control::ControlError;
use millrace_control::requests::invalid;
use millrace_files::TopicFile;
use millrace_files::topic::{PluginUse, named_topic, parse_each};
use millrace_metadata::Image;
use millrace_model::message;

/// Returns true if the request has the file of this topic only to create it if it is missing.
pub(super) fn only_creates(request: &ApplyRequest, topic: &str) -> bool {
    request.attach_only.is_some() || request.create_only.iter().any(|name| name == topic)
}

/// Returns true if the request does not describe this topic, although it may have its file.
pub(super) fn is_left_alone(request: &ApplyRequest, image: &Image, topic: &str) -> bool {
    only_creates(request, topic) && image.topic(topic).is_some()
}

/// Returns the request without the files of the topics that it leaves alone.
pub(super) fn without_ignored_files(request: &ApplyRequest, image: &Image) -> ApplyRequest {
    let mut request_of_others = request.clone();
    let is_ignored = |text: &str| named_topic(text).is_some_and(|topic| is_left_alone(request, image, &topic));
    request_of_others.files.retain(|file| !is_ignored(&file.text));
    request_of_others
}

impl FileService {
    /// Parses the topic files that are to be planned. Returns them with a request that has all their components.
    pub(super) fn files_to_plan(
        &self,
        caller: &Caller,
        request: &ApplyRequest,
        image: &Image,
    ) -> Result<(Vec<TopicFile>, ApplyRequest), ControlError> {
        let mut completed = without_ignored_files(request, image);
        let parsed = parse_each(&request.files).map_err(Problems::of_request)?;
        if let Some(topic) = &request.only_topic {
            check_only_topic(request, topic)?;
        }
        let mut files = Vec::new();
        for file in parsed {
            let name = &file.name.value;
            if !is_left_alone(request, image, name) {
                files.push(file);
            } else if request.attach_only.as_ref() == Some(name) {
                let exported = self.topic_file(caller, name)?.bundle;
                completed.components.extend(exported.components);
                for present in parse_each(&exported.files).map_err(Problems::of_request)? {
                    files.push(attach(&file, present).map_err(Problems::from)?);
                }
            }
        }
        Ok((files, completed))
    }
}

/// Refuses a request that could change anything but one topic.
fn check_only_topic(request: &ApplyRequest, topic: &str) -> Result<(), ControlError> {
    let named: Vec<_> = request.files.iter().map(|file| (&file.file, named_topic(&file.text))).collect();
    let has_own_file = named.iter().any(|(_, name)| name.as_deref() == Some(topic));
    let is_allowed = |name: &String| name == topic || has_own_file && request.create_only.contains(name);
    let Some((file, other)) = named.iter().find(|(_, name)| !name.as_ref().is_some_and(is_allowed)) else {
        return Ok(());
    };
    let other = other.as_ref().map_or_else(|| "no topic".into(), |other| message!("the topic {other}"));
    Err(invalid(message!(
        "{file} describes {other}, but this request may change only the topic {topic}; write name = \"{topic}\", or open \
         the workbench of the other topic"
    )))
}

/// Returns the present file of a topic with the plugin that another file names by a path, or else with its queries.
fn attach(own: &TopicFile, mut present: TopicFile) -> Result<TopicFile, Problem> {
    let name = &own.name.value;
    let source = |file: &TopicFile| file.view_of.as_ref().map(|source| source.value.clone());
    let is_uploaded = |plugin: &PluginUse| plugin.component.value.is_uploaded();
    let is_of_queries = !own.plugins.iter().any(is_uploaded);
    let becomes_result = is_of_queries && own.query.is_some() && present.query.is_none();
    if source(own) != source(&present) || becomes_result {
        let advice = message!("give this topic another name, or change it with `millrace apply`");
        return Err(own.name.place.problem(message!("{name} exists, and is another kind of topic; {advice}")));
    }

    // Each plugin takes the place of its earlier build. A new one runs last, so it gets nothing that the others hide.
    let mut replaced = Vec::new();
    let is_own = |plugin: &&PluginUse| if is_of_queries { plugin.query.is_some() } else { is_uploaded(plugin) };
    for plugin in own.plugins.iter().filter(is_own) {
        let builds = present.plugins.iter().enumerate();
        let builds = builds.filter(|(at, other)| !replaced.contains(at) && is_build_of(other, plugin));
        let earlier =
            builds.min_by_key(|(_, other)| (other.stage != plugin.stage, other.step_name() != plugin.step_name()));
        let at = earlier.map_or(present.plugins.len(), |(at, _)| at);
        match present.plugins.get_mut(at) {
            Some(earlier) => earlier.clone_from(plugin),
            None => present.plugins.push(plugin.clone()),
        }
        replaced.push(at);
    }
    if is_of_queries {
        present.query = own.query.clone().or(present.query);
        present.columns.extend(own.columns.clone());
        present.functions.retain(|old| own.functions.iter().all(|new| new.name.value != old.name.value));
        present.functions.extend(own.functions.iter().cloned());
    }
    // These are planned only for the topics that a request describes.
    present.queues.clear();
    present.iceberg = None;
    Ok(present)
}

fn is_build_of(present: &PluginUse, own: &PluginUse) -> bool {
    if own.query.is_some() {
        return present.query.is_some() && present.stage == own.stage && present.step_name() == own.step_name();
    }
    present.query.is_none() && present.component.value.name() == own.component.value.name()
}
