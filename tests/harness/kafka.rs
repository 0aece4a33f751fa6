//! Apache Kafka as the reference: nodes that are broker and controller, with default settings.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{extent, ports, tools};

/// Writes the configuration of a single node and formats its storage. Returns the path of the configuration. `config` takes precedence,
/// and `<port>` in its values stands for the port.
pub fn format(dir: &Path, port: u16, config: &[(String, String)]) -> PathBuf {
    let controller = ports::free();
    let file = dir.join("server.properties");
    let mut text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlog.dirs={}\n\
         offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\nshare.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n",
        data_dir(dir).display()
    );
    for (key, value) in config {
        text.push_str(&format!("{key}={}\n", value.replace("<port>", &port.to_string())));
    }
    std::fs::write(&file, text).expect("the configuration can be written");
    format_storage(&file);
    file
}

/// Formats the directories of a node that are not formatted yet.
pub fn format_storage(properties: &Path) {
    let mut format = tools::java().tool("kafka.tools.StorageTool");
    tools::stdout(format.args(["format", "--ignore-formatted", "-t", "bWlsbHJhY2UtcmVmZXJlZQ", "-c"]).arg(properties));
}

/// Does the same for a node of a cluster. `voters` are the addresses of the controllers; further nodes are only brokers.
pub fn format_node(dir: &Path, id: usize, address: &str, voters: &[String], config: &[(String, String)]) -> PathBuf {
    let quorum: Vec<String> = (1..).zip(voters).map(|(id, address)| format!("{id}@{address}")).collect();
    let controller = voters.get(id - 1).map(|address| format!(",CONTROLLER://{address}"));
    let own: [(&str, &str); 10] = [
        ("process.roles", if controller.is_some() { "broker,controller" } else { "broker" }),
        ("node.id", &id.to_string()),
        ("controller.quorum.voters", &quorum.join(",")),
        ("listeners", &format!("PLAINTEXT://{address}{}", controller.unwrap_or_default())),
        ("advertised.listeners", &format!("PLAINTEXT://{address}")),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.min.isr", "2"),
        // As in `examples/cluster`.
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ];
    std::fs::create_dir_all(dir).expect("a directory for the node");
    format(dir, 0, &[&own.map(|(key, value)| (key.to_owned(), value.to_owned())), config].concat())
}

/// Returns the directory of the partitions.
pub fn data_dir(dir: &Path) -> PathBuf {
    dir.join("data")
}

/// Returns the command that runs a formatted node.
///
/// Only the campaigns give it all compilers of the JVM, so only they may measure it. Otherwise it runs too briefly for them.
pub fn run(properties: &Path) -> Command {
    let java = tools::java();
    let mut command = if extent::is_full() {
        java.class(&["-Xmx1g", "-XX:+UseG1GC"], "kafka.Kafka")
    } else {
        java.short_lived("-Xmx1g", "kafka.Kafka")
    };
    command.arg(properties);
    command
}
