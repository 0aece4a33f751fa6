//! A mock of S3 on loopback that can hold reads. It has one bucket, in memory, and checks no signature.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex};

use millrace_tests::mock::{Reply, Request, Server, response};
use millrace_tests::patience::until;

/// The path of the bucket.
const BUCKET: &str = "/bucket";

/// A server that runs until the tests end.
pub struct S3 {
    server: Server,
    objects: Arc<Mutex<Objects>>,
    released: Arc<Condvar>,
}

#[derive(Default)]
struct Objects {
    /// The bytes of each object, with its entity tag.
    by_key: BTreeMap<String, (Vec<u8>, String)>,
    writes: u64,
    /// The beginning of the keys whose reads get no response yet.
    held_prefix: Option<String>,
    /// The connections of those reads.
    held: Vec<TcpStream>,
}

impl S3 {
    pub fn start() -> Self {
        let objects = Arc::<Mutex<Objects>>::default();
        let released = Arc::new(Condvar::new());
        let server = Server::concurrent({
            let objects = Arc::clone(&objects);
            let released = Arc::clone(&released);
            move |request, connection| {
                let mut objects = objects.lock().unwrap();
                if objects.holds(&request) {
                    objects.held.push(connection.try_clone().unwrap());
                    objects = released.wait_while(objects, |objects| objects.holds(&request)).unwrap();
                }
                Reply::Send(objects.answer(request))
            }
        });
        Self { server, objects, released }
    }

    /// Returns the lines of `[bucket]` that name this server.
    pub fn location(&self) -> String {
        format!("url = 's3:/{BUCKET}'\nendpoint = 'http://{}'\n", self.server.address)
    }

    /// Returns the keys that begin with a prefix, in their order.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        self.objects.lock().unwrap().by_key.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    /// Holds the reads of the keys that begin with a prefix, until [`Self::release`].
    pub fn hold(&self, prefix: &str) {
        self.objects.lock().unwrap().held_prefix = Some(prefix.to_owned());
    }

    /// Waits until a read is held, and answers all that are. Fails if the node has given one up, which it does after
    /// 20 seconds, because what the test has seen could then be the result of that error.
    #[track_caller]
    pub fn release(&self) {
        until(|| self.objects.lock().unwrap().held.len(), |reads| *reads > 0);
        let mut objects = self.objects.lock().unwrap();
        let given_up = objects.held.drain(..).filter(|stream| !is_open(stream)).count();
        objects.held_prefix = None;
        drop(objects);
        self.released.notify_all();
        assert_eq!(given_up, 0, "the node has given up reads of the bucket before their release");
    }
}

/// Returns true if the client has not closed a connection on which it waits for a response.
fn is_open(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

impl Objects {
    fn holds(&self, request: &Request) -> bool {
        request.method == "GET" && self.held_prefix.as_deref().is_some_and(|prefix| key(request).starts_with(prefix))
    }

    fn answer(&mut self, request: Request) -> Vec<u8> {
        match request.method.as_str() {
            "GET" if key(&request).is_empty() => self.list(&request),
            "GET" => self.get(&request),
            "PUT" => self.put(request),
            "DELETE" => {
                self.by_key.remove(key(&request));
                response(204, &[], b"")
            }
            _ => response(501, &[], b""),
        }
    }

    fn get(&self, request: &Request) -> Vec<u8> {
        let Some((bytes, tag)) = self.by_key.get(key(request)) else {
            return response(404, &[], b"<Error><Code>NoSuchKey</Code></Error>");
        };
        let Some(range) = request.headers.get("range") else {
            return response(200, &[("etag", tag)], bytes);
        };
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let (first, last, len) = (first.parse::<usize>().unwrap(), last.parse::<usize>().unwrap(), bytes.len());
        if first >= len {
            return response(416, &[], b"<Error><Code>InvalidRange</Code></Error>");
        }
        let last = last.min(len - 1);
        let range = format!("bytes {first}-{last}/{len}");
        response(206, &[("etag", tag), ("content-range", &range)], &bytes[first..=last])
    }

    fn put(&mut self, request: Request) -> Vec<u8> {
        // A write has `if-match` to replace an object, and otherwise `if-none-match: *`.
        if request.headers.get("if-match") != self.by_key.get(key(&request)).map(|(_, tag)| tag) {
            return response(412, &[], b"<Error><Code>PreconditionFailed</Code></Error>");
        }
        self.writes += 1;
        let tag = format!("\"{}\"", self.writes);
        let written = response(200, &[("etag", &tag)], b"");
        self.by_key.insert(key(&request).to_owned(), (request.body, tag));
        written
    }

    /// Lists all matching objects on one page.
    fn list(&self, request: &Request) -> Vec<u8> {
        // The slash is the only character of a key that is escaped.
        let [prefix, after] =
            ["prefix", "start-after"].map(|name| request.parameter(name).unwrap_or_default().replace("%2F", "/"));
        let mut xml = String::new();
        for (key, (bytes, _)) in self.by_key.iter().filter(|(key, _)| key.starts_with(&prefix) && **key > after) {
            let (size, time) = (bytes.len(), "<LastModified>2024-01-01T00:00:00Z</LastModified>");
            write!(xml, "<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>").unwrap();
        }
        response(200, &[], format!("<ListBucketResult>{xml}</ListBucketResult>"))
    }
}

/// Returns the key of a request. It is empty for a listing.
fn key(request: &Request) -> &str {
    request.path().strip_prefix(BUCKET).expect("the path is in the bucket").trim_start_matches('/')
}
