//! Components in OCI registries: Debian's `docker-registry` with a password, and mocks for tokens and wrong answers.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::{Arc, Mutex};

use millrace_model::ContentHash;
use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, millrace};
use millrace_tests::mock::{Reply, Server, reply, response};
use millrace_tests::{ports, tools};
use millrace_tls::{Authority, Validity};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::{ask, broker, bundle};

/// The user `ada` with the password `se:cret`, in Base64 and as a line of `htpasswd -B`.
const AUTH: &str = "YWRhOnNlOmNyZXQ=";
const HTPASSWD: &str = "ada:$2y$04$Ck482Q7V0wyECI8tBcqKoOXOltNR6c81bPEdTLNYCX12YFx6x7Jw6\n";

/// A broker, and a directory that is the working directory, `DOCKER_CONFIG` and `PATH` of the commands. They trust
/// its file `ca.pem`.
struct Author {
    broker: Broker,
    dir: TempDir,
}

impl Author {
    /// The directory has two builds of a filter, `1.wasm` and `2.wasm`.
    fn new() -> Self {
        let author = Self { broker: broker(&[]), dir: tempfile::tempdir().unwrap() };
        author.write("1.wasm", build(b'1'));
        author.write("2.wasm", build(b'2'));
        author
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), content).unwrap();
    }

    fn docker_config(&self, config: &Value) {
        self.write("config.json", config.to_string());
    }

    /// Writes `in.toml` with a step from a registry, and `out.toml`.
    fn topic_files(&self, reference: &str) {
        self.write("in.toml", topic_file(reference));
        self.write("out.toml", "[topic]\nname = 'out'\npartitions = 1");
    }

    /// Returns whether a command has succeeded, and its stdout and stderr.
    fn run(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(millrace());
        command.args(line.split(' ')).current_dir(self.dir.path());
        command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", self.broker.http()));
        let authority = Some(self.dir.path().join("ca.pem")).filter(|file| file.exists());
        command.envs(authority.map(|file| ("SSL_CERT_FILE", file)));
        let output = command.env("DOCKER_CONFIG", self.dir.path()).env("PATH", self.dir.path()).output().unwrap();
        (output.status.success(), tools::everything(&output))
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let (succeeded, said) = self.run(line);
        assert!(succeeded, "{line}: {said}");
        said
    }

    /// Returns the JSON at the beginning of what a command prints. Notes may follow it.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let said = self.done(&format!("{line} --json"));
        serde_json::Deserializer::from_str(&said).into_iter::<Value>().next().unwrap().unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &str) {
        let (succeeded, said) = self.run(line);
        assert!(!succeeded && said.contains(expected) && !said.contains(AUTH), "{line}: {said}");
    }
}

/// Returns a built-in filter with a custom section, so that it has another hash.
fn build(mark: u8) -> Vec<u8> {
    let builtin = millrace_builtins::builtins().iter().find(|it| it.name == "filter-fields").unwrap();
    [builtin.component, &[0, 2, 1, mark][..]].concat()
}

fn topic_file(reference: &str) -> String {
    format!(
        "[topic]\nname = 'in'\npartitions = 1\n[[plugin]]\nuse = '{reference}'\nstage = 'follow'\noutputs = ['out']\n\
         config = {{ where = 'id == 1' }}"
    )
}

/// Starts a registry that needs a password, and has HTTPS if it gets a key with a certificate. Returns it with its address.
fn docker_registry(author: &Author, keystore: Option<&str>) -> (Application, String) {
    let (port, dir) = (ports::free(), author.dir.path().display());
    let (host, file) = (format!("127.0.0.1:{port}"), format!("{port}.yml"));
    let tls = keystore.map(|keystore| {
        author.write(&format!("{port}.pem"), keystore);
        format!(", tls: {{certificate: '{dir}/{port}.pem', key: '{dir}/{port}.pem'}}")
    });
    author.write("htpasswd", HTPASSWD);
    author.write(
        &file,
        format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: '{dir}/blobs'}}}}\nhttp: {{addr: '{host}'{}}}\n\
             auth: {{htpasswd: {{realm: test, path: '{dir}/htpasswd'}}}}\n",
            tls.unwrap_or_default()
        ),
    );
    let mut command = Command::new(tools::program("docker_registry", "docker-registry"));
    command.arg("serve").arg(author.dir.path().join(file));
    (Application::listening("the registry", command, port), host)
}

#[needs(docker_registry)]
#[test]
fn a_registry_with_https_needs_a_trusted_certificate_for_its_host() {
    let author = Author::new();
    let [trusted, unknown] = ["trusted", "unknown"].map(|name| Authority::new(name, Validity::days(1)).unwrap());
    let [(_right, host), (_wrong, misnamed)] = ["127.0.0.1", "another.example"].map(|name| {
        docker_registry(&author, Some(&trusted.issue("registry", &[name], Validity::days(1)).unwrap().keystore()))
    });
    author.docker_config(&json!({"auths": {&host: {"auth": AUTH}, &misnamed: {"auth": AUTH}}}));
    let push = |host: &str| format!("plugin push 1.wasm oci://{host}/a:1");
    author.write("ca.pem", unknown.certificate());
    author.fails(&push(&host), "SSL_CERT_FILE can name the certificate of a private authority");
    author.write("ca.pem", trusted.certificate());
    author.fails(&push(&misnamed), &format!("TLS with https://{misnamed} has failed"));

    let pushed = author.json(&push(&host));
    author.topic_files(&format!("oci://{host}/a:1"));
    assert_eq!(author.json("plan in.toml out.toml")["pulled"][0]["hash"], ContentHash::of(&build(b'1')).to_string());
    assert!(author.done("apply in.toml out.toml").contains(pushed["digest"].as_str().unwrap()));
}

