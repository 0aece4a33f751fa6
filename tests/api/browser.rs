//! The console in Chromium. Each test starts nodes, and runs a script of the folder `browser` against them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_tests::broker::Options;
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::leash::Leashed;
use millrace_tests::{paths, patience, rest, tools};

/// Starts nodes with further configs, and waits until they are ready.
fn start(nodes: usize, config: &[(&str, &str)]) -> Cluster {
    let factor = nodes.to_string();
    let common = [("default.replication.factor", factor.as_str()), ("min.insync.replicas", "1")];
    let config = common.iter().chain(config).map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let layout = Layout { roles: vec![BOTH; nodes], ..Layout::default() };
    let cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    cluster.ids().for_each(|id| wait_until_ready(&cluster, id));
    cluster
}

/// Starts a node with an authorizer, whose HTTP port takes passwords. `admin` is a super user, and `eve` has no rights.
/// The password of each is `NAME-password`.
fn start_secured() -> Cluster {
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                 user_admin=\"admin-password\" user_eve=\"eve-password\";";
    let config = [
        ("listener.security.protocol.map", "HTTP:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.http.plain.sasl.jaas.config", users),
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:admin;User:ANONYMOUS"),
    ];
    start(1, &config)
}

fn wait_until_ready(cluster: &Cluster, id: usize) {
    patience::until(|| rest::call(cluster.http(id), "GET", "/ready", None), |it| matches!(it, Some((200, _))));
}

/// Returns the command for a script, which takes the addresses of nodes, or nothing if a tool is missing.
pub fn command(script: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(paths::root().join("tests/api/browser").join(script)).env("PACKAGES", tools::browser());
    node
}

/// Restarts node 1 with an HTTP port that takes only the users of the identity provider on this port.
fn trust_provider(cluster: &mut Cluster, port: usize) {
    let tables = format!(
        "[console]\nclient-id = 'console'\n[config]\n\
         'listener.security.protocol.map' = 'HTTP:SASL_PLAINTEXT'\n\
         'sasl.enabled.mechanisms' = 'OAUTHBEARER'\n\
         'sasl.oauthbearer.jwks.endpoint.url' = 'http://127.0.0.1:{port}/keys'\n\
         'sasl.oauthbearer.expected.issuer' = 'http://127.0.0.1:{port}'\n\
         'sasl.oauthbearer.expected.audience' = 'millrace'\n"
    );
    cluster.kill(1);
    cluster.edit(1, "[config]\n", &tables);
    cluster.spawn(1);
    wait_until_ready(cluster, 1);
}

/// Runs a script with the addresses of all nodes, and serves its requests `kill N`, `start N` and `trust PORT`.
fn run(script: &str, cluster: &mut Cluster) {
    let mut node = command(script);
    node.args(cluster.ids().map(|id| format!("http://127.0.0.1:{}", cluster.http(id))));
    let (output, input) = std::io::pipe().unwrap();
    let mut process = Leashed::spawn(node.stdin(Stdio::piped()).stdout(input.try_clone().unwrap()).stderr(input));
    // The command keeps the pipe open.
    drop(node);
    let mut answers = process.child().stdin.take().unwrap();
    patience::during(&script, || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            eprintln!("{line}");
            let Some((action, id)) = line.strip_prefix("request: ").and_then(|it| it.split_once(' ')) else { continue };
            match (action, id.parse().unwrap()) {
                ("kill", id) => cluster.kill(id),
                ("start", id) => {
                    cluster.spawn(id);
                    wait_until_ready(cluster, id);
                }
                ("trust", port) => trust_provider(cluster, port),
                _ => panic!("{script} has made an unknown {line}"),
            }
            writeln!(answers).unwrap();
        }
    });
    assert!(process.child().wait().unwrap().success(), "{script} has failed");
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_frame_serves_keyboards_and_phones_and_outlives_its_node() {
    run("frame.js", &mut start(3, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_connector_is_deployed_operated_and_edited() {
    run("connectors.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn iceberg_tables_are_shown_with_their_lag_and_the_lines_that_query_them() {
    run("iceberg.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn schemas_are_registered_and_compared() {
    run("schemas.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn rights_are_given_and_explained_and_a_user_sees_only_its_own() {
    run("access.js", &mut start_secured());
}

#[needs(chromium, nginx, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_console_works_below_a_path_of_nginx() {
    run("proxy.js", &mut start_secured());
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn figures_that_a_dead_node_lacks_look_unknown_or_partial() {
    run("unknown.js", &mut start(3, &[]));
}

#[needs(chromium, nginx, node)]
#[test]
fn users_log_in_at_an_identity_provider_or_with_its_token() {
    run("login.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn records_are_paged_found_followed_and_produced() {
    run("records.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
fn topics_are_created_changed_and_deleted() {
    run("topics.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
fn dialogs_act_only_on_what_they_have_shown_and_pages_show_their_problems() {
    let small = [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];
    run("true-effects.js", &mut start(1, &small));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn groups_and_queues_are_shown_reset_and_deleted() {
    run("groups.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_user_without_rights_sees_and_changes_no_topic_and_no_group() {
    run("topic-rights.js", &mut start_secured());
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_overview_and_the_flow_show_a_halted_plugin_to_those_who_may_see_it() {
    run("flow.js", &mut start_secured());
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_node_is_drained_with_progress_and_the_overview_shows_its_death() {
    run("cluster.js", &mut start(3, &[("reassignment.throttled.rate", "50000")]));
}

#[test]
#[ignore = "takes the picture of the README: .ci/campaign screenshot"]
fn screenshot_of_the_flow() {
    run("screenshot.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_halted_plugin_is_found_and_fixed_and_its_dead_letters_are_redriven() {
    run("workbench.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn plugins_are_inspected_and_operated_by_those_who_may() {
    run("plugins.js", &mut start_secured());
}

#[needs(chromium, node)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn queries_are_run_followed_and_downloaded() {
    run("sql.js", &mut start(1, &[]));
}

#[needs(chromium, node)]
#[test]
fn mistakes_and_changes_of_others_are_shown_in_the_workbench_the_schemas_and_sql() {
    run("mistakes.js", &mut start(1, &[]));
}
