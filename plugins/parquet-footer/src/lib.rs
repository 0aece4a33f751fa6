//! Changes the footer of a Parquet file where the crate `parquet` has no option. Iceberg tables and `object-sink` share it.

/// Two values of the union `ColumnOrder` in Thrift's compact protocol.
const TYPE_DEFINED: [u8; 3] = [0x1c, 0, 0];
const TOTAL: [u8; 3] = [0x2c, 0, 0];
/// The orders are the footer's last field. Its stop byte, its length and the magic follow.
const AFTER_ORDERS: usize = 1 + 4 + 4;

/// Declares the order of its type for each column of a finished file. `columns` is the number of its leaf columns.
///
/// For floats, the crate `parquet` declares IEEE 754's total order. Some readers refuse such a file, and others ignore its
/// statistics. The order of the type has no place for NaN, so the caller must not have written NaN as a bound.
pub fn declare_type_defined_orders(file: &mut [u8], columns: usize) {
    let end = file.len().saturating_sub(AFTER_ORDERS);
    let (_, orders) = file.get_mut(..end).unwrap_or_default().as_rchunks_mut::<3>();
    for order in orders.iter_mut().rev().take(columns).filter(|order| **order == TOTAL) {
        *order = TYPE_DEFINED;
    }
}
