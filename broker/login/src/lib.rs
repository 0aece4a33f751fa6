//! Finds out who a client is: SASL mechanisms, passwords and tokens.
