//! A raw Kafka-protocol load generator.
//!
//! Record batches are encoded once and replayed, so that on a small machine
//! the client takes little of the CPU that the server under test could use.
//! Every command prints its result as one line of JSON on stdout.
//!
//! Exit code: 0 all went well, 1 the run finished but the server answered
//! with error codes (or records are missing), 2 the run could not be done.

mod admin;
mod args;
mod batch;
mod connections;
mod consume;
mod fill;
mod groups;
mod latency;
mod probe;
mod produce;
mod report;
mod watch;
mod wire;

use std::process::ExitCode;

const USAGE: &str = "\
usage: loadgen COMMAND --bootstrap HOST:PORT [options]     sizes take k, m, g (powers of 1024)

  produce      --topic T (--total-bytes X | --seconds S)
               [--connections 4] [--in-flight 5] [--batch-bytes 64k] [--record-size 1000]
               [--compression none|lz4] [--acks all|1] [--partitions N]
               [--partitions-per-request 1] [--rate-mb R]
  consume      --topic T [--connections 4] [--fan-out 1] [--passes 1] [--verify]
               [--fetch-bytes 50m] [--partition-bytes 1m]
  latency      --topic T [--rate 5000] [--seconds 10] [--warmup 2] [--record-size 100]
               [--producers 2] [--consumers 2] [--acks all|1]
  connections  [--count 1000] [--hold 10] [--topic T]
  admin create --topic T [--partitions 1] [--replicas 1] [--config k=v,k=v]
  admin delete --topic T
  fill         --topic T --records N [--batch-records 1] [--record-size 100]
               numbered JSON records with distinct keys, to all partitions in turn
  groups       --topic T --count N             each group commits offsets and reads them back
  probe        --topic T [--timeout 60]        until the last partition takes and returns a record
  wait         [--brokers 1] [--topic T [--records N]] [--timeout 60] [--every-ms 2]
               until the server answers Metadata, and the end offsets add up to N
  watch        --topic T --seconds S           counts changes of leaders and shrinks of in-sync sets
";

fn main() -> ExitCode {
    let mut words: Vec<String> = std::env::args().skip(1).collect();
    if words.is_empty() || words.iter().any(|w| w == "--help" || w == "-h") {
        eprint!("{USAGE}");
        return ExitCode::from(2);
    }
    let mut command = words.remove(0);
    if command == "admin" && !words.is_empty() {
        command = format!("admin {}", words.remove(0));
    }
    let outcome = args::Args::parse(words).and_then(|args| match command.as_str() {
        "produce" => produce::run(args),
        "consume" => consume::run(args),
        "latency" => latency::run(args),
        "connections" => connections::run(args),
        "admin create" => admin::create(args),
        "admin delete" => admin::delete(args),
        "fill" => fill::run(args),
        "groups" => groups::run(args),
        "probe" => probe::run(args),
        "watch" => watch::run(args),
        "wait" => admin::wait(args),
        other => Err(format!("unknown command '{other}'\n{USAGE}").into()),
    });
    match outcome {
        Ok(report) => {
            println!("{}", report.line());
            ExitCode::from(if report.ok() { 0 } else { 1 })
        }
        Err(e) => {
            eprintln!("loadgen: {e}");
            ExitCode::from(2)
        }
    }
}
