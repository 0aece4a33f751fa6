//! The settings of a session. They make the text of a value, and the result of a statement, independent of the defaults of the
//! server, the database and the role.
//!
//! Some defaults stay in force because they state what the administrator wants: `search_path`, `default_transaction_read_only`,
//! `session_replication_role`, and with [`Protocol::Pooled`] `lock_timeout` and `row_security`.

use crate::{Connection, PostgresError, Protocol, Response};

/// A name and a value.
type Setting = (&'static str, &'static str);

/// Every pooler passes this one on in a startup message.
const ENCODING: Setting = ("client_encoding", "UTF8");

const COMMON: &[Setting] = &[
    ("statement_timeout", "0"),
    ("client_min_messages", "error"),
    ("exit_on_error", "off"),
    ("jit", "off"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "iso_8601"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
    ("array_nulls", "on"),
    ("xmloption", "content"),
    ("standard_conforming_strings", "on"),
    ("quote_all_identifiers", "off"),
    ("transform_null_equals", "off"),
    ("gin_fuzzy_search_limit", "0"),
];

/// The further settings of a session that has a process of the server to itself.
const DIRECT: &[Setting] = &[
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_deferrable", "off"),
    ("idle_in_transaction_session_timeout", "0"),
    // A new slot waits for the locks of all running transactions.
    ("lock_timeout", "0"),
    // A query fails instead of leaving out the rows that a policy hides.
    ("row_security", "off"),
];

/// Returns the settings for the startup message.
pub(crate) fn startup_settings<'a>(protocol: Protocol) -> impl Iterator<Item = (&'a str, &'a str)> {
    let groups: &[&[(&'a str, &'a str)]] = match protocol {
        Protocol::Pooled => &[],
        Protocol::Sql | Protocol::Replication => &[COMMON, DIRECT],
    };
    groups.iter().copied().flatten().copied().chain([ENCODING])
}

/// What a connection has learned about its server.
#[derive(Debug, Default)]
pub(crate) struct Session {
    version: u32,
    /// The statements that give a transaction the settings which the session does not have.
    local_settings: String,
}

fn statements(scope: &str, settings: impl IntoIterator<Item = Setting>) -> String {
    settings.into_iter().map(|(name, value)| format!("SET {scope} {name} = '{value}';")).collect()
}

impl Connection {
    /// Adds the settings that depend on the server. The login must be complete.
    pub(crate) fn settle(&mut self, protocol: Protocol) -> Result<(), PostgresError> {
        if protocol == Protocol::Pooled {
            self.session.local_settings = statements("LOCAL", COMMON.iter().copied());
        }
        let server =
            self.begin("SELECT current_setting('server_version_num'), scale(0::money::numeric); COMMIT")?.first();
        self.session.version = server.get(0)?;
        let settings = [
            (self.session.version >= 14_00_00 && protocol != Protocol::Pooled, ("idle_session_timeout", "0")),
            (self.session.version >= 17_00_00, ("transaction_timeout", "0")),
            // `money` is stored in the smallest unit of the locale, so a locale with other decimals would change the amounts.
            (server.text(1) == Some("2"), ("lc_monetary", "C")),
        ];
        let settings = settings.into_iter().filter_map(|(applies, setting)| applies.then_some(setting));
        match protocol {
            Protocol::Pooled => self.session.local_settings += &statements("LOCAL", settings),
            Protocol::Sql | Protocol::Replication => {
                // From version 17 on, a login trigger can override the settings of the startup message.
                let again = startup_settings(protocol).filter(|_| self.session.version >= 17_00_00);
                self.execute(&statements("SESSION", settings.chain(again)))?;
            }
        }
        Ok(())
    }

    /// Begins a transaction that has all settings, and runs `statements` in it.
    pub fn begin(&mut self, statements: &str) -> Result<Response, PostgresError> {
        self.execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {} {statements}", self.session.local_settings))
    }

    /// Returns the version of the server, such as 180001 for 18.1.
    pub const fn server_version(&self) -> u32 {
        self.session.version
    }
}
