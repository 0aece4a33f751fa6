//! The settings, and the limits of what they reach.

use super::server::Script;
use super::{append, fails, name, new_table, opened, reach, settings};
use crate::{CatalogSettings, TableName, needed_grants};
use millrace_peer::NoDial;
use std::fs;

const KEYS: &str = "s3.region=r s3.access-key-id=a s3.secret-access-key=hunter2";

#[test]
fn a_wrong_setting_is_named_without_its_value() {
    let rest = "catalog.uri=https://c.test";
    for (text, key, words) in [
        ("", "warehouse", "or set catalog.uri"),
        ("warehouse=lake", "warehouse", "absolute path"),
        ("warehouse=s3://a:hunter2@b", "warehouse", "absolute path"),
        ("warehouse=/lake/../data", "warehouse", "empty name"),
        ("warehouse=/lake#1", "warehouse", "different ways"),
        ("warehouse=s3://b s3.region=r", "warehouse", "set s3.access-key-id"),
        (&format!("warehouse=s3://b {KEYS} s3.region=a.test/"), "warehouse", "set s3.region"),
        ("warehouse=gs://b workload.identity=true gcs.service.host=https://a.test", "warehouse", "this endpoint"),
        ("warehouse=abfss://b@a.test workload.identity=true", "warehouse", "this endpoint"),
        ("warehouse=/lake s3.secret-acces-key=hunter2", "s3.secret-acces-key", "s3.secret-access-key"),
        ("warehouse=/lake catalog.token=hunter2", "catalog.token", "without catalog.uri"),
        ("catalog.uri=https://a:hunter2@c.test", "catalog.uri", "without a user"),
        ("catalog.uri=http://c.test", "catalog.uri", "allow-plaintext"),
        (&format!("warehouse=s3://b {KEYS} s3.endpoint=http://store.test"), "s3.endpoint", "allow-plaintext"),
        (&format!("{rest} proxy=https://a:hunter2@p.test"), "proxy", "must be http://HOST:PORT"),
        ("catalog.uri=http://localhost proxy=http://a:hunter2@p.test", "catalog.uri", "allow-plaintext"),
        (
            &format!("{rest} s3.endpoint=https://127.0.0.1 s3.path-style-access=false"),
            "s3.path-style-access",
            "IP address",
        ),
        (&format!("{rest} catalog.header.Host=hunter2"), "catalog.header.Host", "not a header"),
        (&format!("{rest} catalog.rest.sigv4-enabled=true"), "catalog.rest.sigv4-enabled", "access-key-id"),
    ] {
        let result = CatalogSettings::read(&settings(text));
        assert_eq!(result.as_ref().unwrap_err()[0].field, key, "{text}");
        fails(result, words);
    }
    for (namespace, name) in [("", "t"), ("a..b", "t"), ("a", ".."), ("a/b", "t"), ("a", &"t".repeat(256))] {
        fails(TableName::new(namespace, name).map_err(|error| error.to_string()), "use letters");
    }
    fails(opened("warehouse=gs://b workload.identity=true", reach(NoDial)), "does not lend its identity");
    fails(opened(&format!("{rest} ssl.truststore.location=/tls/ca.pem"), reach(NoDial)), "grants.read: /tls/ca.pem");
}

#[tokio::test]
async fn the_needed_address_is_the_one_that_the_store_asks_for() {
    let check = async |text: &str| {
        let text = format!("{text} {KEYS} gcs.oauth2.token=hunter2 adls.sas-token=sig=hunter2");
        let [address] = &needed_grants(&settings(&text)).network[..] else { panic!("{text}") };
        fails(opened(&text, reach(NoDial)).unwrap().load(&name()).await, &format!("cannot connect to {address}:"));
    };
    let cases = [
        "warehouse=s3a://b/x",
        "warehouse=s3://b.c",
        "warehouse=s3://b s3.path-style-access=true",
        "warehouse=s3://b s3.endpoint=http://store.test:9000 allow-plaintext=true",
        "warehouse=s3://b s3.endpoint=https://store.test s3.path-style-access=false",
        "warehouse=gs://b",
        "warehouse=abfss://b@a.dfs.core.windows.net/x",
        "warehouse=abfss://b@a.dfs.cloud.test/x",
    ];
    futures::future::join_all(cases.map(check)).await;
    assert_eq!(needed_grants(&settings("warehouse=s3://b s3.region=r s3.endpoint=${env:A}")).network, []);
}

