//! Certificates as SPIRE and cert-manager issue them, and revocation lists as openssl writes them.

use std::fs;

use millrace_protocol::messages::MetadataRequest;
use millrace_tests::node::Node;
use millrace_tests::patience;
use millrace_tls::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::key_stores::Files;
use crate::nodes::{Cluster, SSL};
use crate::tls::{block_on, connect, problems, settings};
use crate::users::has;

/// `issue NAME SUBJECT EXTENSION [ISSUER]` makes the key store NAME.pem. `list ISSUER NAME...` prints a list with these certificates.
const FUNCTIONS: &str = r#"
new="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
root() { openssl req -x509 $new -keyout $1.pem -out $1.crt -subj /CN=root; cat $1.crt >> $1.pem; }
issue() {
  openssl req -new $new -keyout $1.pem -subj "$2" -out request
  openssl x509 -req -in request -CA ${4:-root}.crt -CAkey ${4:-root}.pem -extfile <(echo "$3") -out $1.crt
  cat $1.crt >> $1.pem
}
list() {
  printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n' > config; : > index
  ca="openssl ca -config config -cert $1.crt -keyfile $1.pem"; shift
  for name in "$@"; do $ca -revoke $name.crt; done
  $ca -gencrl ${validity:--crldays 30}
}
root root
issue node /CN=node subjectAltName=IP:127.0.0.1
"#;

fn made(script: &str) -> Files {
    Files::made_by("openssl", &format!("{FUNCTIONS}{script}"))
}

fn file(files: &Files, rest: &str) -> String {
    let (own, root) = (files.path("node.pem"), files.path("root.crt"));
    format!(
        "listen = '127.0.0.1:<kafka>'\n[security]\ncertificate = '{own}'\nauthority = '{root}'\nlogin = ['certificate']\n{rest}"
    )
}

fn client(files: &Files, name: &str) -> Client {
    let (root, own) = (files.path("root.crt"), files.path(&format!("{name}.pem")));
    Client::new(&settings(&[("ssl.truststore.location", &root), ("ssl.keystore.location", &own)])).unwrap()
}

/// Returns the response of the HTTP port to the owner of a certificate, or the error of TLS.
fn get(node: &Node, files: &Files, name: &str, path: &str) -> String {
    let response = block_on(async {
        let (mut stream, mut response) = (connect(&client(files, name), &node.address("http")).await?, String::new());
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        stream.read_to_string(&mut response).await.map(|_| response)
    });
    response.unwrap_or_else(|error| error.to_string())
}

fn assert_users(node: &Node, files: &Files, expected: &[(&str, &str)]) {
    for (name, user) in expected {
        has(&get(node, files, name, "/v1/session"), &[&format!("\"principal\":\"User:{user}\"")]);
    }
}

#[needs(openssl)]
#[test]
fn a_certificate_whose_subject_names_nobody_gets_its_name_from_an_alternative_one() {
    let script = "
        issue spire /C=US/O=SPIRE subjectAltName=URI:spiffe://example.org/billing
        issue with-host /C=US/O=SPIRE/CN=shop subjectAltName=DNS:shop,URI:spiffe://example.org/shop
        issue with-id /C=US/O=SPIRE/x500UniqueIdentifier=ab subjectAltName=URI:spiffe://example.org/older
        issue of-team /O=team subjectAltName=URI:spiffe://example.org/team
        issue uri / subjectAltName=critical,DNS:a.svc,URI:spiffe://example.org/uri
        issue hosts / subjectAltName=critical,IP:127.0.0.1,DNS:orders.shop.svc,DNS:orders
        issue email / subjectAltName=critical,email:ada@example.org
        issue forged / subjectAltName=critical,DNS:CN=admin";
    let files = made(script);
    let same = [("spire", "spiffe://example.org/billing"), ("uri", "spiffe://example.org/uri")];
    let same = [&same[..], &[("hosts", "orders.shop.svc"), ("email", "ada@example.org")]].concat();
    let node = Node::with(&file(&files, ""));
    assert_users(&node, &files, &same);
    assert_users(
        &node,
        &files,
        &[("with-host", "shop"), ("with-id", "2.5.4.45=#0c026162,O=SPIRE,C=US"), ("of-team", "O=team")],
    );
    assert!(!get(&node, &files, "forged", "/v1/session").contains("User:"));
    has(&node.log(), &["all certificates with this subject are one user"]);

    let node = Node::with(&file(&files, "spiffe-ids = true"));
    assert_users(&node, &files, &same);
    assert_users(
        &node,
        &files,
        &[("with-host", "spiffe://example.org/shop"), ("of-team", "spiffe://example.org/team")],
    );
    let node = Node::with(&file(
        &files,
        "[config]\n'ssl.principal.mapping.rules' = 'RULE:^(.*).shop.svc$/$1/,RULE:^$/any/,DEFAULT'",
    ));
    assert_users(&node, &files, &[("hosts", "orders"), ("email", "any"), same[0], same[1]]);
}

