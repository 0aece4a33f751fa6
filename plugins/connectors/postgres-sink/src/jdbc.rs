//! The keys of the JDBC sinks of Debezium and Confluent.

use millrace::connector::{Limit, Translation};
use postgres_client::driver;

const NAMES: &[(&str, &str)] = &[
    ("connection.username", "connection.user"),
    ("collection.name.format", "table.name.format"),
    ("primary.key.mode", "pk.mode"),
    ("primary.key.fields", "pk.fields"),
    ("fields.whitelist", "field.include.list"),
    ("hibernate.default_schema", "connection.search.path"),
];

const DEFAULTS: &[(&str, &str)] = &[
    ("insert.mode", "insert"),
    ("pk.mode", "none"),
    ("delete.enabled", "false"),
    ("truncate.enabled", "false"),
    ("connection.sslmode", "prefer"),
];

const UTC: &[&str] = &["UTC", "Etc/UTC", "GMT", "Z"];
const IN_UTC: &str = "times are written in UTC; remove the key, and use columns of the type timestamptz";
const TABLES: &str = "remove the key, and choose the table with table.name.format or RegexRouter";
const ONLY_POSTGRES: &str = "this sink writes only to PostgreSQL; remove the key";

const LIMITS: &[Limit] = &[
    ("collection.naming.strategy", &["io.debezium.sink.naming.DefaultCollectionNamingStrategy"], TABLES),
    ("table.naming.strategy", &["io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy"], TABLES),
    ("collection.table.format", &["${table}"], TABLES),
    ("table.name.normalize", &["false"], TABLES),
    ("topics.to.tables.mapping", &[], TABLES),
    ("hibernate.physical_naming_strategy", &[], TABLES),
    (
        "column.naming.strategy",
        &["io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy"],
        "remove the key, and rename fields with ReplaceField",
    ),
    ("use.time.zone", UTC, IN_UTC),
    ("database.time_zone", UTC, IN_UTC),
    ("db.timezone", UTC, IN_UTC),
    ("hibernate.jdbc.time_zone", UTC, IN_UTC),
    ("timestamp.fields.list", &[], "remove the key, and convert each field with TimestampConverter"),
    ("string.output.value.column.name", &[], "each value must be a JSON object; remove the key"),
    ("replace.null.with.default", &["false"], "a null is written as null; remove the key"),
    ("dialect.name", &["PostgreSqlDatabaseDialect"], ONLY_POSTGRES),
    ("hibernate.dialect", &["org.hibernate.dialect.PostgreSQLDialect"], ONLY_POSTGRES),
    (
        "jdbc.credentials.provider.class",
        &["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"],
        "remove the key; connection.password can refer to a secret",
    ),
];

pub fn translate(config: &mut Translation) {
    config.rename(NAMES);
    driver::translate_keys(config, &["connection.", "hibernate.connection."], "connection.");
    driver::translate_url(config);
    config.lower_case(&["insert.mode", "pk.mode", "delete.enabled", "connection.sslmode"]);
    config.limit(LIMITS);
    translate_choice(config, "schema.evolution", &["auto.create", "auto.evolve"], ["none", "basic"]);
    translate_choice(config, "quote.sql.identifiers", &["quote.identifiers"], ["never", "always"]);
    translate_choice(config, "sql.quote.identifiers", &["quote.identifiers"], ["false", "true"]);
    if config.get("pk.mode") == Some("kafka") {
        let way_out =
            "add topic, partition and offset with InsertField, and name them in pk.fields with pk.mode=record_value";
        config.refuse("pk.mode", format!("not supported: {way_out}"));
    }

    let Some(class) = config.java_class.clone() else { return };
    config.add_defaults(DEFAULTS);
    if class.starts_with("io.debezium.") {
        config.add_defaults(&[("quote.identifiers", "false")]);
    } else {
        // Confluent's sink keeps the dots of a topic, so they separate a schema from a table.
        let format = config.get("table.name.format").unwrap_or("${topic}").replace("${topic}", "${topic.name}");
        config.set("table.name.format", &format);
    }
    if config.get("pk.mode") == Some("record_value") && config.get("pk.fields").is_none() {
        config.refuse("pk.mode", "a key of all fields is not supported; name its fields in pk.fields");
    }
}