#[tokio::test]
async fn a_proxy_leads_only_to_granted_addresses() {
    let text = format!(
        "warehouse=s3://b {KEYS} s3.endpoint=http://store.test:9000 s3.path-style-access=false allow-plaintext=true \
         proxy=http://a:hunter2@proxy.test"
    );
    let script = Script::default();
    let mut granted = reach(script.clone());
    fails(opened(&text, granted.clone()).unwrap().load(&name()).await, "grants.network must have b.store.test:9000");
    script.got(&[]);

    granted.grants = needed_grants(&settings(&text));
    let addresses: Vec<_> = granted.grants.network.iter().map(ToString::to_string).collect();
    assert_eq!(addresses, ["b.store.test:9000", "proxy.test:80"]);
    script.answer(&[(407, "")]);
    fails(opened(&text, granted).unwrap().load(&name()).await, "the password of the proxy");
    script.got(&["GET http://b.store.test:9000/a.b/t/|proxy-authorization: Basic YTpodW50ZXIy"]);
}

#[test]
fn no_warehouse_is_within_or_around_the_bucket_of_a_cluster() {
    let open = |url: &str| opened(&format!("warehouse={url} {KEYS} adls.token=a"), reach(NoDial));
    for url in ["s3://shared", "s3a://SHARED/cluster/", "s3://shared/cluster/one/parts", "abfss://log@a.test/x"] {
        fails(open(url), "the bucket of a cluster");
    }
    open("s3://shared/cluster/one-lake").unwrap();
}

#[tokio::test]
async fn files_in_a_directory_have_literal_names_and_stay_within_the_grants() {
    let dir = tempfile::tempdir().unwrap();
    let (root, mut granted) = (dir.path().display(), reach(NoDial));
    let (text, data) = (format!("warehouse={root}/lake"), format!("{root}/lake/a.b/t/data"));
    fails(opened(&text, granted.clone()), "grants.write has no directory");
    granted.grants = needed_grants(&settings(&text));
    let catalog = opened(&text, granted).unwrap();
    let table = catalog.create(&name(), new_table()).await.unwrap();
    let (files, odd) = (&table.files, format!("{data}/k=a%2Fb +é#?/1"));
    files.put(&format!("file://{odd}"), vec!["ab".into(), "c".into()]).await.unwrap();
    let listed = files.list(&format!("file:{data}"), None).await.unwrap();
    assert_eq!((listed.len(), &listed[0]), (1, &format!("file:{odd}")));
    assert_eq!(files.list(&data, Some(&odd)).await.unwrap(), [""; 0]);
    assert_eq!(files.read(&odd, 1..3).await.unwrap(), "bc");
    fails(files.read(&odd, 1..4).await, "ends before byte 4");
    fails(files.get(&odd, 2).await, "more than 2 bytes");

    let (other, outside) = (format!("{root}/lake2"), format!("{root}/lake2/file"));
    fs::create_dir(&other).and_then(|()| fs::write(&outside, "x")).unwrap();
    let mode = |path: &String| fs::metadata(path).unwrap().permissions();
    assert_eq!([&odd, &data].map(mode), [&outside, &other].map(mode));
    std::os::unix::fs::symlink(&other, format!("{data}/link")).unwrap();
    for (uri, words) in [
        (outside.clone(), "has no directory"),
        (format!("{root}/lake/../lake2/file"), "cannot be used"),
        (format!("{data}/link/file"), "symbolic link"),
        ("s3://shared/cluster/one/head".to_owned(), "the bucket of a cluster"),
    ] {
        fails(files.get(&uri, 10).await, words);
        fails(files.put(&uri, Vec::new()).await, words);
        fails(files.delete(&uri).await, words);
    }
    assert_eq!(fs::read(outside).unwrap(), b"x");

    let table = append(&*catalog, &table, 1).await.unwrap();
    fs::remove_dir_all(format!("{root}/lake")).unwrap();
    fails(append(&*catalog, &table, 2).await, "was dropped");
    fails(files.put(&odd, Vec::new()).await, "was dropped");
    assert!(!dir.path().join("lake").exists());
}
