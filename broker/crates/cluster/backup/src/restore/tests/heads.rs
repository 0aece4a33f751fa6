//! Restores from a bucket whose head is missing, damaged or old.

use super::*;

/// Writes a point with the records of the first one, and returns the head that would list it.
async fn write_point(store: &SimStore, backup: &Backup, head: Head, number: u64, time: i64) -> Head {
    let first = &head.points[0];
    let point = first.load(&backup.bucket).await.unwrap();
    let time = Timestamp::new(time);
    let reference = PointRef { number, random: head.random, incarnation: head.incarnation, time, ..first.clone() };
    let point = Point { origin: Some(head.origin_of(&reference).into()), ..point };
    store.insert(&reference.key(), section::encode(&point).unwrap());
    head.with_point(reference, &point)
}

/// Returns a bucket with the points 1 to 3, and its head. The stored head has only the first point.
async fn with_old_head() -> (Arc<SimStore>, Backup, Head) {
    let (store, backup) = backup().await;
    let mut head = backup.head().await.unwrap();
    write_point(&store, &backup, head.clone(), 1, 1000).await;
    for (number, time) in [(2, 2000), (3, 3000)] {
        head = write_point(&store, &backup, head, number, time).await;
    }
    (store, backup, head)
}

#[tokio::test(start_paused = true)]
async fn all_points_are_found_whatever_has_become_of_the_head_and_a_take_over_writes_it_again() {
    for cause in ["is missing", "has only 0 bytes", "has a wrong checksum", "is an old version"] {
        let (store, backup, whole) = with_old_head().await;
        match cause {
            "is missing" => drop(store.remove(keys::HEAD)),
            "has only 0 bytes" => store.insert(keys::HEAD, Bytes::new()),
            "has a wrong checksum" => assert!(store.damage(keys::HEAD, 9)),
            _ => {}
        }
        let puts = store.counters().puts;
        let found = backup.find_head().await.unwrap();
        assert_eq!((&found.head.points, found.head.cluster_id.as_str()), (&whole.points, "old"));
        let fault = found.fault.unwrap();
        assert!(fault.contains(cause) && fault.contains("up to 3"), "{fault}");
        let verified = backup.verify(PointChoice::Newest, Depth::Full).await.unwrap();
        assert!(verified.faults.len() == 1 && verified.faults.contains(&fault), "{verified:?}");
        assert!(write_logs(&backup, &SimDisk::new(0), u64::MAX).await.unwrap().lost.is_empty());
        let stranger = Backup::new(backup.bucket.clone(), seal("fedcba9876543210fedcba9876543210"));
        let refused = stranger.take_over(PointChoice::Newest, "new", &SystemRandom).await;
        assert!(matches!(refused, Err(RestoreError::WrongKey(_))));
        assert_eq!(store.counters().puts, puts);

        let (incarnation, chosen) = backup.take_over(PointChoice::Newest, "new", &SystemRandom).await.unwrap();
        assert_eq!((incarnation, chosen.reference.number), (2, 3));
        let found = backup.find_head().await.unwrap();
        assert_eq!((found.head.points.len(), found.fault), (4, None));
        store.remove(keys::HEAD).unwrap();
        let rebuilt = backup.head().await.unwrap();
        assert_eq!((rebuilt.points, rebuilt.cluster_id.as_str(), rebuilt.incarnation), (found.head.points, "new", 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_that_lacks_only_the_last_point_has_no_fault() {
    let (store, backup, whole) = with_old_head().await;
    store.remove(&whole.points[2].key()).unwrap();
    let found = backup.find_head().await.unwrap();
    assert_eq!((found.head.points.len(), found.fault), (2, None));
}

#[tokio::test(start_paused = true)]
async fn the_points_of_a_history_that_was_given_up_are_left_out() {
    let (store, backup, mut head) = with_old_head().await;
    head.points.truncate(1);
    let head = write_point(&store, &backup, Head { incarnation: 2, random: 1, ..head }, 2, 4000).await;
    store.insert(keys::HEAD, section::encode(&head).unwrap());
    assert_eq!(backup.head().await.unwrap(), head);
    store.remove(keys::HEAD).unwrap();
    assert_eq!(backup.head().await.unwrap().points, head.points);
}

#[tokio::test(start_paused = true)]
async fn a_point_with_the_content_of_an_older_one_is_damaged_and_is_named_also_without_the_head() {
    let (store, backup, head) = with_old_head().await;
    let newest = head.points[2].key();
    store.insert(&newest, store.object(&head.points[1].key()).unwrap());
    let loaded = backup.load_intact(&head, PointChoice::Newest).await.unwrap();
    assert!(loaded.reference.number == 2 && loaded.detours[0].contains(&newest), "{:?}", loaded.detours);
    store.remove(keys::HEAD).unwrap();
    let fault = backup.find_head().await.unwrap().fault.unwrap();
    assert!(fault.contains("up to 2") && fault.contains(&newest), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn an_empty_bucket_is_told_from_one_whose_points_need_the_head() {
    let (store, backup) = backup().await;
    store.remove(keys::HEAD).unwrap();
    let error = backup.head().await.unwrap_err().to_string();
    assert!(error.contains("head is missing") && error.contains("does not repeat its entry"), "{error}");
    store.remove(&keys::point(1, 0)).unwrap();
    store.insert("points/readme.txt", Bytes::new());
    let error = backup.head().await.unwrap_err().to_string();
    assert!(error.contains("no cluster has used it"), "{error}");
}
