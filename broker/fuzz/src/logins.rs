//! What clients send before they have logged in, the key sets of identity providers, and JAAS lines.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace_config::jaas::Jaas;
use millrace_config::listeners::Port;
use millrace_files::{NodeOptions, Overrides};
use millrace_login::{Environment, Login, Progress};
use millrace_model::{Offload, ProblemSubject, Random, SystemClock};
use millrace_problems::{Code, Problems};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Arc, LazyLock};

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const FILE: &str = r#"[config]
"listeners" = "SASL_PLAINTEXT://127.0.0.1:9092"
"sasl.enabled.mechanisms" = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"
"sasl.oauthbearer.jwks.endpoint.url" = "file:///keys"
"sasl.oauthbearer.expected.issuer" = "i"
"sasl.oauthbearer.expected.audience" = "a"
"sasl.oauthbearer.groups.claim.name" = "groups,realm.roles"
"delegation.token.secret.key" = "secret"
"#;

#[derive(Debug)]
struct Fixed;

impl Offload for Fixed {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

/// The nonce of the server is all zeros, so a seed can repeat it.
impl Random for Fixed {
    fn fill(&self, into: &mut [u8]) {
        into.fill(0);
    }
}

/// Runs a client against a port without users, whose identity provider serves `keys`.
fn against(keys: &[u8], client: impl AsyncFnOnce(&Login)) {
    static OPTIONS: LazyLock<NodeOptions> = LazyLock::new(|| {
        NodeOptions::from_text(Some(("node.toml", FILE, Path::new("."))), &Overrides::default()).unwrap()
    });
    let port: &Port = &OPTIONS.ports.clients[0].port;
    let (images, clock) = (tokio::sync::watch::channel(Arc::default()).1, Arc::new(SystemClock::default()));
    let delegation = OPTIONS.settings.delegation.clone();
    let environment = Environment::new(images, clock, Arc::new(Fixed), Arc::new(Fixed), Arc::default(), delegation);
    let login = Login::of_port(port, &environment).unwrap();
    let problem = Problems::default().slot(Code::ProviderUnavailable, ProblemSubject::other("listener"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = login.provider().unwrap().keep_current(|| async { Ok(keys.to_vec()) }, problem) => {}
            () = client(&login) => {}
        }
    });
}

/// The lines are the name of a mechanism and its messages. Nobody may be admitted, and a refusal is short.
pub(crate) fn sasl(data: &[u8]) {
    against(br#"{"keys": []}"#, async |login| {
        let mut lines = data.split(|byte| *byte == b'\n');
        let mechanism = String::from_utf8_lossy(lines.next().unwrap_or_default());
        let Ok(mut exchange) = login.begin(&mechanism, HOST, None).await else { return };
        for message in lines {
            match login.step(exchange, message).await {
                Ok((Progress::Continue(next), _)) => exchange = next,
                Ok((admitted, _)) => panic!("{admitted:?}"),
                Err(refused) => return assert!(refused.to_string().len() < 4096),
            }
        }
    });
}

pub(crate) fn sasl_seeds() -> Vec<Vec<u8>> {
    let last = format!("c=biws,r=n{},p=AAAA", "0".repeat(26));
    let seeds = [
        "PLAIN\nalice\0alice\0secret".to_owned(),
        format!("SCRAM-SHA-256\nn,a=a=2Cb,n=a=2Cb,r=n\n{last}"),
        format!("SCRAM-SHA-512\nn,,n=id,r=n,tokenauth=true\n{last}"),
        "OAUTHBEARER\nn,a=alice,\x01auth=Bearer eyJhbGciOiJSUzI1NiJ9.e30.AA\x01key=value\x01\x01".to_owned(),
    ];
    seeds.map(String::into_bytes).into()
}

/// The lines are a key set, and the header, the claims and the signature of a token before they are encoded.
pub(crate) fn bearer_tokens(data: &[u8]) {
    let mut lines = data.splitn(4, |byte| *byte == b'\n');
    let keys = lines.next().unwrap_or_default();
    let token = Vec::from_iter(lines.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part))).join(".");
    against(keys, async |login| match login.bearer(&token, HOST).await {
        // The input has chosen the keys, and some keys accept any message.
        Ok(identity) => assert!(identity.principal.starts_with("User:")),
        Err(refused) => assert!(refused.to_string().len() < 4096),
    });
}

pub(crate) fn bearer_token_seeds() -> Vec<Vec<u8>> {
    let [long, short] = [256, 32].map(|length| BASE64_URL_SAFE_NO_PAD.encode(vec![0xc7; length]));
    let keys = serde_json::json!({"keys": [
        {"kty": "RSA", "kid": "k", "use": "sig", "n": long, "e": "AQAB"},
        {"kty": "EC", "crv": "P-256", "key_ops": ["verify"], "x": short, "y": short},
        {"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": short},
    ]});
    let claims = r#"{"iss":"i","aud":["a"],"sub":"u","nbf":1,"exp":9e9,"groups":["g"],"realm":{"roles":"r"}}"#;
    let seed = |(algorithm, length)| {
        format!("{keys}\n{{\"alg\":\"{algorithm}\",\"kid\":\"k\"}}\n{claims}\n{}", "s".repeat(length))
    };
    [("RS256", 256), ("PS256", 256), ("ES256", 64), ("EdDSA", 64)].map(seed).map(String::into_bytes).into()
}

/// A JAAS line. Its options must be the same after they are written again.
pub(crate) fn jaas(data: &[u8]) {
    let Some(Ok(jaas)) = std::str::from_utf8(data).ok().map(str::parse::<Jaas>) else { return };
    let options = jaas.options.iter().map(|(name, value)| format!("{}={}", Jaas::quote(name), Jaas::quote(value)));
    let again: Jaas = format!("M required {};", Vec::from_iter(options).join(" ")).parse().unwrap();
    assert_eq!(again.options, jaas.options);
}

pub(crate) fn jaas_seeds() -> Vec<Vec<u8>> {
    vec![b"a.Module required /* c */ username=bob \\\n user_a='x' user_b=\"\\101\\t\\\"\"; // c".to_vec()]
}
