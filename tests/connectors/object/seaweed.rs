//! SeaweedFS as an S3 server on loopback that checks signatures. The tests use `curl` as an independent client.

use millrace_tests::application::Application;
use millrace_tests::patience::until;
use millrace_tests::ports;
use serde_json::{Value, json};
use std::process::Command;
use tempfile::{TempDir, TempPath};

const KEY: &str = "test-key";
const SECRET: &str = "test/secret+1";

pub struct Seaweed {
    process: Application,
    port: u16,
    _directory: TempDir,
    /// The server creates these files in /tmp, and leaves them there when it is killed.
    _sockets: [TempPath; 4],
}

impl Seaweed {
    /// Starts a server with the bucket `lake`.
    pub fn start() -> Self {
        let (directory, port) = (tempfile::tempdir().unwrap(), ports::free());
        let credentials = json!([{"accessKey": KEY, "secretKey": SECRET}]);
        let identity =
            json!({"name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]});
        std::fs::write(directory.path().join("s3.json"), json!({"identities": [identity]}).to_string()).unwrap();
        let mut command = Command::new("weed");
        command.current_dir(directory.path());
        command.args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.arg(format!("-dir={}", directory.path().display()));
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=0"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", &format!("-s3.port={port}")]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        command.args(["master", "volume", "filer"].map(|name| format!("-{name}.port={}", ports::free())));
        let grpc = ["master", "volume", "filer", "s3"].map(|name| (name, ports::free()));
        command.args(grpc.map(|(name, port)| format!("-{name}.port.grpc={port}")));
        let sockets = grpc
            .map(|(name, port)| TempPath::try_from_path(format!("/tmp/seaweedfs-{name}-grpc-{port}.sock")).unwrap());
        let server =
            Self { process: Application::spawn("SeaweedFS", command), port, _directory: directory, _sockets: sockets };
        server.curl("", &["-X", "PUT"]);
        server
    }

    pub fn kill_and_restart(&mut self) {
        self.process.kill();
        self.process.restart();
    }

    /// Returns the settings with which a connector uses the bucket.
    pub fn settings(&self) -> Value {
        let address = format!("127.0.0.1:{}", self.port);
        json!({
            "store.url": format!("http://{address}"), "s3.bucket.name": "lake", "grants.network": address,
            "aws.access.key.id": KEY, "aws.secret.access.key": SECRET,
        })
    }

    /// Repeats a request for the bucket until it succeeds, and returns the body.
    pub fn curl(&self, path: &str, arguments: &[&str]) -> String {
        let mut command = Command::new("curl");
        command.args(["-sS", "--fail-with-body", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        command.args(["-u", &format!("{KEY}:{SECRET}"), "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        command.args(arguments).arg(format!("http://127.0.0.1:{}/lake{path}", self.port));
        String::from_utf8(until(|| command.output().unwrap(), |output| output.status.success()).stdout).unwrap()
    }

    /// Returns the first thousand keys.
    pub fn keys(&self) -> Vec<String> {
        let listing = self.curl("?list-type=2", &[]);
        listing.split("<Key>").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }
}
