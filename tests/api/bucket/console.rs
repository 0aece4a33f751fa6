//! The bucket in the console.

use millrace_tests::patience::{during, until};
use millrace_tests::tools;

use super::{PLAIN, Store, http, status};
use crate::admin::post;

#[needs(chromium, node)]
#[test]
fn the_card_shows_the_figures_and_an_outage_of_a_real_bucket() {
    let store = Store::new();
    let node = store.start(&[PLAIN]);
    post(http(&node), "orders", 0, 10);
    until(|| status(&node), |bucket| bucket["archived_bytes"].as_u64() > Some(0) && bucket["last_point"].is_object());
    let mut script = crate::browser::command("bucket.js");
    script.arg(format!("http://127.0.0.1:{}", http(&node))).env("BUCKET_LINK", store.path("link"));
    let output = during(&"bucket.js", || script.output().unwrap());
    assert!(output.status.success(), "{}", tools::everything(&output));
}
