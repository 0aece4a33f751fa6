//! A connection to PostgreSQL with the simple query protocol. A seed sends hundreds of statements, and a psql for each
//! would cost more than the connectors do.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::postgres::server::Postgres;

pub type Row = Vec<Option<String>>;

#[derive(Debug)]
pub struct SqlError {
    /// The SQLSTATE.
    pub code: String,
    pub message: String,
}

pub struct Session(BufReader<TcpStream>);

/// Returns the statements that prepare a session for the tables of a schema.
pub fn settings(schema: &str) -> String {
    format!("SET search_path = {schema}, public; SET datestyle = ISO; SET timezone = UTC")
}

pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl Session {
    pub fn open(server: &Postgres, database: &str, schema: &str) -> Self {
        let stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(Duration::from_mins(3))).unwrap();
        let mut session = Self(BufReader::new(stream));
        session.send(b"", &format!("\0\x03\0\0user\0postgres\0database\0{database}\0")).unwrap();
        session.must(&settings(schema));
        session
    }

    /// Runs statements, and returns their rows.
    pub fn query(&mut self, statements: &str) -> Result<Vec<Row>, SqlError> {
        self.send(b"Q", statements)
    }

    /// Does the same for statements that must succeed. Repeats them if the server chooses them as the victim of a
    /// deadlock.
    pub fn must(&mut self, statements: &str) -> Vec<Row> {
        loop {
            match self.query(statements) {
                Ok(rows) => return rows,
                Err(error) => assert!(error.code == "40P01", "{statements:.2000}: {error:?}"),
            }
        }
    }

    /// Returns the first column of the rows of a query.
    pub fn texts(&mut self, query: &str) -> Vec<String> {
        self.must(query).into_iter().filter_map(|mut row| row.swap_remove(0)).collect()
    }

    fn send(&mut self, kind: &[u8], body: &str) -> Result<Vec<Row>, SqlError> {
        let length = u32::try_from(body.len() + 5).unwrap().to_be_bytes();
        self.0.get_mut().write_all(&[kind, &length, body.as_bytes(), b"\0"].concat()).unwrap();
        let (mut rows, mut error) = (Vec::new(), None);
        loop {
            let mut head = [0; 5];
            self.0.read_exact(&mut head).unwrap_or_else(|cause| panic!("{body:.2000}: {cause} after {error:?}"));
            let [kind, length @ ..] = head;
            let mut message = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut message).unwrap();
            match kind {
                b'D' => rows.push(parse_row(&message[2..])),
                b'E' => error = Some(parse_error(&String::from_utf8_lossy(&message))),
                b'Z' => return error.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }
}

fn parse_row(mut rest: &[u8]) -> Row {
    let mut row = Row::new();
    while let Some((length, later)) = rest.split_first_chunk() {
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        row.push(length.map(|length| String::from_utf8(later[..length].to_vec()).unwrap()));
        rest = &later[length.unwrap_or(0)..];
    }
    row
}

fn parse_error(fields: &str) -> SqlError {
    let field = |tag| fields.split('\0').find_map(|field| field.strip_prefix(tag)).unwrap_or_default();
    SqlError { code: field('C').to_owned(), message: format!("{} {}", field('M'), field('D')) }
}
