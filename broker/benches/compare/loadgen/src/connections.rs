//! `connections`: many idle connections, to see what one costs the server.
//!
//! Prints a line once all are open and then holds them, so that the server's
//! memory can be read meanwhile; at the end every one must still answer.

use crate::args::Args;
use crate::report::Report;
use crate::wire::{self, Conn, Res};
use std::io::Write;
use std::time::{Duration, Instant};

pub fn run(mut args: Args) -> Res<Report> {
    let bootstrap: String = args.need("bootstrap")?;
    let count: usize = args.get("count", 1000)?;
    let hold: f64 = args.get("hold", 10.0)?;
    let topic: Option<String> = args.opt("topic")?;
    args.done()?;

    let ask = |conn: &mut Conn| -> Res<()> {
        match &topic {
            Some(topic) => wire::find_topic(conn, topic).map(drop),
            None => wire::broker_count(conn).map(drop),
        }
    };
    let began = Instant::now();
    let mut open = Vec::with_capacity(count);
    for n in 0..count {
        let mut conn = Conn::open(&bootstrap).map_err(|e| format!("connection {n}: {e}"))?;
        ask(&mut conn)?;
        open.push(conn);
    }
    let ready =
        Report::new("connections-ready").int("count", count as u64).num("open_s", began.elapsed().as_secs_f64());
    println!("{}", ready.line());
    std::io::stdout().flush()?;

    std::thread::sleep(Duration::from_secs_f64(hold));
    let alive = open.iter_mut().filter_map(|conn| ask(conn).ok()).count();
    Ok(Report::new("connections").int("count", count as u64).int("alive", alive as u64).require(alive == count))
}