#[needs(docker_registry)]
#[test]
fn a_pushed_plugin_is_pinned_at_apply_and_a_moved_tag_is_a_change() {
    let author = Author::new();
    let (mut registry, host) = docker_registry(&author, None);
    let tagged = format!("oci://{host}/team/only_one:stable");
    let push = |file: &str| format!("plugin push {file} {tagged}");
    author.fails(&push("1.wasm"), "Docker has no credentials");
    author.docker_config(&json!({"auths": {&host: {"username": "ada", "password": "wrong"}}}));
    author.fails(&push("1.wasm"), "check the repository and your rights");
    author.docker_config(&json!({"auths": {&host: {"auth": AUTH}}}));
    let first = author.json(&push("1.wasm"));
    assert_eq!(author.json(&push("1.wasm")), first);
    assert_eq!(author.json(&format!("plugin inspect {tagged}"))["hash"], first["hash"]);
    author.topic_files(&tagged);
    let said = author.done("apply in.toml out.toml");
    assert!(said.contains(first["digest"].as_str().unwrap()), "{said}");
    assert_eq!(author.json("plan in.toml")["differences"], json!([]));

    // The name of the step is no part of the change.
    let second = author.json(&push("2.wasm"));
    let version = |pushed: &Value| json!(format!("only-one@0.0.0+{:.12}", pushed["hash"].as_str().unwrap()));
    let plan = author.json("plan in.toml");
    let [change] = plan["differences"].as_array().unwrap().as_slice() else { panic!("{plan}") };
    assert_eq!([&change["before"], &change["after"]], [&version(&first), &version(&second)]);
    assert_eq!(plan["pulled"], json!([{"reference": tagged, "digest": second["digest"], "hash": second["hash"]}]));

    author.topic_files(first["reference"].as_str().unwrap());
    assert_eq!(author.json("plan in.toml")["differences"], json!([]));
    author.topic_files(&tagged.replace("stable", "missing"));
    author.fails("plan in.toml", "404 Not Found (manifest unknown)");

    registry.kill();
    author.done("export copy");
    assert_eq!(author.json("plan copy")["differences"], json!([]));
}

/// Blobs by their digest, and one manifest under the key `manifest`.
type Stored = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// Starts a registry that needs a token, its token service, and a server for blobs that refuses all credentials.
fn registry_with_tokens(stored: &Stored) -> String {
    let tokens = Server::start(|request, _| {
        let parameters = format!("{}{}", request.target, request.text());
        let is_known =
            request.header("authorization") == format!("Basic {AUTH}") || parameters.contains("refresh_token=fresh");
        let is_complete = parameters.contains("service=mock") && parameters.contains("scope=repository%3Aa%3Apull");
        let token = if is_known && parameters.contains("pull%2Cpush") { "write" } else { "read" };
        let field = if request.method == "POST" { "access_token" } else { "token" };
        reply(if is_complete { 200 } else { 400 }, json!({field: token}).to_string())
    });
    let blobs = Arc::clone(stored);
    let storage = Server::start(move |request, _| {
        let mut blobs = blobs.lock().unwrap();
        match (request.method.as_str(), request.header("authorization")) {
            ("PUT", "") => {
                let digest = request.target.replace("/upload?state=1&digest=sha256%3A", "sha256:");
                blobs.insert(digest, request.body.clone());
                reply(201, "")
            }
            ("GET", "") => reply(200, &blobs[&request.target[1..]]),
            _ => reply(400, ""),
        }
    });
    let stored = Arc::clone(stored);
    let challenge = format!("Bearer realm=\"{}\",service=\"mock\"", tokens.url("/token"));
    let registry = Server::start(move |request, _| {
        match (request.header("authorization"), request.method.as_str(), request.target.strip_prefix("/v2/a/blobs/")) {
            ("Bearer write", "POST", _) => location(202, &storage.url("/upload?state=1")),
            ("Bearer write", "PUT", _) => {
                stored.lock().unwrap().insert("manifest".to_owned(), request.body.clone());
                reply(201, "")
            }
            ("Bearer write" | "Bearer read", "HEAD", _) => reply(404, ""),
            ("Bearer read", "GET", Some(digest)) => location(307, &storage.url(&format!("/{digest}"))),
            ("Bearer read", "GET", None) => reply(200, &stored.lock().unwrap()["manifest"]),
            _ => Reply::Send(response(401, &[("WWW-Authenticate", &challenge)], "")),
        }
    });
    registry.address
}

