//! Generated topic files: a chain of steps with internal topics between them, and perhaps a plugin at the produce stage.

use super::oracle::{Marker, Release};
use super::world::{LETTERS, OUTPUTS, TABLES, World};
use crate::origins::internal_topic;

/// The names of steps. There are few, so that a new step often inherits the state or the topic of an earlier one.
pub const STEPS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug)]
enum Plugin {
    /// Adds the value of a table.
    Enrich,
    /// Logs each record, and quotes the bad ones in its refusals.
    Quote,
    /// Keeps each value in its state.
    Remember,
    /// Adds a header with a marker of this author and label.
    Stamp(&'static str, String),
}

#[derive(Clone, Debug)]
struct Step {
    name: &'static str,
    plugin: Plugin,
    table: Option<String>,
    letters: Option<String>,
    halts: bool,
}

#[derive(Clone, Debug, Default)]
pub struct TopicFile {
    steps: Vec<Step>,
    output: String,
    /// The dead-letter topic of the plugin at the produce stage, if it has one.
    produce: Option<String>,
}

/// Returns the label of the records that clients put into a dead-letter topic as letters.
pub fn forged_in(letters: &str) -> String {
    format!("forged-in-{letters}")
}

impl Step {
    fn text(&self, output: Option<&str>) -> String {
        let plugin = match &self.plugin {
            Plugin::Enrich => "'enrich'\nconfig = { into = 'found', missing = 'keep' }".to_owned(),
            Plugin::Quote => "'dynamic'\nconfig.quote = true".to_owned(),
            Plugin::Remember => "'dedupe'\nstate = '1MiB'\nconfig = { within = '1d', by = 'value' }".to_owned(),
            Plugin::Stamp(author, label) => {
                format!("'add-headers'\nconfig.texts.s = '{}'", Marker::text(author, label))
            }
        };
        let table = self.table.as_ref().map(|table| format!("table.topic = '{table}'\n")).unwrap_or_default();
        let policy = match &self.letters {
            Some(letters) => format!("'dead-letter'\ndead-letter-topic = '{letters}'"),
            None => if self.halts { "'halt'" } else { "'drop'" }.to_owned(),
        };
        let output = match output {
            Some(output) => format!("outputs = ['{output}']"),
            None => internal_topic(&format!("after-{}", self.name)),
        };
        format!(
            "[[plugin]]\nuse = {plugin}\nstage = 'follow'\nname = '{}'\n{table}on-fault = {policy}\n{output}\n",
            self.name
        )
    }
}

impl TopicFile {
    pub fn text(&self, topic: &str) -> String {
        let produce = self.produce.iter().map(|letters| {
            format!(
                "[[plugin]]\nuse = 'dynamic'\nstage = 'produce'\nconfig.quote = true\non-fault = 'dead-letter'\n\
                 dead-letter-topic = '{letters}'\n"
            )
        });
        let last = |at: usize| (at + 1 == self.steps.len()).then_some(self.output.as_str());
        let steps = self.steps.iter().enumerate().map(|(at, step)| step.text(last(at)));
        format!("[topic]\nname = '{topic}'\n{}", String::from_iter(produce.chain(steps)))
    }

    /// Returns what the produce stage names, and what the steps do.
    pub fn releases(&self, topic: &str) -> [Release; 2] {
        let [mut produce, mut follow] =
            [(); 2].map(|()| Release { reads: [topic.to_owned()].into(), ..<_>::default() });
        if let Some(letters) = &self.produce {
            produce.adds.insert(forged_in(letters));
            produce.targets.extend([letters.clone(), topic.to_owned()]);
        }
        for step in &self.steps {
            follow.reads.extend(step.table.clone());
            follow.adds.extend(step.letters.as_deref().map(forged_in));
            follow.targets.extend(step.letters.iter().chain([&self.output]).cloned());
            if let Plugin::Stamp(_, label) = &step.plugin {
                follow.adds.insert(label.clone());
            }
        }
        [produce, follow]
    }
}

impl World<'_> {
    /// Returns a file with two or three steps. The first one mostly has a table.
    pub fn new_file(&mut self, user: &'static str) -> TopicFile {
        let count = self.pick(&[2, 2, 3]);
        let mut steps = Vec::from_iter(STEPS[..count].iter().map(|name| self.step(user, name)));
        if self.chance(70) {
            (steps[0].plugin, steps[0].table) = (Plugin::Enrich, Some(self.pick_for(user, "read", &TABLES)));
        }
        let produce = self.chance(25).then(|| self.pick_for(user, "write", &LETTERS));
        TopicFile { steps, output: self.pick_for(user, "write", &OUTPUTS), produce }
    }

    /// Changes one thing in a file, so that its other plugins keep their owners.
    pub fn change(&mut self, user: &'static str, file: &mut TopicFile) {
        let at = self.random.between(0, file.steps.len().max(1) as u64) as usize;
        match self.random.between(0, 12) {
            _ if file.steps.is_empty() => *file = self.new_file(user),
            0..=2 => file.output = self.pick_for(user, "write", &OUTPUTS),
            3 => file.output = self.pick_for(user, "write", &["in1", "table1"]),
            4..=6 => file.steps[at] = self.step(user, file.steps[at].name),
            7 => file.steps[0] = self.step(user, file.steps[0].name),
            8 => drop(file.steps.remove(at)),
            9 => file.steps.clear(),
            10 => file.produce = self.chance(60).then(|| self.pick_for(user, "write", &LETTERS)),
            _ => *file = self.new_file(user),
        }
    }

    fn step(&mut self, user: &'static str, name: &'static str) -> Step {
        let stamp = Plugin::Stamp(user, self.name(&format!("stamp{}", self.history.len())));
        let plugin = self.pick(&[Plugin::Enrich, Plugin::Quote, Plugin::Quote, Plugin::Remember, stamp.clone(), stamp]);
        let table = matches!(plugin, Plugin::Enrich).then(|| self.pick_for(user, "read", &TABLES));
        let letters = self.chance(30).then(|| self.pick_for(user, "write", &LETTERS));
        Step { name, plugin, table, letters, halts: self.chance(20) }
    }
}
