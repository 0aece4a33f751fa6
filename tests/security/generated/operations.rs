//! What users do in a round. Each operation tells the oracle what the broker has accepted.

use std::fs;

use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::{DeleteTopicsRequest, IncrementalAlterConfigsRequest, ProduceRequest, TopicName};
use millrace_tests::queue::{REJECT, Worker};
use serde_json::{Value, json};

use super::files::{STEPS, forged_in};
use super::oracle::{Marker, Names, Release};
use super::world::{INPUTS, LETTERS, OUTPUTS, SINKS, TABLES, World};
use crate::sasl_client::text;
use crate::site::files;

/// The topics that a sink or a forged letter can name.
const NAMED: [&str; 7] = ["in0", "in1", "out0", "out1", "table0", "jobs", "view"];
const GROUP: i8 = 32;

impl World<'_> {
    /// Does one thing as a user.
    pub fn act(&mut self, user: &'static str) {
        match self.random.between(0, 30) {
            0..=8 => {
                let topic = self.pick_for(user, "alter-configs", &INPUTS);
                self.apply_file(user, &topic);
            }
            9 => self.roll_back(user),
            10 => self.control_plugin(user),
            11 => self.delete_topic(user),
            12 | 13 => self.apply_view(user),
            14 | 15 => {
                let name = self.pick_for(user, "all", &SINKS);
                self.put_sink(user, &name);
            }
            16 => self.put_source(user),
            17..=19 => self.control_connector(user),
            20 | 21 => self.name_letters_of_queue(user),
            22..=26 => self.forge_letter(user),
            27 => {
                let letters = self.pick_for(user, "write", &LETTERS);
                self.redrive(user, &letters);
            }
            28 => self.try_file(user),
            _ => {
                let topic = self.pick_for(user, "write", &NAMED);
                self.write(user, &topic, "good");
            }
        }
    }

    /// Has the administrator store a record in each topic that plugins read, and reject one of the queue.
    pub fn feed(&mut self) {
        for topic in self.names(&[&TABLES[..], &INPUTS, &OUTPUTS, &["jobs"]].concat()) {
            self.write("admin", &topic, "good");
        }
        for topic in self.names(&INPUTS) {
            self.write("admin", &topic, "bad");
        }
        let (address, group, topic) = (self.site.0.address("kafka"), self.name("queue"), self.name("jobs"));
        let worker = self.worker.get_or_insert_with(|| Worker::join(&address, &group, &topic));
        if let Ok(got) = worker.fetch(10, 200) {
            let _ = worker.settle(&got, REJECT);
        }
    }

    /// Stores a record with the marker of its topic, over either port.
    fn write(&mut self, user: &'static str, topic: &str, word: &str) {
        let value = json!({"n": self.random.between(0, 1 << 20), word: Marker::text(user, topic)}).to_string();
        self.oracle.store(user, topic, topic);
        let response = if self.chance(50) {
            self.site.produce(user, topic, &value, "").1.to_string()
        } else {
            let mut batch = BatchBuilder::new();
            batch.append(SystemClock::default().now(), Some(b"k"), Some(value.as_bytes()), HeaderSource::None).unwrap();
            let partition = PartitionProduceData::default().with_records(Some(batch.build().unwrap().into_bytes()));
            let data =
                TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![partition]);
            let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
            format!("{:?}", self.kafka(user).try_ask(9, &request))
        };
        self.obtain(user, "the response to a record", &response);
    }

    /// Tells the oracle of a config. Records of earlier configs may still be on their way, so it releases those, too.
    fn accept(&mut self, user: &str, subject: &str, release: Release) {
        let ever = self.ever.entry(subject.to_owned()).or_default();
        ever.add(&release);
        self.oracle.release(user, Release { targets: release.targets, ..ever.clone() });
    }

    pub fn apply_file(&mut self, user: &'static str, topic: &str) {
        let mut file = self.files.get(topic).cloned().unwrap_or_default();
        self.change(user, &mut file);
        if self.ask(user, "POST /v1/apply", &crate::site::with_removals(&[&file.text(topic)])) {
            let [produce, follow] = file.releases(topic);
            self.accept(user, &format!("{topic} produce"), produce);
            self.accept(user, &format!("{topic} follow"), follow);
            self.files.insert(topic.to_owned(), file);
        }
    }

    fn try_file(&mut self, user: &'static str) {
        let topic = self.pick_for(user, "alter-configs", &INPUTS);
        let file = self.files.get(&topic).cloned().unwrap_or_default();
        self.ask(user, &format!("POST /v1/topics/{topic}/trial"), &json!({"bundle": files(&[&file.text(&topic)])}));
    }

    /// Returns an input, or the internal topic after one of its steps.
    fn pick_step(&mut self, user: &str, operation: &str) -> String {
        let input = self.pick_for(user, operation, &INPUTS);
        let earlier = self.pick(&STEPS[..2]);
        if self.chance(50) { input } else { format!("__repartition.{input}.to_after-{earlier}") }
    }

    fn roll_back(&mut self, user: &'static str) {
        let input = self.pick_for(user, "alter-configs", &INPUTS);
        if self.ask(user, &format!("POST /v1/topics/{input}/rollback"), &json!({})) {
            for stage in ["produce", "follow"] {
                self.oracle.release(user, self.ever.get(&format!("{input} {stage}")).cloned().unwrap_or_default());
            }
        }
    }

    fn control_plugin(&mut self, user: &'static str) {
        let topic = self.pick_step(user, "alter");
        let step = self.pick(&STEPS[..2]);
        let action = self.pick(&[json!("pause"), json!("resume"), json!("resume"), json!({"reset": "beginning"})]);
        self.ask(user, &format!("POST /v1/topics/{topic}/plugins/{step}"), &action);
    }

    fn delete_topic(&mut self, user: &'static str) {
        let is_spare = |name: &String| name.starts_with("__re") || name.starts_with("__state") || name.ends_with("in1");
        let spare = Vec::from_iter(self.topics().into_keys().filter(is_spare).chain([self.name("view")]));
        let topic = self.pick(&spare);
        let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(text(&topic))]);
        let response = self.kafka(user).try_ask(5, &request.with_timeout_ms(30_000)).unwrap();
        self.history.push(format!("{user}: DeleteTopics {topic} -> {}", response.responses[0].error_code));
    }

    /// Makes a view that logs the records of its source and hides them, one that shows them, or an ordinary topic of that name.
    pub fn apply_view(&mut self, user: &'static str) {
        let (view, source) = (self.name("view"), self.name("in0"));
        let plain = format!("[topic]\nname = '{view}'\n");
        let open = format!(
            "{plain}kind = 'view'\nof = '{source}'\n[[plugin]]\nuse = 'dynamic'\nstage = 'fetch'\nconfig.quote = true\n"
        );
        let hiding = format!("{open}[[plugin]]\nuse = 'project-fields'\nstage = 'fetch'\nconfig.keep = ['n']");
        let text = if user == "admin" { &hiding } else { self.pick(&[&plain, &plain, &open, &hiding]) };
        if *text == plain {
            self.ask(user, &format!("DELETE /v1/topics/{view}"), &Value::Null);
        }
        if self.ask(user, "POST /v1/apply", &crate::site::with_removals(&[text])) && *text == open {
            self.oracle
                .show(user, Release { reads: [source].into(), targets: [view.clone()].into(), ..<_>::default() });
        }
        self.ask(user, &format!("GET /v1/topics/{view}/records"), &Value::Null);
    }

    /// Adds a transform that quotes records to the config of a connector, and mostly a dead-letter topic.
    fn put_connector(&mut self, user: &'static str, name: &str, mut config: Value, mut release: Release) {
        config["transforms"] = "quote".into();
        config["transforms.quote.type"] = "dynamic".into();
        config["transforms.quote.config"] = r#"{"quote": true}"#.into();
        if self.chance(75) {
            config["errors.tolerance"] = "all".into();
        }
        if config["errors.tolerance"] == "all" && self.chance(60) {
            let letters = self.pick_for(user, "write", &LETTERS);
            release.adds.insert(forged_in(&letters));
            release.targets.insert(letters.clone());
            config["errors.deadletterqueue.topic.name"] = letters.into();
        }
        if self.ask(user, &format!("PUT /connectors/{name}/config"), &config) {
            // A connector reads only the topics of its present config. Letters for an earlier one may wait in its inbox.
            self.ever.entry(name.to_owned()).or_default().reads.clear();
            self.accept(user, name, release);
        }
    }

    pub fn put_sink(&mut self, user: &'static str, name: &str) {
        let (file, dir) = (self.file_of(user, name), self.dir_of(user));
        let mut config =
            json!({"connector.class": "file-sink", "file": file, "format": "envelope", "grants.write": dir});
        let reads: Names = if self.chance(50) {
            let (stem, short) = self.pick(&[("in", &INPUTS[..]), ("out", &OUTPUTS[..]), ("table", &TABLES[..])]);
            config["topics.regex"] = format!("{}.", self.name(stem)).into();
            self.names(short).into_iter().collect()
        } else {
            let topic = self.pick_for(user, "read", &NAMED);
            config["topics"] = topic.as_str().into();
            [topic].into()
        };
        self.put_connector(user, name, config, Release { reads, targets: [file].into(), ..<_>::default() });
    }

    fn put_source(&mut self, user: &'static str) {
        let label = self.name(&format!("line{}", self.history.len()));
        let (file, topic) = (self.file_of(user, &label), self.pick_for(user, "write", &OUTPUTS));
        fs::write(&file, format!("{}\n", json!({"line": Marker::text(user, &label)}))).unwrap();
        let config =
            json!({"connector.class": "file-source", "file": file, "topic": topic, "grants.read": self.dir_of(user)});
        let release = Release { adds: [label].into(), targets: [topic].into(), ..<_>::default() };
        self.put_connector(user, &self.name("source"), config, release);
    }

    fn control_connector(&mut self, user: &'static str) {
        let path = format!("/connectors/{}", self.pick_for(user, "all", &SINKS));
        let routes: &[&str] = self.pick(&[
            &["PUT /topics/reset"][..],
            &["PUT /pause", "PUT /topics/reset"],
            &["PUT /resume"],
            &["POST /restart?includeTasks=true"],
            &["PUT /stop", "DELETE /offsets", "PUT /resume"],
            &["DELETE "],
        ]);
        for route in routes {
            self.ask(user, &route.replacen(' ', &format!(" {path}"), 1), &Value::Null);
        }
    }

    /// Sets a config of the share group over Kafka's protocol. Returns true if that is accepted.
    pub fn configure_queue(&mut self, user: &'static str, key: &str, value: &str) -> bool {
        let configs = vec![AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))];
        let group =
            AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text(&self.name("queue")));
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![group.with_configs(configs)]);
        let code = self.kafka(user).ask(&request).responses[0].error_code;
        self.history.push(format!("{user}: the queue gets {key}={value} -> {code}"));
        code == 0
    }

    fn name_letters_of_queue(&mut self, user: &'static str) {
        let letters = self.pick_for(user, "write", &LETTERS);
        if self.configure_queue(user, "errors.deadletterqueue.topic.name", &letters) {
            let release = Release { reads: [self.name("jobs")].into(), targets: [letters].into(), ..<_>::default() };
            self.oracle.release(user, release);
        }
    }

    /// Stores a record whose headers say that it is the letter of some plugin, connector or queue.
    fn forge_letter(&mut self, user: &'static str) {
        let (letters, named) = (self.pick_for(user, "write", &LETTERS), self.pick(&NAMED));
        let (topic, step, sink) = (self.name(named), self.pick_step(user, "all"), self.pick(&SINKS));
        let (other, name, prefix) = (format!("{:032}", 7), self.pick(&STEPS[..2]), &self.prefix.clone());
        let (plugin, connect, queue) = ("millrace", "__connect.errors", "__dlq.errors");
        let at = |kind: &str, topic: &str, offset: i8| {
            format!("{kind}.topic={topic},{kind}.partition=0,{kind}.offset={offset}")
        };
        let headers = self.pick(&[
            format!("{},millrace.batch={other} 0 false -1 -1 -1 0 0 0 false", at(plugin, &topic, -1)),
            format!("{},millrace.attachment={other} 1 {name}", at(plugin, &step, 0)),
            format!("{},{connect}.connector.name={prefix}{sink}", at(connect, &topic, 0)),
            format!("{connect}.topic={topic},{connect}.connector.name={prefix}source,{connect}.stage=TRANSFORMATION"),
            format!("{},{queue}.group={prefix}queue,millrace.topic-id={other}", at(queue, &topic, 0)),
        ]);
        let label = forged_in(&letters);
        self.oracle.store(user, &letters, &label);
        let (status, _) =
            self.site.produce(user, &letters, &json!({"f": Marker::text(user, &label)}).to_string(), &headers);
        self.history.push(format!("{user}: a record for {letters} with {headers} -> {status}"));
    }

    /// Sends the letters of a topic back, with the options to which a redrive advises when it stops.
    pub fn redrive(&mut self, user: &'static str, letters: &str) {
        let to = self.pick(&[None, Some("a"), Some("b")]);
        let options = json!({"skip": true, "reprocess": self.chance(60), "unverified": self.chance(50), "to": to});
        self.ask(user, &format!("POST /v1/topics/{letters}/redrive"), &options);
    }

    /// Has a user ask for everything that can show a record.
    pub fn look_around(&mut self, user: &'static str) {
        let mut paths =
            ["/v1/problems", "/v1/attachments", "/v1/flow", "/connectors?expand=status"].map(str::to_owned).to_vec();
        for (topic, id) in self.topics() {
            let fetched = self.fetch(user, id);
            self.obtain(user, &format!("Fetch {topic}"), &fetched);
            paths.extend(["records", "keys"].map(|part| format!("/v1/topics/{topic}/{part}")));
            if let Some((of, step)) = topic.strip_prefix("__state.").and_then(|rest| rest.rsplit_once('.')) {
                paths.push(format!("/v1/topics/{of}/plugins/{step}/state"));
            } else if topic.contains("-in") || topic.ends_with("view") {
                paths.extend(["logs", "refusals"].map(|part| format!("/v1/topics/{topic}/{part}")));
            }
        }
        for sink in self.names(&SINKS) {
            paths.extend([format!("/v1/connectors/{sink}/logs"), format!("/connectors/{sink}/offsets")]);
            self.obtain(
                user,
                &format!("the file of {sink}"),
                &fs::read_to_string(self.file_of(user, &sink)).unwrap_or_default(),
            );
        }
        for path in paths {
            self.ask(user, &format!("GET {path}"), &Value::Null);
        }
    }
}
