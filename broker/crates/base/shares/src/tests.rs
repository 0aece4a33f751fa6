use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;

fn users<const N: usize>(tenants: &Tenants) -> [Tenant; N] {
    std::array::from_fn(|number| tenants.user(&format!("user-{number}")))
}

fn take_all(pool: &Pool, tenant: &Tenant) -> Vec<Permit> {
    let _entered = tenant.enter();
    std::iter::from_fn(|| pool.try_take(1)).collect()
}

/// Returns a request that has to wait.
fn waiting(pool: &Pool, tenant: &Tenant, amount: usize) -> BoxFuture<'static, Permit> {
    let _entered = tenant.enter();
    let mut request = pool.take(amount);
    assert!((&mut request).now_or_never().is_none());
    request
}

#[test]
fn one_tenant_gets_the_whole_size_and_others_get_halves_of_the_reserve() {
    let pool = Pool::new("places", 48);
    let held = users::<7>(&Tenants::default()).map(|user| take_all(&pool, &user));
    assert_eq!(held.each_ref().map(Vec::len), [48, 8, 4, 2, 1, 1, 0]);
    drop(held);
    assert_eq!(take_all(&pool, &Tenant::NODE).len(), 48);
}

#[test]
fn a_user_leaves_a_processor_once_it_has_a_neighbour_unless_its_quota_is_the_whole() {
    let (pool, tenants) = (Pool::of_processors("jobs", 4), Tenants::default());
    let user = tenants.user("first");
    assert_eq!(take_all(&pool, &user).len(), 4);
    tenants.user("second");
    assert_eq!([&user, &Tenant::NODE].map(|tenant| take_all(&pool, tenant).len()), [3, 4]);
    assert_eq!(take_all(&Pool::of_processors("jobs", 1), &user).len(), 1);
    tenants.set_percentages(Percentages { default: Some(100.0), ..Percentages::default() });
    assert_eq!(take_all(&pool, &user).len(), 4);
}

#[test]
fn a_tenant_with_a_long_line_delays_nobody_else() {
    let pool = Pool::new("turns", 2);
    let [greedy, modest] = users(&Tenants::default());
    let _running = take_all(&pool, &greedy);
    let _line = [(); 100].map(|()| waiting(&pool, &greedy, 1));
    let _entered = modest.enter();
    for _ in 0..3 {
        assert!(pool.take(1).now_or_never().is_some());
    }
}

#[test]
fn a_flood_of_entries_displaces_only_those_of_its_owner() {
    let entries = [("a", "alice", 1), ("b", "bob", 3), ("c", "bob", 2)];
    assert_eq!(displaced(entries.into_iter()), Some("c"));
    assert_eq!(displaced(entries.into_iter().take(2)), Some("a"));
}

#[test]
fn tenants_get_the_last_place_in_turn() {
    let pool = Pool::new("places", 1);
    let [greedy, modest, in_reserve @ ..] = users::<4>(&Tenants::default());
    let first = take_all(&pool, &greedy);
    let reserve = in_reserve.map(|user| take_all(&pool, &user));
    assert_eq!(reserve.each_ref().map(Vec::len), [1, 1]);
    let [mut second, third] = [(); 2].map(|()| waiting(&pool, &greedy, 1));
    let other = waiting(&pool, &modest, 1);
    let next_of_other = waiting(&pool, &modest, 1);
    drop(first);
    assert!((&mut second).now_or_never().is_none());
    drop(other.now_or_never().unwrap());
    drop(second.now_or_never().unwrap());
    drop(next_of_other.now_or_never().unwrap());
    assert!(third.now_or_never().is_some());
}

#[test]
fn a_large_request_is_not_overtaken_until_it_gives_up() {
    let pool = Pool::new("bytes", 12);
    let _half = pool.try_take(6).unwrap();
    let large = waiting(&pool, &Tenant::NODE, usize::MAX);
    let small = waiting(&pool, &Tenant::NODE, 1);
    assert!(pool.is_short());
    drop(large);
    assert_eq!(small.now_or_never().unwrap().amount(), 1);
    assert!(!pool.is_short());
}

#[test]
fn a_quota_limits_a_user_who_is_alone_and_leaves_it_one_turn() {
    let tenants = Tenants::default();
    let [named, other] = users(&tenants);
    tenants.set_percentages(Percentages { of_users: [("user-0".to_owned(), 25.0)].into(), default: Some(0.1) });
    let pool = Pool::new("places", 40);
    let held = [&named, &other].map(|user| take_all(&pool, user));
    assert_eq!(held.each_ref().map(Vec::len), [10, 1]);
    let _over_quota = waiting(&pool, &other, 1);
    assert!(pool.take(20).now_or_never().is_some(), "a request beyond a quota holds up nobody");
    let usage: Vec<_> = tenants.usage().into_iter().map(|(_, _, usage)| [usage.held, usage.shortages]).collect();
    assert_eq!(usage, [[10, 1], [1, 2]]);
    assert_eq!([named.share_of(400, 0), Tenant::NODE.share_of(400, 100)], [100, 400]);
    tenants.set_percentages(Percentages::default());
    assert_eq!(named.share_of(400, 100), 225);
}

#[test]
fn a_future_keeps_its_tenant_to_itself() {
    let [user] = users(&Tenants::default());
    let seen = user.clone().run(async { Tenant::current() }.boxed()).now_or_never();
    assert_eq!(seen, Some(user));
    assert_eq!(Tenant::current(), Tenant::NODE);
}
