//! The command line: its reference is generated from `--help`, and the commands in the manual must exist.

use crate::markdown::{Page, paragraph, spans, table};
use crate::{expect_generated, expect_no_mistakes, pages, read};
use millrace_tests::broker::millrace;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::LazyLock;

/// The options that the reference describes once, because most commands have them.
const COMMON: [&str; 6] = [
    "--broker <HOST:PORT>",
    "--token-file <FILE>",
    "--command-config <FILE>",
    "--profile <NAME>",
    "--json",
    "--kafka <HOST:PORT>",
];

static MILLRACE: LazyLock<Help> = LazyLock::new(|| Help::of("millrace"));

/// What `--help` says about a command.
struct Help {
    /// The command, such as `millrace topic create`.
    name: String,
    about: String,
    usage: String,
    /// The arguments and the options, each with its description.
    options: Vec<(String, String)>,
    commands: Vec<Help>,
}

impl Help {
    fn of(name: &str) -> Self {
        let mut command = Command::new(millrace());
        // With so many columns, no line is wrapped.
        command.arg0("millrace").args(name.split(' ').skip(1)).arg("--help").env_clear().env("COLUMNS", "10000");
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let (about, rest) = text.split_once("Usage: ").unwrap();
        let commands = entries(rest, "Commands:").into_iter().filter(|(command, _)| command != "help");
        Self {
            name: name.to_owned(),
            about: about.trim().trim_end_matches('.').to_owned(),
            usage: rest.lines().next().unwrap().to_owned(),
            options: [entries(rest, "Arguments:"), entries(rest, "Options:")].concat(),
            commands: commands.map(|(command, _)| Self::of(&format!("{name} {command}"))).collect(),
        }
    }

    /// Returns its section of the reference, followed by those of its subcommands.
    fn section(&self) -> String {
        let level = "#".repeat(self.name.split(' ').count());
        let mut text = format!("{level} {}\n\n{}", self.name, paragraph(&format!("{}.", self.about)));
        if !self.commands.is_empty() {
            return text + &self.commands.iter().map(Self::section).collect::<String>();
        }
        text += &format!("    {}\n\n", self.usage);
        let options = self.options.iter().filter(|(option, _)| option != "-h, --help");
        let (common, own): (Vec<_>, Vec<_>) = options.partition(|(option, _)| COMMON.contains(&option.as_str()));
        if !own.is_empty() {
            text += &table(["argument", "meaning"], own.iter().map(|(it, about)| [format!("`{it}`"), about.clone()]));
        }
        if !common.is_empty() {
            let flags = common.iter().filter_map(|(option, _)| option.split(' ').next());
            text += &paragraph(&format!("Common options: `{}`.", flags.collect::<Vec<_>>().join("`, `")));
        }
        text
    }

    /// Returns the first of these words that is neither a subcommand nor an option, although it must be one.
    fn unknown<'a>(&self, words: &[&'a str]) -> Option<&'a str> {
        let is_name = |word: &str| word.starts_with(char::is_lowercase);
        if let [word, rest @ ..] = words
            && !self.commands.is_empty()
            && is_name(word)
            && *word != "help"
        {
            let command = self.commands.iter().find(|it| it.name.rsplit(' ').next() == Some(word));
            return command.map_or(Some(word), |command| command.unknown(rest));
        }
        let mut flags = words.iter().filter_map(|word| word.trim_matches(['[', ']', ',']).split('=').next());
        let exists = |flag| self.options.iter().any(|(option, _)| option.split([',', ' ']).any(|it| it == flag));
        flags.find(|flag| flag.starts_with('-') && is_name(flag.trim_start_matches('-')) && !exists(*flag))
    }
}

/// Returns the names and the descriptions in a list of the help. A description may continue on further lines.
fn entries(help: &str, title: &str) -> Vec<(String, String)> {
    let mut entries: Vec<(String, String)> = Vec::new();
    let lines = help.lines().skip_while(|line| *line != title).skip(1);
    for line in lines.take_while(|line| line.is_empty() || line.starts_with(' ')).filter(|it| !it.trim().is_empty()) {
        match entries.last_mut().filter(|_| line.starts_with("        ")) {
            Some((_, about)) => {
                let separator = if about.is_empty() { "" } else { "<br>" };
                about.extend([separator, &line.split_whitespace().collect::<Vec<_>>().join(" ")]);
            }
            None => {
                let (name, about) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                entries.push((name.to_owned(), about.trim().to_owned()));
            }
        }
    }
    entries
}

/// Returns the arguments of each call of `millrace` in a line of a shell.
fn calls(line: &str) -> Vec<Vec<&str>> {
    let is_prefix = |word: &&str| ["$", "until", "do", "sudo"].contains(word) || word.contains('=');
    let arguments = |command| {
        let mut words = str::split_whitespace(command).skip_while(is_prefix);
        (words.next()? == "millrace").then(|| words.collect())
    };
    line.split('#').take(1).flat_map(|code| code.split(['|', ';', '&', '(', ')'])).filter_map(arguments).collect()
}

#[test]
fn the_reference_of_the_commands_is_their_help() {
    let link = |it: &Help| [format!("[{}](#{})", it.name, it.name.replace(' ', "-")), it.about.clone()];
    let sections: String = MILLRACE.commands.iter().map(Help::section).collect();
    expect_generated("cli.md", &(table(["command", "purpose"], MILLRACE.commands.iter().map(link)) + &sections));
}

#[test]
fn the_commands_and_options_in_the_manual_exist() {
    let mut mistakes = Vec::new();
    for path in pages() {
        let page = Page::parse(&read(&path));
        let fenced = page.blocks.iter().flat_map(|(_, code)| code.lines());
        let indented = page.text.lines().filter(|line| line.starts_with("    "));
        for line in fenced.chain(indented).chain(page.text.split("\n\n").flat_map(spans)) {
            let unknown = calls(line).into_iter().filter_map(|words| MILLRACE.unknown(&words));
            mistakes.extend(unknown.map(|word| format!("{path}: {word} does not exist in: {}", line.trim())));
        }
    }
    expect_no_mistakes(&mistakes);
}

#[test]
fn a_wrong_command_or_option_is_noticed() {
    let unknown = |line| calls(line).iter().find_map(|words| MILLRACE.unknown(words));
    assert_eq!(unknown("$ millrace consume orders --from -10 -f | jq --raw-output  # --no"), None);
    assert_eq!(unknown("until millrace cluster state; do sleep 1; done"), Some("state"));
    assert_eq!(unknown("millrace topic create orders --replicas 3"), Some("--replicas"));
}
