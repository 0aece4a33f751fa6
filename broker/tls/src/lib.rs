//! Certificates and keys, and the TLS configurations of servers and clients that are made of them.
