//! The grants for the clock and for random numbers.

use super::*;

const NONE: HostGrants = HostGrants { clock: false, random: false };

fn encrypting(host_grants: Option<HostGrants>) -> Attachment {
    let config = format!(r#"{{"fields":["a"],"keys":[{{"id":"1","key":"{}="}}]}}"#, "A".repeat(43));
    Attachment { host_grants, ..attachment("encrypt-fields", &config, FaultPolicy::Pass) }
}

#[test]
fn encrypt_fields_has_real_random_numbers_or_does_not_start() {
    let produced = batch(Compression::None, &[Some(r#"{"a":1}"#)]);
    for grants in [None, Some(HostGrants { random: true, ..NONE })] {
        let [first, second] = [(); 2].map(|()| stored(run(vec![encrypting(grants)], &produced)).1);
        assert_ne!(first, second, "two instances have the same nonce");
    }
    let denied = encrypting(Some(HostGrants { clock: true, ..NONE }));
    let error = futures::executor::block_on(room().plugins.check("orders", &denied)).unwrap_err();
    assert!(error.to_string().contains("needs `random = true`"), "{error}");
    assert!(matches!(run(vec![denied], &produced), StageOutcome::Unavailable { .. }));
}

#[test]
fn no_fault_policy_applies_to_a_plugin_that_reads_the_clock_without_the_grant() {
    let produced = batch(Compression::None, &[Some("keep"), Some("work 0")]);
    for policy in [FaultPolicy::Drop, FaultPolicy::Pass, FaultPolicy::Reject] {
        let with = |grants| run(vec![Attachment { host_grants: Some(grants), ..dynamic(policy) }], &produced);
        let StageOutcome::Unavailable { message } = with(NONE) else { panic!("{policy}") };
        assert!(message.contains("needs `clock = true`"), "{message}");
        assert_eq!(with(HostGrants { clock: true, ..NONE }), StageOutcome::Unchanged);
    }
}
