//! Plans the queues of topic files: the configs of their share groups, and their dead-letter topics.

use crate::plan::{Desired, Differences, Plan};
use crate::{Control, ControlError, Operation, Resource};
use millrace_access::Caller;
use millrace_config::kafka_keys::{BrokerKeys, QueueSettings, validate_group};
use millrace_config::queue::{DEAD_LETTER_TOPIC, Queue};
use millrace_config::topic::TopicFile;
use millrace_config::{Problem, Problems};
use millrace_metadata::{Command, Feature, Image};
use millrace_share::letters;
use std::collections::BTreeMap;

impl Control {
    pub(super) fn plan_queues(
        &self,
        caller: &Caller,
        desired: &[Desired],
        image: &Image,
        plan: &mut Plan,
    ) -> Result<(), ControlError> {
        if desired.iter().all(|topic| topic.file.queues.is_empty()) {
            return Ok(());
        }
        let keys = self.services.as_ref().map_or_else(BrokerKeys::default, |it| it.queues.broker_keys(image));
        let mut planned = image.apply(image.index() + 1, &Command::All(plan.commands.clone())).0;
        let (mut seen, mut problems) = (BTreeMap::<&str, &Queue>::new(), Vec::new());
        for (file, queue) in desired.iter().flat_map(|it| it.file.queues.iter().map(|queue| (&it.file, queue))) {
            let group = Resource::group(&queue.group.value);
            self.authorize(caller, Operation::DescribeConfigs, group)?;
            let first = *seen.entry(&queue.group.value).or_insert(queue);
            let mut differences = Differences::of(&file.name.value);
            match self.queue_commands((file, queue), first, (&planned, &keys), &mut differences) {
                Ok(commands) => {
                    for command in &commands {
                        match command {
                            Command::CreateTopics { topics } => {
                                topics
                                    .iter()
                                    .try_for_each(|it| self.authorizer.require_creation(image, caller, &it.name))?;
                            }
                            _ => self.authorize(caller, Operation::AlterConfigs, group)?,
                        }
                    }
                    planned = planned.apply(planned.index() + 1, &Command::All(commands.clone())).0;
                    plan.differences.extend(differences.all);
                    plan.commands.extend(commands);
                }
                Err(problem) => problems.push(problem),
            }
        }
        Ok(Problems::check(problems)?)
    }

    /// `first` is the first queue of the files that has the same group.
    fn queue_commands(
        &self,
        (file, queue): (&TopicFile, &Queue),
        first: &Queue,
        (image, keys): (&Image, &BrokerKeys),
        differences: &mut Differences<'_>,
    ) -> Result<Vec<Command>, Problem> {
        let (group, set) = (&queue.group.value, queue.changes());
        let place = |config: &str| queue.configs.get(config).map_or(&queue.group.place, |it| &it.place);
        if image.level(Feature::Share) == 0 {
            let reason = "this cluster has no share groups; `kafka-features.sh describe` shows millrace.metadata.version, \
                          which must be 11, and share.version";
            return Err(queue.group.place.problem(reason));
        } else if first.changes() != set {
            let other = &first.group.place.file;
            return Err(queue
                .group
                .place
                .problem(format!("{other} gives this group other settings; they hold for all its topics")));
        }
        let before = image.group_config(group).cloned().unwrap_or_default();
        let mut after = before.clone();
        for (name, value) in &set {
            after.remove(name);
            after.extend(value.clone().map(|value| (name.clone(), value)));
            let [old, new] = [&before, &after].map(|configs| configs.get(name).map(|text| text.as_str().into()));
            differences.compare(format!("queue[{group}].{name}"), old, new);
        }
        let settings = validate_group(&after, keys).and_then(|()| QueueSettings::resolve(&after, keys));
        let settings = settings.map_err(|error| place(error.key()).problem(error.to_string()))?;
        let mut commands = Vec::from_iter((after != before).then(|| Command::SetGroupConfig {
            group: group.clone(),
            set,
            replace: false,
        }));
        let Some((letters, topic)) = settings.dead_letters.zip(image.topic(&file.name.value)) else {
            return Ok(commands);
        };
        let existing = image.topic(&letters.topic);
        letters::check(&letters, &topic.name, existing.map(|it| &**it))
            .map_err(|it| place(DEAD_LETTER_TOPIC).problem(format!("{}; {}", it.cause, it.next_step)))?;
        if existing.is_none() {
            differences.push(format!("queue[{group}].dead-letter-topic"), None, Some(letters.topic.as_str().into()));
            let topics = vec![letters::new_topic(&letters.topic, image.source(topic), keys, &*self.random)];
            commands.push(Command::CreateTopics { topics });
        }
        Ok(commands)
    }
}
