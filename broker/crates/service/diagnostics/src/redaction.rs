//! Decides which texts a support bundle may have.
//!
//! No pattern recognizes a record, or a secret under an innocent name. So each list here names what is shown, and
//! everything else is hidden. A text is shown if it is a name, or if it comes from a part of the broker that reads
//! neither the keys and values of records nor the configs of plugins and connectors.

use millrace_problems::{Code, Problem};
use millrace_secrets::{HIDDEN, names_a_secret};
use serde_json::{Map, Value};

/// Maximum number of characters of a text in a line of the log.
const MAX_TEXT: usize = 1000;

/// The fields of the log that have names, addresses and places in all modules.
const NAMES: &str = "action backtrace caller changelog component connector dir directory effect group hash host level \
    listener location logger mechanism member name node offset partition path peer plugin port state table task topic \
    topics transactional_id version";

/// The beginnings of the targets whose other fields, such as `error` and `cause`, are shown too.
const PLAIN_TARGETS: [&str; 19] = [
    "millrace::cli",
    "millrace_backup",
    "millrace_bucket",
    "millrace_cluster",
    "millrace_coordinator::markers",
    "millrace_coordinator::runtime",
    "millrace_node::descriptors",
    "millrace_node::base::clock",
    "millrace_node::bucket",
    "millrace_node::dirs::directories",
    "millrace_node::dirs::disks",
    "millrace_node::dirs::watchdog",
    "millrace_node::security::certificates",
    "millrace_partition",
    "millrace_problems::repairs",
    "millrace_replication",
    "millrace_server::listener",
    "millrace_storage",
    "millrace_tls::server",
];
/// The exceptions among them. They pass on the errors of any request, and the reasons for which a batch is refused.
const QUOTING_TARGETS: [&str; 3] =
    ["millrace_cluster::network", "millrace_cluster::proposer", "millrace_partition::state"];

/// The problems whose cause and next step are shown.
const PLAIN_PROBLEMS: &[Code] = &[
    Code::DiskFull,
    Code::DiskLow,
    Code::DiskFailed,
    Code::MetadataDamaged,
    Code::RecordsLost,
    Code::ReplicaDamaged,
    Code::ClockSkewed,
    Code::CertificateUnusable,
    Code::CertificateExpiring,
    Code::PlaintextAllowed,
    Code::DuplicateNode,
    Code::NameUnresolved,
    Code::WrongNode,
    Code::NodeUnreachable,
    Code::NoController,
    Code::BrokerFenced,
    Code::BucketDiffers,
    Code::BucketUnavailable,
    Code::BucketMissing,
    Code::BucketFenced,
    Code::HistoryDamaged,
    Code::BackupDamaged,
    Code::ReadReplicaStopped,
    Code::ReadReplicaOld,
    Code::PartitionOffline,
    Code::LeaderCatchingUp,
    Code::ArchiveStalled,
    Code::UnderMinIsr,
    Code::UnderReplicated,
    Code::TooFewReplicas,
    Code::RestorePointOld,
    Code::DamageRepaired,
    Code::AclsNotEnforced,
    Code::AuditNotStored,
    Code::TransactionOpen,
    Code::RecordsExpiring,
    Code::ReaderStalled,
    Code::LagGrowing,
    Code::Unauthenticated,
];

/// The settings of connectors whose values are shown.
const PLAIN_SETTINGS: &str = "connector.class errors.deadletterqueue.topic.name errors.tolerance header.converter \
    key.converter name tasks.max topic topic.prefix topics topics.regex transforms value.converter";
/// The last words of the settings that are shown if they are numbers.
const QUANTITIES: [&str; 7] = ["bytes", "max", "ms", "records", "retries", "size", "timeout"];

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Hides the texts of a line of the log that could have secrets or records.
pub(crate) fn hide_in_line(target: &str, message: &mut Value, fields: &mut Map<String, Value>) {
    // Our messages are constant. A library puts values into its messages, and openraft even whole commands.
    if !target.starts_with("millrace") {
        *message = HIDDEN.into();
        fields.clear();
    }
    let is_among = |targets: &[&str]| targets.iter().any(|start| target.starts_with(start));
    let is_plain = is_among(&PLAIN_TARGETS) && !is_among(&QUOTING_TARGETS);
    for (name, value) in fields {
        let Value::String(text) = value else { continue };
        *text = match is_plain || is_listed(NAMES, name) {
            true => without_credentials(text).chars().take(MAX_TEXT).collect(),
            false => HIDDEN.to_owned(),
        };
    }
}

