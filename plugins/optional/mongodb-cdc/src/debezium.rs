//! The keys of Debezium's connector for MongoDB.

use millrace::connector::{Limit, Translation};

/// The names of Debezium before 2.0.
const OLD_NAMES: &[(&str, &str)] = &[
    ("mongodb.name", "topic.prefix"),
    ("database.whitelist", "database.include.list"),
    ("database.blacklist", "database.exclude.list"),
    ("collection.whitelist", "collection.include.list"),
    ("collection.blacklist", "collection.exclude.list"),
    ("field.blacklist", "field.exclude.list"),
];

const MODES: &[&str] = &[
    "snapshot.mode",
    "capture.mode",
    "capture.mode.full.update.type",
    "capture.scope",
    "filters.match.mode",
    "json.serialization.mode",
];

const NO_CLASSES: &str = "Java classes cannot run here; remove the key";
const TOPICS: &str = "topics are PREFIX.DATABASE.COLLECTION; remove the key, and rename them with RegexRouter";
const NO_SIGNALS: &str = "remove the key; to read a collection again, set the state in its offset to again";
const WHOLE_SNAPSHOT: &str = "a snapshot has all documents of the included collections; remove the key";
const STRATEGIES: &[&str] = &["io.debezium.schema.DefaultTopicNamingStrategy"];
const PROVIDERS: &[&str] = &["io.debezium.connector.mongodb.connection.DefaultMongoDbAuthProvider"];

const LIMITS: &[Limit] = &[
    ("mongodb.hosts", &[], "write the hosts in mongodb.connection.string, and remove the key"),
    ("mongodb.connection.mode", &["sharded"], "connect to a mongos, and remove the key"),
    ("mongodb.authentication.class", PROVIDERS, NO_CLASSES),
    ("field.renames", &[], "remove the key; with document.format=object, a transform can rename fields"),
    ("capture.start.op.time", &["-1"], "the stream begins at the first start; remove the key"),
    ("cursor.pipeline.order", &["internal_first", "user_first"], "the lists always apply; remove the key"),
    ("cursor.oversize.handling.mode", &["fail"], "a change of more than 16 MiB stops the task; remove the key"),
    ("snapshot.include.collection.list", &[], WHOLE_SNAPSHOT),
    ("snapshot.collection.filter.overrides", &[], WHOLE_SNAPSHOT),
    ("topic.naming.strategy", STRATEGIES, TOPICS),
    ("topic.delimiter", &["."], TOPICS),
    ("provide.transaction.metadata", &["false"], "remove the key; source.lsid and txnNumber tell the transaction"),
    ("event.processing.failure.handling.mode", &["fail"], "set errors.tolerance instead, and remove the key"),
    ("signal.data.collection", &[], NO_SIGNALS),
    ("signal.kafka.topic", &[], NO_SIGNALS),
    ("notification.sink.topic.name", &[], "remove the key; the connector's offsets show the progress of a snapshot"),
    ("converters", &[], NO_CLASSES),
    ("post.processors", &[], NO_CLASSES),
    ("sourceinfo.struct.maker", &["io.debezium.connector.mongodb.MongoDbSourceInfoStructMaker"], NO_CLASSES),
];

pub fn translate(config: &mut Translation) {
    config.rename(OLD_NAMES);
    config.lower_case(MODES);
    config.limit(LIMITS);
    match config.get("snapshot.mode") {
        // Where Debezium would read all collections again, the task stops and names the way to do that.
        Some("when_needed") => config.replace("snapshot.mode", "initial", "snapshot.mode"),
        None | Some("initial" | "no_data" | "never") => {}
        Some(_) => config.refuse("snapshot.mode", "not supported: write initial or no_data"),
    }
    // For Debezium, this turns heartbeats off. The offset must still stay within the oplog.
    if config.get("heartbeat.interval.ms") == Some("0") {
        config.take("heartbeat.interval.ms");
    }
    // Debezium never sends a truncation for MongoDB, so its consumers do not expect one.
    if config.java_class.is_some() {
        let skipped = format!("t,{}", config.get("skipped.operations").unwrap_or_default());
        config.set("skipped.operations", &skipped);
    }
}
