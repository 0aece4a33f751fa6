//! The connection phase: the greeting of the server, TLS, and the client's response.

use crate::authentication::Login;
use crate::tls::Mode;
use crate::transport::Transport;
use crate::{MysqlError, Options};
use millrace::connector::Socket;
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;
use std::io::ErrorKind;
use std::net::ToSocketAddrs as _;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const LARGEST_PACKET: u32 = 1 << 30;
const UTF8MB4_GENERAL_CI: u8 = 45;
/// With any version from this one on, the response asks for utf8mb4.
const HAS_UTF8MB4: (u16, u16, u16) = (5, 5, 3);

/// `CLIENT_LOCAL_FILES` is missing, so that a server cannot ask for files.
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_FOUND_ROWS)
    .union(CapabilityFlags::CLIENT_LONG_FLAG)
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_MULTI_STATEMENTS)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_CONNECT_ATTRS);

/// Returns a transport whose login is complete.
pub(crate) fn connect(options: &Options, mode: Mode) -> Result<Transport, MysqlError> {
    let mut transport = Transport::new(open_socket(options)?, options.timeout);
    let packet = transport.read()?;
    let greeting: HandshakePacket<'_> =
        ParseBuf(&packet).parse(()).map_err(|_| MysqlError::malformed("an unknown greeting"))?;

    let offers_tls = greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL);
    if !offers_tls && mode >= Mode::Required {
        let setting = options.tls.name("mode");
        let reason = format!("the server does not offer TLS; give it a certificate, or change {setting}");
        return Err(MysqlError::Unusable(reason));
    }
    let mut capabilities = CAPABILITIES;
    capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, options.database.is_some());
    if offers_tls && mode != Mode::Disabled {
        capabilities |= CapabilityFlags::CLIENT_SSL;
        // Bytes that have arrived without encryption must not pass for a part of the session.
        if !transport.unread().is_empty() {
            return Err(MysqlError::malformed("more than a greeting"));
        }
        let config = options.tls.config(mode).map_err(MysqlError::Tls)?;
        send(&mut transport, &SslRequest::new(capabilities, LARGEST_PACKET, UTF8MB4_GENERAL_CI))?;
        transport.socket.set_timeout(options.timeout).start_tls(&config, &options.host).map_err(MysqlError::Tls)?;
    }

    // If the account has another plugin, the server asks for that one next.
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let login = Login::new(options, mode, transport.socket.is_tls(), plugin.clone(), &greeting.nonce())?;
    let response = HandshakeResponse::new(
        Some(login.first_answer()?),
        HAS_UTF8MB4,
        Some(options.user.as_bytes()),
        options.database.as_deref().map(str::as_bytes),
        Some(plugin),
        capabilities,
        Some([("program_name".to_owned(), options.application.clone())].into()),
        LARGEST_PACKET,
    );
    send(&mut transport, &response)?;
    login.complete(&mut transport)?;
    Ok(transport)
}

fn send(transport: &mut Transport, packet: &dyn MySerialize) -> Result<(), MysqlError> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    transport.write(&[], &bytes)
}

fn open_socket(options: &Options) -> Result<Socket, MysqlError> {
    let grant = format!("`grants.network` must contain {}", options.address());
    let unresolved = |error| MysqlError::Network(format!("the name cannot be resolved ({error}); {grant}"));
    let addresses = (options.host.as_str(), options.port).to_socket_addrs().map_err(unresolved)?;
    Socket::connect(addresses.as_slice(), CONNECT_TIMEOUT).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => MysqlError::Unusable(format!("the connection is not allowed; {grant}")),
        _ => MysqlError::Network(format!("cannot connect: {error}")),
    })
}
