//! Runs Java programs, most of them Kafka's tools.
//!
//! The tests start hundreds of tools, and a tool spends most of its time loading classes. So the tools share an archive
//! of loaded classes (class data sharing), and log without a config file. That halves their processor time.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::broker::{Broker, Kind, Options};
use crate::tools::stdout;

/// Programs of the tests run for a short time, so the optimizing compiler would cost more than it saves.
const SHORT_LIVED: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"];
/// The codecs load native code, and Hadoop and Netty use `Unsafe`. Java would warn about both on standard error.
const NATIVE_ACCESS: [&str; 2] = ["--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"];
/// Writes errors to standard error.
const SIMPLE_LOG: &str = "-Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory";
/// The tools whose classes go into the archive, with their arguments.
const SAMPLES: [(&str, &str); 4] = [
    ("TopicCommand", "--create --topic sample"),
    ("ConsoleProducer", "--topic sample"),
    ("consumer.ConsoleConsumer", "--topic sample --from-beginning --max-messages 1"),
    ("consumer.group.ConsumerGroupCommand", "--describe --all-groups"),
];

/// Java with the jars and the compiled classes of a directory.
#[derive(Debug)]
pub struct Java {
    pub(crate) libs: PathBuf,
    pub(crate) classes: PathBuf,
    pub(crate) log4j: PathBuf,
    pub(crate) archive: Option<PathBuf>,
}

impl Java {
    /// Returns Java with these jars and no classes of the tests.
    pub(crate) fn of_jars(libs: PathBuf) -> Self {
        Self { classes: libs.clone(), libs, log4j: PathBuf::new(), archive: None }
    }

    /// Returns the command `java CLASS` with the jars on the class path.
    pub fn class(&self, jvm: &[&str], class: &str) -> Command {
        let mut command = Command::new("java");
        command.args(NATIVE_ACCESS).args(jvm).arg(format!("-Dlog4j2.configurationFile={}", self.log4j.display()));
        command.arg("-cp").arg(self.class_path()).arg(class);
        command
    }

    /// Returns the class path. It must begin with that of the archive.
    pub fn class_path(&self) -> String {
        format!("{}/*:{}", self.libs.display(), self.classes.display())
    }

    /// Returns the path of the jar of this artifact.
    pub fn jar(&self, artifact: &str) -> PathBuf {
        let mut jars = fs::read_dir(&self.libs).expect("the jars are there").flatten();
        jars.find(|jar| jar.file_name().to_string_lossy().starts_with(artifact)).expect("the jar is there").path()
    }

    /// Returns the command for one of Kafka's tools.
    pub fn tool(&self, class: &str) -> Command {
        self.short_lived(SIMPLE_LOG, class)
    }

    /// Returns the command for an application that runs as long as its test.
    pub fn application(&self, class: &str) -> Command {
        self.short_lived("-Xmx256m", class)
    }

    pub(crate) fn short_lived(&self, option: &str, class: &str) -> Command {
        // Another version of Java ignores the archive, and would say so on standard output.
        let archive = self.archive.as_ref().map(|file| format!("-XX:SharedArchiveFile={}", file.display()));
        let jvm = SHORT_LIVED.into_iter().chain([option, "-Xlog:disable"]).chain(archive.as_deref());
        self.class(&Vec::from_iter(jvm), class)
    }

    /// Runs a few tools against a broker, and writes an archive of the classes that they have loaded.
    pub(crate) fn write_archive(&self, archive: &Path) {
        let (broker, list) = (Broker::of(Kind::Millrace, Options::default()), archive.with_extension("classes"));
        let (input, mut classes, mut seen) = (archive.with_extension("input"), String::new(), BTreeSet::new());
        fs::write(&input, "a record\n").expect("a file");
        for (tool, arguments) in SAMPLES {
            let record = format!("-XX:DumpLoadedClassList={}", list.display());
            let mut command = self.short_lived(&record, &format!("org.apache.kafka.tools.{tool}"));
            command.args(["--bootstrap-server", &broker.bootstrap()]).args(arguments.split(' '));
            stdout(command.stdin(File::open(&input).expect("the input")));
            let loaded = fs::read_to_string(&list).expect("a list of classes");
            // Java numbers the classes, anew in each list.
            let lines = loaded.lines().filter(|line| !line.contains(" source: "));
            let names = lines.map(|line| line.split_once(" id: ").map_or(line, |(name, _)| name));
            classes.extend(names.filter(|name| seen.insert((*name).to_owned())).flat_map(|name| [name, "\n"]));
        }
        fs::write(&list, classes).expect("a file");
        let mut dump = Command::new("java");
        dump.args(NATIVE_ACCESS).arg("-Xshare:dump").arg(format!("-XX:SharedClassListFile={}", list.display()));
        dump.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
        stdout(dump.arg("-cp").arg(self.libs.join("*")));
    }
}
