//! Event time after a repartition, and late records.
