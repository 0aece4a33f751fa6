use std::path::Path;

use crate::{Environment, NodeOptions, Overrides};

fn environment(variables: &str) -> Environment {
    let pairs = variables.split_whitespace().map(|it| it.split_once('=').unwrap());
    Environment::new(pairs.map(|(name, value)| (format!("MILLRACE_{name}"), value.to_owned())))
}

fn options(file: &str, variables: &str) -> Result<NodeOptions, String> {
    let overrides = Overrides { environment: environment(variables), ..Overrides::default() };
    let file = (!file.is_empty()).then_some(("node.toml", file, Path::new("")));
    NodeOptions::from_text(file, &overrides).map_err(|problems| problems.to_string())
}

#[test]
fn variables_give_the_same_options_as_a_file() {
    let file = "node-id = 2\ndata-dir = ['a', 'b']\ncluster = { seeds = ['a:1', 'b:1'], rack = '7' }\n\
                plugins = { clock = false, threads = 3 }\nconnectors.read = []\nconfig.'log.retention.hours' = 24";
    let variables = "NODE_ID=2 DATA_DIR=a,b CLUSTER_SEEDS=a:1,b:1 CLUSTER_RACK=7 PLUGINS_CLOCK=false PLUGINS_THREADS=3 \
                     CONNECTORS_READ=, CONFIG_LOG_RETENTION_HOURS=24 LISTEN= CONFIG_DIR=profiles BROKER=a:1";
    assert_eq!(options("", variables).unwrap(), options(file, "").unwrap());
}

#[test]
fn a_variable_replaces_its_key_and_keeps_the_rest_of_the_table() {
    let plugins = options("[plugins]\nthreads = 1\nmemory = '32MiB'", "PLUGINS_THREADS=5").unwrap().plugins;
    assert_eq!((plugins.threads, plugins.memory), (Some(5), 32 << 20));
}

#[test]
fn an_error_names_its_variable() {
    for (variables, error) in [
        ("NODE_ID=one", "environment: MILLRACE_NODE_ID: expected an integer, found the string \"one\""),
        ("LISTEN=9092", "environment: MILLRACE_LISTEN: \"9092\" is not an address"),
        ("CONFIG_LOG_RETENTION_HOUR=1", "environment: MILLRACE_CONFIG_LOG_RETENTION_HOUR: "),
        ("NODE_ID=1 CLUSTER_RACK=a", "environment: cluster.seeds: is missing"),
        ("DATA_DIR=\u{fffd}", "environment: MILLRACE_DATA_DIR: the value is not UTF-8"),
        ("DATA_DIR=\"/data\"", "environment: MILLRACE_DATA_DIR: the quotes around the value"),
        ("DATA_DIR=[\"a\",\"b\"]", "environment: MILLRACE_DATA_DIR: a list in a variable has no brackets"),
        ("CONNECTORS_READ=[]", "environment: MILLRACE_CONNECTORS_READ: a list in a variable has no brackets"),
    ] {
        let found = options("", variables).unwrap_err();
        assert!(found.starts_with(error), "{variables}: {found}");
    }
    let misspelled = [("MILLRACE_LISTNE".to_owned(), "MILLRACE_LISTEN".to_owned())];
    assert_eq!(environment("LISTNE=a:1 SERVICE_HOST=a TOKEN_FILE=a").misspelled(), misspelled);
}

#[test]
fn a_kafka_config_under_another_prefix_is_pointed_out_and_a_variable_of_kubernetes_is_not() {
    let similar = |name: &str| {
        let environment = Environment::new([(name.to_owned(), "3".to_owned())]);
        assert_eq!(environment.names().count(), 0);
        environment.misspelled().first().map(|(_, similar)| similar.clone())
    };
    for name in ["KAFKA_NUM_PARTITIONS", "KAFKA_CFG_NUM_PARTITIONS", "MILLRACE_NUM_PARTITIONS"] {
        assert_eq!(similar(name).as_deref(), Some("MILLRACE_CONFIG_NUM_PARTITIONS"));
    }
    for name in ["KAFKA_PORT", "KAFKA_HOME", "MILLRACE_PORT", "MILLRACE_HTTP_PORT", "MILLRACE_PORT_9092_TCP"] {
        assert_eq!(similar(name), None);
    }
}

#[test]
fn a_final_line_break_is_no_part_of_a_value_and_an_address_of_ipv6_is_no_list() {
    let variables = [("NODE_ID", "1"), ("CLUSTER_SEEDS", "[::1]:1,[::1]:2"), ("CLUSTER_RACK", "a\r\n")];
    let environment = Environment::new(variables.map(|(name, text)| (format!("MILLRACE_{name}"), text.to_owned())));
    let found = NodeOptions::from_text(None, &Overrides { environment, ..Overrides::default() }).unwrap();
    assert_eq!(found, options("node-id = 1\ncluster = { seeds = ['[::1]:1', '[::1]:2'], rack = 'a' }", "").unwrap());
}