/// Hides the causes and the next steps that could quote a record, a config or the response of another system.
pub fn hide_in_problems(problems: &mut [Problem]) {
    for problem in problems {
        let is_plain = PLAIN_PROBLEMS.iter().any(|code| code.name() == problem.code);
        problem.own_words = None;
        for text in [&mut problem.cause, &mut problem.next_step] {
            *text = if is_plain { without_credentials(text) } else { HIDDEN.to_owned() };
        }
    }
}

/// Returns the keys at the top of the config of a plugin or a connector. Only switches, quantities and the values of
/// the listed settings are shown.
pub fn settings(config: &Value) -> Value {
    let shown = |(key, value): (&String, &Value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let is_switch = text == "true" || text == "false";
        let last_word = key.rsplit(['.', '-', '_']).next().unwrap_or_default();
        let is_quantity = QUANTITIES.contains(&last_word) && text.parse::<i64>().is_ok();
        (key.clone(), if is_switch || is_quantity { value.clone() } else { HIDDEN.into() })
    };
    config.as_object().into_iter().flatten().map(shown).collect()
}

/// Like [`settings`], with the settings that the broker itself reads from the config of a connector.
pub fn connector_settings(config: &Value) -> Value {
    let mut shown = settings(config);
    for (key, value) in shown.as_object_mut().into_iter().flatten().filter(|(key, _)| is_listed(PLAIN_SETTINGS, key)) {
        *value = config.get(key).cloned().unwrap_or_default();
    }
    shown
}

/// Returns the value of one of Kafka's configs. The caller must leave out those of the type password.
pub fn kafka_config(key: &str, value: &str) -> Value {
    if names_a_secret(key) { HIDDEN.into() } else { without_credentials(value).into() }
}

/// Removes the user, the password and the parameters from each URL in a text.
fn without_credentials(text: &str) -> String {
    let word = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        // A password that is not escaped can have any character, so the last `@` counts.
        let (user, address) = rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
        // But that `@` can also be in a parameter.
        let is_ambiguous = user.is_some_and(|user| user.contains(['?', ';', '#']));
        let address = address.split(['?', ';', '#']).next().filter(|_| !is_ambiguous).unwrap_or(HIDDEN);
        format!("{scheme}://{address}")
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn line(target: &str) -> String {
        let mut message = json!("it has failed");
        let mut fields = json!({"topic": "orders", "offset": 7, "error": "TEXT", "new_field": "TEXT"});
        hide_in_line(target, &mut message, fields.as_object_mut().unwrap());
        format!("{message} {fields}")
    }

    #[test]
    fn a_line_keeps_its_texts_only_if_its_module_reads_no_records() {
        assert!(line("millrace_storage::log").contains(r#""error":"TEXT""#));
        for target in ["millrace_plugins::pipeline", "millrace_partition::state", "millrace_audit", "millrace_new"] {
            let expected = r#""it has failed" {"error":"(hidden)","new_field":"(hidden)","offset":7,"topic":"orders"}"#;
            assert_eq!(line(target), expected);
        }
        assert_eq!(line("openraft::core"), r#""(hidden)" {}"#);
    }

    #[test]
    fn a_problem_of_an_unknown_kind_has_no_texts() {
        let problem = |code: &str| Problem {
            code: code.to_owned(),
            subject: "topic orders".to_owned(),
            about: None,
            since: 1,
            cause: "TEXT".to_owned(),
            summary: None,
            next_step: "TEXT".to_owned(),
            own_words: None,
            nodes: Vec::new(),
        };
        let mut problems = ["disk-full", "plugin-halted", "of-a-later-release"].map(problem);
        hide_in_problems(&mut problems);
        assert_eq!(problems.map(|it| it.cause + &it.next_step), ["TEXTTEXT", "(hidden)(hidden)", "(hidden)(hidden)"]);
    }

    #[test]
    fn a_config_shows_its_keys_switches_and_quantities() {
        let config =
            json!({"pin": 1234, "map": {"alice": 1}, "batch.size": "5", "max": "x", "strict": true, "topics": "a"});
        let mut expected =
            json!({"pin": HIDDEN, "map": HIDDEN, "batch.size": "5", "max": HIDDEN, "strict": true, "topics": HIDDEN});
        assert_eq!(settings(&config), expected);
        expected["topics"] = "a".into();
        assert_eq!(connector_settings(&config), expected);
    }

    #[test]
    fn a_url_loses_its_credentials() {
        for (text, shown) in [
            ("at https://u:SEKRET@h/keys now", "at https://h/keys now"),
            ("https://u:SEK/R@ET@h:1/a?sig=SEKRET", "https://h:1/a"),
            ("https://h/a?user=a@b&key=SEKRET", "https://(hidden)"),
            ("PLAINTEXT://a:1,SSL://b:2", "PLAINTEXT://a:1,SSL://b:2"),
        ] {
            assert_eq!(without_credentials(text), shown);
        }
    }
}