#[needs(openssl)]
#[test]
fn nodes_without_subjects_form_a_cluster_and_one_that_is_revoked_loses_its_connections() {
    let script = "
        for n in 0 1 2; do issue $n / subjectAltName=critical,DNS:millrace-$n.kafka.svc,IP:127.0.0.1; done
        list root > lists; list root 2 > next";
    let files = made(script);
    let mut cluster = Cluster::new(3);
    for index in 0..3 {
        let [own, root, lists] = [&format!("{index}.pem"), "root.crt", "lists"].map(|name| files.path(name));
        let rules = r"'ssl.principal.mapping.rules' = 'RULE:^millrace-\d+\.kafka\.svc$/node/,DEFAULT'";
        let stores = format!("'ssl.keystore.location' = '{own}'\n'ssl.truststore.location' = '{root}'");
        cluster.spawn(index, &format!("{SSL}{stores}\n'ssl.crl.location' = '{lists}'\n{rules}"));
    }
    cluster.nodes.iter_mut().for_each(Node::wait);
    fs::rename(files.path("next"), files.path("lists")).unwrap();
    patience::until(
        || problems(&cluster.nodes[0]),
        |list| list.contains("broker-fenced") && list.contains("is revoked"),
    );
    cluster.wait_for_line(2, "the other nodes would refuse this one");
}

#[needs(openssl)]
#[test]
fn a_revocation_refuses_new_connections_and_ends_open_ones() {
    let script = "
        for name in ada bob; do issue $name /CN=$name extendedKeyUsage=clientAuth; done
        issue middle /CN=middle basicConstraints=CA:TRUE
        issue eve /CN=eve extendedKeyUsage=clientAuth middle; cat middle.crt >> eve.pem
        root impostor; list impostor bob > forged
        list root | openssl crl -outform DER > lists
        { list root ada; list middle eve; } > leaves
        validity='-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z' list root middle > overdue";
    let files = made(script);
    let with_lists = |name| file(&files, &format!("admins = ['bob']\nrevocation-list = '{}'", files.path(name)));
    has(&Node::new().refusal(&with_lists("forged")), &["(ssl.crl.location): the list of \"CN=root\" is not signed"]);
    has(&Node::new().refusal(&with_lists("root.crt")), &["it has no revocation list"]);
    let node = Node::with(&with_lists("lists"));
    assert_users(&node, &files, &[("ada", "ada"), ("eve", "eve")]);
    block_on(async {
        let open = async |name, port| connect(&client(&files, name), &node.address(port)).await.unwrap();
        let mut of_bob = millrace_peer::Peer::over(open("bob", "kafka").await, "test").await.unwrap();
        let revoked = [open("ada", "kafka").await, open("ada", "http").await, open("eve", "kafka").await];
        fs::rename(files.path("leaves"), files.path("lists")).unwrap();
        for mut stream in revoked {
            assert!(stream.read_u8().await.is_err());
        }
        of_bob.ask(&MetadataRequest::default()).await.unwrap();
    });
    patience::until(|| node.log().matches("its certificate is revoked").count(), |count| *count == 3);
    ["ada", "eve"].iter().for_each(|name| has(&get(&node, &files, name, "/health"), &["as revoked"]));

    let await_problem = |cause| patience::until(|| get(&node, &files, "bob", "/v1/problems"), |it| it.contains(cause));
    fs::rename(files.path("forged"), files.path("lists")).unwrap();
    await_problem("certificate-unusable");
    has(&get(&node, &files, "ada", "/health"), &["as revoked"]);
    fs::rename(files.path("overdue"), files.path("lists")).unwrap();
    await_problem("has expired at 2020-01-02");
    // Each port loads the list by itself, and the problem may be that of the other one.
    patience::until(|| get(&node, &files, "ada", "/health"), |it| !it.contains("as revoked"));
    assert_users(&node, &files, &[("ada", "ada")]);
    has(&get(&node, &files, "eve", "/health"), &["as revoked"]);
}
