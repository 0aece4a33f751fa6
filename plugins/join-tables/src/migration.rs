//! Brings the state of an earlier release to the present form. Such a state has rows, and has not noted from which
//! partitions they are.

use millrace::State;
use toolkit::joins::Side;

/// Gives both sides of such a state this entry for their first partition. Any other state stays as it is.
pub(crate) fn migrate(state: &mut State, unknown_partition: &[u8]) {
    let has_partitions = state.first_key(b"s", b"t").is_some();
    if !has_partitions && state.first_key(&[], b"s").is_some() {
        for side in [Side::Left, Side::Right] {
            state.put([b's', side as u8], unknown_partition);
        }
    }
}
