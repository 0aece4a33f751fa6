//! Nodes whose names, addresses or links fail.
