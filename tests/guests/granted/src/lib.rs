//! A transform that needs grants. It replaces `get URL`, `read FILE` and `env NAME` by what it finds there, rejects `tell NAME` with the value of the
//! variable, replaces `hello HOST` by the type of the first record of TLS, replaces `tail FILE` by its size and its end,
//! and obeys `write FILE`, `loop`, `sleep` and `wait MS`.

use millrace::connector::http::Request;
use millrace::connector::tls::{Config, Session, Store, Stores, Verification};
use millrace::{Change, Record};
use std::error::Error;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::time::Duration;

#[millrace::transform]
fn look_up(record: &Record) -> Result<Change, Box<dyn Error>> {
    let text = record.text().unwrap_or_default();
    let (act, subject) = text.split_once(' ').unwrap_or((text, ""));
    let timeout = Duration::from_secs(3600);
    Ok(Change::Value(match act {
        "get" => Request { method: "GET", url: subject, headers: &[], body: &[], timeout, most_bytes: 99 }.send()?.body,
        "read" => std::fs::read(subject)?,
        "tail" => {
            let mut file = std::fs::File::open(subject)?;
            let mut tail = format!("{} ", file.metadata()?.len()).into_bytes();
            file.seek(SeekFrom::End(-4))?;
            file.read_to_end(&mut tail)?;
            tail
        }
        "write" => std::fs::write(subject, "").map(|()| Vec::new())?,
        "env" => std::env::var(subject)?.into(),
        "hello" => {
            let none = Store::new("none", None);
            let stores = Stores { trusted: none, certificate: none, key: none, password: none };
            let mut session = Session::connect(&Config::client(&stores, Verification::None, &[])?, subject)?;
            session.decrypt(&[]).reply[0].to_string().into()
        }
        "tell" => return Err(std::env::var(subject)?.into()),
        "sleep" => {
            std::thread::sleep(timeout);
            Vec::new()
        }
        "wait" => {
            std::thread::sleep(Duration::from_millis(subject.parse()?));
            text.into()
        }
        _ => loop {
            std::hint::black_box(());
        },
    }))
}