fn location(status: u16, url: &str) -> Reply {
    Reply::Send(response(status, &[("Location", url)], ""))
}

#[test]
fn tokens_come_from_dockers_credentials_and_do_not_follow_a_redirect() {
    let (author, stored) = (Author::new(), Stored::default());
    let host = registry_with_tokens(&stored);
    let push = format!("plugin push 1.wasm oci://{host}/a:1");
    let helper = format!(
        "#!/bin/sh\nread -r server\nif [ \"$1 $server\" = 'get {host}' ]; then echo '{}'; else exit 1; fi\n",
        json!({"Username": "ada", "Secret": "se:cret"})
    );
    let unknown = "#!/bin/sh\necho 'credentials not found in native keychain'; exit 1\n";
    for (name, script) in [("docker-credential-full", helper.as_str()), ("docker-credential-empty", unknown)] {
        author.write(name, script);
        fs::set_permissions(author.dir.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    author.docker_config(&json!({"credsStore": "absent"}));
    author.fails(&push, "docker-credential-absent cannot be run");
    author.docker_config(&json!({"credsStore": "empty"}));
    author.fails(&push, "Docker has no credentials");
    for config in [
        json!({"credsStore": "full"}),
        json!({"credsStore": "empty", "credHelpers": {&host: "full"}}),
        json!({"auths": {&host: {"identitytoken": "fresh"}}}),
    ] {
        author.docker_config(&config);
        author.done(&push);
    }

    let blobs = stored.lock().unwrap().clone();
    let manifest: Value = serde_json::from_slice(&blobs["manifest"]).unwrap();
    let config: Value = serde_json::from_slice(&blobs[manifest["config"]["digest"].as_str().unwrap()]).unwrap();
    let layer = format!("sha256:{}", ContentHash::of(&build(b'1')));
    assert_eq!(manifest["config"]["mediaType"], "application/vnd.wasm.config.v0+json");
    assert_eq!(
        manifest["layers"],
        json!([{"annotations": {"org.opencontainers.image.title": "plugin.wasm"}, "mediaType": "application/wasm", "digest": layer, "size": build(b'1').len()}])
    );
    assert_eq!(
        json!([config["architecture"], config["os"], config["layerDigests"]]),
        json!(["wasm", "wasip2", [layer]])
    );
    assert!(config["component"]["exports"].to_string().contains("millrace:plugin/filter"), "{config}");

    // An anonymous token is enough to pull, also for the transform of a connector.
    author.docker_config(&json!({}));
    author.topic_files(&format!("oci://{host}/a:1"));
    author.write(
        "sink.toml",
        format!(
            "[connector]\nname = 'sink'\nuse = 'file-sink'\n[connector.config]\ntopics = 'out'\nfile = '{0}/out'\n\
             [connector.grants]\nwrite = ['{0}']\n[[transform]]\nuse = 'oci://{host}/a:1'\n\
             config = {{ where = 'id == 1' }}",
            author.dir.path().display()
        ),
    );
    let plan = author.json("plan in.toml out.toml sink.toml");
    let named = plan["differences"].as_array().unwrap().iter().filter(|it| it.to_string().contains("\"a@0.0.0+"));
    assert_eq!((named.count(), plan["pulled"].as_array().unwrap().len()), (2, 1), "{plan}");
}

#[test]
fn what_differs_from_its_digest_or_is_too_large_is_refused() {
    let (author, stored) = (Author::new(), Stored::default());
    let host = registry_with_tokens(&stored);
    author.docker_config(&json!({"auths": {&host: {"auth": AUTH}}}));
    let pushed = author.json(&format!("plugin push 1.wasm oci://{host}/a:1"));
    let pinned = pushed["reference"].as_str().unwrap();
    author.fails(&format!("plugin push 2.wasm {pinned}"), "this component has the digest");
    author.write("module.wasm", b"\0asm\x01\0\0\0");
    author.fails(&format!("plugin push module.wasm oci://{host}/a:1"), "exports an interface of millrace:plugin");

    author.topic_files(pinned);
    let layer = format!("sha256:{}", pushed["hash"].as_str().unwrap());
    for (key, content, expected) in [
        (layer.as_str(), build(b'2'), "the layer has the digest"),
        (layer.as_str(), vec![0; 5 << 20], "has more than 4194304 bytes"),
        ("manifest", b"{}".to_vec(), "the manifest has the digest"),
    ] {
        stored.lock().unwrap().insert(key.to_owned(), content);
        author.fails("apply in.toml out.toml", expected);
    }
    let looping = Server::start(|request, _| match request.target.as_str() {
        "/v2/" => reply(200, ""),
        _ => location(307, "/again"),
    });
    author.topic_files(&format!("oci://{}/a:1", looping.address));
    author.fails("apply in.toml out.toml", "more than 5 times");

    // A node refuses the reference in a request, and in its directory.
    let expected = "a node does not contact registries; apply this file with `millrace apply`";
    let (status, answer) = ask(author.broker.http(), "POST /v1/apply", &bundle(&[&topic_file(pinned)]));
    assert!(status >= 400 && answer.to_string().contains(expected), "{status} {answer}");
    author.fails("sandbox --topics .", expected);
}
