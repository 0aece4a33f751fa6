use super::*;
use crate::testing::{Seeded, simulated_bucket};
use millrace_bucket::PointRef;
use millrace_bucket::sim::Faults;
use millrace_config::bucket::BucketOptions;
use millrace_metadata::{BucketChange, Command, MetadataVersion};
use millrace_model::Timestamp;
use std::collections::BTreeMap;
use std::path::Path;

const KEY: &str = "0123456789abcdefghijklmnopqrstuvwxyz";

fn seal(key: &str) -> Seal {
    Seal::new(&BucketOptions::directory(Path::new("/bucket"), key)).unwrap()
}

/// Returns the metadata of the cluster `ours`, which may have a bucket with this URL and incarnation.
fn image(bucket: Option<(&str, u64)>) -> Image {
    let begin = bucket.map(|(url, incarnation)| {
        let access = BucketAccess::Owner;
        Command::Bucket(BucketChange::Begin(ClusterBucket { url: url.to_owned(), incarnation, access }))
    });
    let form = [Command::FormCluster { cluster_id: "ours".to_owned() }, Command::Upgrade(MetadataVersion::OLDEST)];
    let (image, result) = Image::default().apply(1, &Command::All(form.into_iter().chain(begin).collect()));
    result.unwrap();
    image
}

/// Returns a head with one restore point.
fn head(cluster: &str, incarnation: u64, of_point: u64) -> Head {
    let point = PointRef {
        number: 1,
        random: 0,
        incarnation: of_point,
        time: Timestamp::NONE,
        image: String::new(),
        precedes_deletion: false,
    };
    let (cluster_id, key_check) = (cluster.to_owned(), seal(KEY).key_check(&Seeded::new(1)));
    Head { cluster_id, incarnation, random: 0, key_check, points: vec![point], plugins: BTreeMap::new() }
}

#[test]
fn a_later_incarnation_with_the_same_id_is_an_unfinished_claim_only_until_it_has_a_point() {
    let (second, without) = (image(Some(("url", 2))), image(None));
    let heads = [head("ours", 2, 2), head("ours", 3, 2), head("ours", 3, 3), head("ours", 1, 1), head("other", 2, 2)];
    let expected = [Ownership::Own, Ownership::Claimed, Ownership::Foreign, Ownership::Former, Ownership::Foreign];
    assert_eq!(heads.map(|head| Ownership::of(&head, &second)), expected);
    assert_eq!(Ownership::of(&head("ours", 3, 3), &without), Ownership::Former);
}

#[tokio::test(start_paused = true)]
async fn the_bucket_of_another_cluster_is_refused_unless_that_has_taken_it_over_and_is_never_written() {
    let ((store, bucket), seal, random) = (simulated_bucket(), seal(KEY), Seeded::new(2));
    head("other", 2, 2).store(&bucket, None).await.unwrap();
    for image in [image(None), image(Some(("sim://elsewhere", 1)))] {
        let error = check_owner(&bucket, &seal, &image, &random).await.unwrap_err();
        assert!(matches!(&error, OwnerError::OtherCluster { owner, .. } if owner == "other"), "{error}");
    }
    check_owner(&bucket, &seal, &image(Some((bucket.url(), 1))), &random).await.unwrap();
    assert_eq!(store.counters().puts, 1);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_key_and_a_store_without_conditions_are_refused_and_an_outage_is_told_from_them() {
    let ((store, bucket), random) = (simulated_bucket(), Seeded::new(2));
    let (image, right, wrong) = (image(Some((bucket.url(), 1))), seal(KEY), seal(&KEY.to_uppercase()));
    head("ours", 1, 1).store(&bucket, None).await.unwrap();
    check_owner(&bucket, &right, &image, &random).await.unwrap();
    assert!(matches!(check_owner(&bucket, &wrong, &image, &random).await, Err(OwnerError::WrongKey { .. })));
    store.set_faults(Faults { ignores_conditions: true, ..Faults::default() });
    let error = check_owner(&bucket, &right, &image, &random).await.unwrap_err();
    assert!(matches!(error, OwnerError::Probe(_)) && !error.is_outage(), "{error}");
    store.set_faults(Faults { is_down: true, ..Faults::default() });
    assert!(check_owner(&bucket, &right, &image, &random).await.unwrap_err().is_outage());
}

#[tokio::test(start_paused = true)]
async fn a_bucket_without_a_head_is_lost_and_is_not_probed_only_if_the_cluster_has_used_it() {
    let ((store, bucket), seal, random) = (simulated_bucket(), seal(KEY), Seeded::new(2));
    let used = image(Some((bucket.url(), 1)));
    check_owner(&bucket, &seal, &used, &random).await.unwrap();
    assert_eq!((bucket.is_lost(), store.counters().puts), (true, 0));
    for image in [image(None), image(Some(("sim://elsewhere", 1)))] {
        check_owner(&bucket, &seal, &image, &random).await.unwrap();
        assert!(!bucket.is_lost() && store.counters().puts > 0);
    }
    head("ours", 1, 1).store(&bucket, None).await.unwrap();
    bucket.set_lost(true);
    load_head(&bucket, &used).await.unwrap().unwrap();
    assert!(!bucket.is_lost());
}
