//! The server of a hook `relay-*` (`tests/guests/relay.rs`). A function of the test answers its questions.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use millrace_tests::guests;
use millrace_tests::node::Node;
use serde_json::{Value, json};

use crate::site::{basic, files, send_to_port};

/// The answer with which the server says nothing until the hook gives up.
pub const SILENCE: &str = "silence";

type Answers = Arc<dyn Fn(&Value) -> String + Send + Sync>;

pub struct Relay {
    address: String,
    answers: Arc<Mutex<Answers>>,
    questions: Arc<Mutex<Vec<Value>>>,
}

impl Relay {
    pub fn start(answers: impl Fn(&Value) -> String + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let relay = Self { address, answers: Arc::new(Mutex::new(Arc::new(answers))), questions: Arc::default() };
        let answers = Arc::clone(&relay.answers);
        let questions = Arc::clone(&relay.questions);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let answers = Arc::clone(&answers.lock().unwrap());
                let questions = Arc::clone(&questions);
                std::thread::spawn(move || serve(stream, &answers, &questions));
            }
        });
        relay
    }

    /// Replaces the function.
    pub fn answer(&self, answers: impl Fn(&Value) -> String + Send + Sync + 'static) {
        *self.answers.lock().unwrap() = Arc::new(answers);
    }

    /// Returns the questions since the last call.
    pub fn take_questions(&self) -> Vec<Value> {
        std::mem::take(&mut self.questions.lock().unwrap())
    }

    /// Pushes the hook of this kind, and attaches it with further lines in its file.
    pub fn attach(&self, node: &Node, kind: &str, name: &str, more: &str) {
        self.attach_at(node.port("http"), kind, name, more);
    }

    pub fn attach_at(&self, port: u16, kind: &str, name: &str, more: &str) {
        let admin = basic("admin", "admin-password");
        let plugin = format!("relay-{kind}");
        let (status, _, body) =
            send_to_port(port, &format!("PUT /v1/plugins/{plugin}/1.0.0"), &admin, &guests::guest(&plugin));
        assert!(status < 300, "{}", String::from_utf8_lossy(&body));
        let address = json!(self.address);
        let file = format!(
            "[hook]\nname = '{name}'\nuse = '{plugin}'\nnetwork = [{address}]\nconfig = {{ address = {address} }}\n{more}"
        );
        let (status, _, body) = send_to_port(port, "POST /v1/apply", &admin, files(&[&file]).to_string().as_bytes());
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    }
}

fn serve(mut stream: TcpStream, answers: &Answers, questions: &Mutex<Vec<Value>>) -> Option<()> {
    let question: Value = serde_json::from_str(&BufReader::new(&stream).lines().next()?.ok()?).unwrap();
    let answer = answers(&question);
    questions.lock().unwrap().push(question);
    if answer == SILENCE {
        return stream.read(&mut [0]).ok().map(drop);
    }
    writeln!(stream, "{answer}").ok()
}