/// Replaces a key that has one of two words by keys that are `false` for the first and `true` for the second.
fn translate_choice(config: &mut Translation, key: &str, flags: &[&str], [no, yes]: [&str; 2]) {
    let Some(word) = config.take(key).map(|word| word.trim().to_lowercase()) else { return };
    if word != no && word != yes {
        return config.refuse(key, format!("must be {no} or {yes}"));
    }
    for flag in flags {
        config.derive(flag, &(word == yes).to_string(), key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Translates settings that are written as `key=value`, separated by spaces.
    fn translated(class: Option<&str>, settings: &str) -> Translation {
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let settings = pairs.map(|(key, text)| (key.to_owned(), text.to_owned())).collect();
        let mut config = Translation::new(class.map(str::to_owned), false, settings);
        translate(&mut config);
        config
    }

    #[track_caller]
    fn check(config: &Translation, expected: &str) {
        assert_eq!(config.refused(), []);
        for (key, text) in expected.split(' ').filter_map(|pair| pair.split_once('=')) {
            assert_eq!(config.get(key).unwrap_or_default(), text, "{key}");
        }
    }

    /// Checks that only the first key is refused.
    #[track_caller]
    fn check_refused(class: Option<&str>, settings: &str) {
        let config = translated(class, settings);
        let keys: Vec<_> = config.refused().iter().map(|problem| problem.field.as_str()).collect();
        assert_eq!(keys, [settings.split('=').next().unwrap()], "{settings}");
    }

    const DEBEZIUM: Option<&str> = Some("io.debezium.connector.jdbc.JdbcSinkConnector");
    const CONFLUENT: Option<&str> = Some("io.confluent.connect.jdbc.JdbcSinkConnector");

    #[test]
    fn a_java_class_brings_its_defaults_and_the_name_of_the_plugin_does_not() {
        check(
            &translated(DEBEZIUM, ""),
            "insert.mode=insert pk.mode=none delete.enabled=false quote.identifiers=false",
        );
        check(&translated(CONFLUENT, ""), "table.name.format=${topic.name} quote.identifiers=");
        check(&translated(None, ""), "insert.mode= pk.mode= delete.enabled=");
    }

    #[test]
    fn foreign_keys_become_those_of_the_plugin() {
        let given = "collection.name.format=t primary.key.mode=RECORD_KEY primary.key.fields=id schema.evolution=basic";
        for class in [DEBEZIUM, None] {
            check(
                &translated(class, given),
                "table.name.format=t pk.mode=record_key pk.fields=id auto.create=true auto.evolve=true",
            );
        }
    }

    #[test]
    fn the_parameters_of_a_url_become_keys() {
        let url = "connection.url=jdbc:postgresql://[::1]/d%2Db?user=u&password=a%26b+c&currentSchema=s&ssl&tcpKeepAlive=true";
        let config = translated(CONFLUENT, url);
        check(&config, "connection.url=postgresql://[::1]/d-b connection.user=u connection.search.path=s");
        check(&config, "connection.sslmode=verify-full");
        assert_eq!(config.get("connection.password"), Some("a&b c"));
        let url = "connection.url=postgres://u:a+b@h:1/d?ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory";
        check(&translated(None, url), "connection.password=a+b connection.sslmode=require");
        let both = "connection.ssl=true connection.url=postgres://h/d?sslmode=disable";
        check(&translated(DEBEZIUM, both), "connection.sslmode=disable");
    }

    #[test]
    fn a_url_with_an_unescaped_password_is_refused_without_showing_it() {
        for odd in [
            "postgres://u:SE/CRET@h/d",
            "postgres://u:1/SECRET@h/d",
            "postgres://h/d?password=a&SECRET=",
            "mysql://h/d",
        ] {
            let config = translated(None, &format!("connection.url={odd}"));
            assert!(matches!(config.refused(), [only] if !only.reason.contains("CRET")), "{config:?}");
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_under_the_key_that_the_config_has() {
        check_refused(DEBEZIUM, "primary.key.mode=kafka");
        check_refused(DEBEZIUM, "primary.key.mode=record_value");
        check_refused(DEBEZIUM, "collection.name.format=a table.name.format=b");
        check_refused(CONFLUENT, "db.timezone=Europe/Berlin");
        check_refused(None, "connection.url=postgres://h/d?password=(hidden)");
    }
}
