//! The data that can be read after a change, because a plugin no longer hides it or an ACL no longer denies it.
//!
//! Plugins are compared along the routes of records. A mask that moves from the follow stage to the produce stage thus exposes
//! nothing, and neither does the removal of a whole chain.

use itertools::Itertools as _;
use millrace_api::{Hazard, HazardKind};
use millrace_connect::transform_attachment;
use millrace_connector_config::{Action, ConnectorSettings};
use millrace_control::PluginStore;
use millrace_files::access::rights::{operation_name, show_rule};
use millrace_metadata::security::{Acl, Permission, Security, Subject};
use millrace_metadata::{Attachment, ConnectorSpec, Image, Property, Stage, Traits, topic_of_file};
use millrace_plugins::typed::Effects;
use std::collections::BTreeSet;

/// The plugins through which the records of a file's topic pass on their way to the consumers of a topic.
struct Route<'a> {
    to: &'a str,
    steps: Vec<&'a Attachment>,
}

/// Returns the route to the topic itself, and those to the outputs of its plugins.
fn routes<'a>(image: &'a Image, file: &str) -> Vec<Route<'a>> {
    let Some(topic) = image.topic(file) else { return Vec::new() };
    let inline: Vec<_> = topic.attachments.iter().filter(|plugin| plugin.follow.is_none()).collect();
    let mut routes = vec![Route { to: &topic.name, steps: inline.clone() }];
    let mut waiting = vec![(topic, inline)];
    // Earlier releases could store a cycle.
    let mut seen = BTreeSet::from([topic.name.as_str()]);
    while let Some((topic, earlier)) = waiting.pop() {
        for chain in topic.chains() {
            let Some(last) = chain.last().copied().filter(|last| last.query_mark().is_none()) else { continue };
            let steps = [earlier.as_slice(), chain.as_slice()].concat();
            for output in &last.outputs {
                if topic_of_file(output) != file {
                    routes.push(Route { to: output, steps: steps.clone() });
                } else if seen.insert(output) {
                    waiting.extend(image.topic(output).map(|internal| (internal, steps.clone())));
                }
            }
        }
    }
    routes
}

/// Returns what the plugins of a file no longer hide.
pub(super) async fn of_plugins(store: &dyn PluginStore, file: &str, before: &Image, after: &Image) -> Vec<Hazard> {
    let old_routes = routes(before, file);
    let mut comparison = Comparison { store, subject: file, reported: Vec::new(), hazards: Vec::new() };
    for new in routes(after, file) {
        // Of several routes to one topic, the most similar one is the predecessor.
        let shared = |old: &&Route<'_>| {
            let common = old.steps.iter().filter(|step| has(&new.steps, step)).count();
            (common, std::cmp::Reverse(old.steps.len()))
        };
        if let Some(old) = old_routes.iter().filter(|old| old.to == new.to).max_by_key(shared) {
            comparison.compare(&old.steps, &new.steps, &format!("the consumers of {}", new.to)).await;
        }
    }
    comparison.hazards
}

/// Returns what the transforms of connectors no longer hide.
pub(super) async fn of_connectors(store: &dyn PluginStore, before: &Image, after: &Image) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    for old in before.connectors() {
        let Some(new) = after.connector(&old.name).filter(|new| new.spec != old.spec) else { continue };
        let old_steps = transforms(&old.spec);
        let new_steps = transforms(&new.spec);
        let subject = format!("connector {}", old.name);
        let mut comparison = Comparison { store, subject: &subject, reported: Vec::new(), hazards: Vec::new() };
        let readers = "the readers of its results";
        comparison.compare(&Vec::from_iter(&old_steps), &Vec::from_iter(&new_steps), readers).await;
        hazards.extend(comparison.hazards);
    }
    hazards
}

/// Returns the transforms of a connector that run plugins, as steps at the follow stage.
fn transforms(spec: &ConnectorSpec) -> Vec<Attachment> {
    let (settings, _) = ConnectorSettings::read(spec.kind, &spec.settings);
    let mut steps = Vec::new();
    for transform in &settings.transforms {
        let Action::Plugin(step) = &transform.action else { continue };
        let Some(plugin) = spec.transforms.get(&step.key) else { continue };
        let mut attachment = transform_attachment(plugin, step);
        // One plugin runs all classes of Kafka Connect, so these are known by their own names.
        let class = spec.settings.get(&step.key).and_then(|class| class.rsplit('.').next());
        if let Some(class) = class.filter(|class| class.starts_with("MaskField") || class.starts_with("ReplaceField")) {
            class.clone_into(&mut attachment.plugin.name);
            attachment.declared = Traits { properties: vec![Property::KeepsTypes], ..Traits::default() }.into();
        }
        steps.push(attachment);
    }
    steps
}

/// Compares the routes of one topic file or connector.
struct Comparison<'a> {
    store: &'a dyn PluginStore,
    subject: &'a str,
    /// The steps that have a hazard. Several routes can have the same step.
    reported: Vec<Attachment>,
    hazards: Vec<Hazard>,
}

