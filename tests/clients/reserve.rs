//! Nodes whose disks are full.