impl Comparison<'_> {
    /// Adds the hazards of one route. `readers` names those at its end.
    async fn compare(&mut self, old: &[&Attachment], new: &[&Attachment], readers: &str) {
        let mut added = new.to_vec();
        added.retain(|step| !has(old, step));
        for &gone in old {
            if has(new, gone) || gone.is_feed() || self.reported.contains(gone) {
                continue;
            }
            let successor = added.iter().position(|step| is_version_of(step, gone)).map(|at| added.remove(at));
            if let Some(hazard) = self.of_step(gone, successor, new, readers).await {
                self.reported.push(gone.clone());
                self.hazards.push(hazard);
            }
        }
    }

    /// Returns the hazard of a step that a route loses, or that gets another version or config.
    async fn of_step(
        &self,
        gone: &Attachment,
        successor: Option<&Attachment>,
        route: &[&Attachment],
        readers: &str,
    ) -> Option<Hazard> {
        let effects = self.effects(gone).await;
        if !may_hide(gone, effects.as_ref()) {
            return None;
        }
        let plugin = format!("{} of {}", gone.plugin.name, self.subject);
        let hazard = |omitted, text| Hazard {
            topic: self.subject.to_owned(),
            kind: HazardKind::Exposure,
            omitted,
            count: None,
            text,
        };

        let mut shown = Hidden::by(gone, effects.as_ref());
        if !shown.is_empty() {
            for step in route {
                shown.remove(&Hidden::by(step, self.effects(step).await.as_ref()));
            }
            let text = format!("{readers} get {}, which {plugin} has hidden", shown.names());
            return (!shown.is_empty()).then(|| hazard(true, text));
        }
        let Some(successor) = successor else {
            return Some(hazard(true, format!("{plugin} is removed, so {readers} get what it may have hidden")));
        };
        let selects = gone.stage == Stage::Fetch || effects.is_some_and(|effects| effects.allow_list);
        let text = format!("{plugin} gets another config, so {readers} may get what it has hidden");
        (selects && successor.config != gone.config).then(|| hazard(false, text))
    }

    async fn effects(&self, step: &Attachment) -> Option<Effects> {
        self.store.effects(self.subject, step).await.ok().flatten()
    }
}

fn has(steps: &[&Attachment], step: &Attachment) -> bool {
    steps.iter().any(|other| other.plugin.hash == step.plugin.hash && other.config == step.config)
}

/// A component from a file is named after that file, so its versions can have different names.
fn is_version_of(one: &Attachment, other: &Attachment) -> bool {
    let is_file = |step: &Attachment| step.plugin.version.starts_with(crate::resolve::FILE_VERSION);
    one.plugin.name == other.plugin.name || is_file(one) && is_file(other) && one.stage == other.stage
}

/// Returns false if a step is known to hide nothing. At the follow stage, it must be known to hide something, because the
/// records that it reads are stored anyway.
fn may_hide(step: &Attachment, effects: Option<&Effects>) -> bool {
    let is_known_to_hide = step.has(Property::KeepsTypes) && !step.has(Property::ShowsTagged)
        || effects.is_some_and(|effects| effects.hides.is_some() || effects.allow_list);
    let may_change = !step.has(Property::KeepsValues);
    is_known_to_hide
        || match step.stage {
            Stage::Follow => false,
            Stage::Produce => step.has(Property::Selects) || may_change && effects.is_none(),
            Stage::Fetch => step.has(Property::Selects) || may_change,
        }
}

/// The fields that a step hides by their paths and by their tags.
struct Hidden {
    paths: Vec<Vec<String>>,
    tags: Vec<String>,
}

impl Hidden {
    fn by(step: &Attachment, effects: Option<&Effects>) -> Self {
        let paths = effects.and_then(|effects| effects.hides.clone());
        let hides_tagged = paths.is_some() && !step.has(Property::ShowsTagged);
        let tags = if hides_tagged { step.traits().tags.clone() } else { Vec::new() };
        Self { paths: paths.unwrap_or_default(), tags }
    }

    const fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.tags.is_empty()
    }

    /// Removes the fields that another step hides.
    fn remove(&mut self, other: &Self) {
        self.paths.retain(|path| !other.paths.iter().any(|outer| path.starts_with(outer)));
        self.tags.retain(|tag| !other.tags.contains(tag));
    }

    fn names(&self) -> String {
        let path = |path: &Vec<String>| if path.is_empty() { "the whole value".to_owned() } else { path.join(".") };
        let tagged = self.tags.iter().map(|tag| format!("the fields with the tag {tag}"));
        self.paths.iter().map(path).chain(tagged).join(", ")
    }
}

/// Returns a hazard for each denial that is removed, and for each user who leaves a role with a denial.
pub(super) fn of_denials(before: &Security, after: &Security) -> Vec<Hazard> {
    if before.revision == after.revision {
        return Vec::new();
    }
    let is_denial = |acl: &Acl| acl.rule.permission == Permission::Deny;
    let hazard = |principal: &str, loss: String| {
        let topic =
            Subject::of_principal(principal).map_or_else(|| principal.to_owned(), |subject| subject.to_string());
        let text = format!("the {topic} {loss}");
        Hazard { topic, kind: HazardKind::Exposure, omitted: true, count: None, text }
    };
    let remaining: BTreeSet<Acl> = after.acls.all().into_iter().filter(is_denial).collect();
    let mut hazards = Vec::new();
    for acl in before.acls.all().into_iter().filter(|acl| is_denial(acl) && !remaining.contains(acl)) {
        let loss = format!("is no longer denied {} by `{}`", operation_name(acl.rule.operation), show_rule(&acl));
        hazards.push(hazard(&acl.rule.principal, loss));
    }
    for (user, roles) in before.roles.iter() {
        let left = roles.iter().filter(|role| after.roles_of(user).all(|kept| kept != role.as_str()));
        for role in left.filter(|role| remaining.iter().any(|acl| acl.rule.principal == **role)) {
            hazards.push(hazard(user, format!("leaves {role}, so the denials of that role no longer apply to it")));
        }
    }
    hazards
}
