//! Asks the kernel which user of this machine has opened a TCP connection, by sock_diag(7). Only Linux can tell.

use tokio::net::TcpStream;

/// The user at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalUser {
    /// Root, or the user who runs the node. Neither gains anything from the rights of the node's process.
    Privileged,
    /// Another user of this machine, with its id.
    Other(u32),
    /// The other end has closed the connection, so it no longer has a user. What it has sent can still be read.
    Gone,
    /// The other end is on another machine or in another network namespace, or the kernel does not tell.
    Unknown,
}

impl LocalUser {
    /// Looks up the other end of a connection that the node has accepted. The kernel answers at once.
    pub fn of(stream: &TcpStream) -> Self {
        // After a reset, the kernel has forgotten the other end.
        let is_reset = || stream.peer_addr().is_err();
        ask_kernel(stream).unwrap_or_else(|| if is_reset() { Self::Gone } else { Self::Unknown })
    }
}

#[cfg(not(target_os = "linux"))]
const fn ask_kernel(_stream: &TcpStream) -> Option<LocalUser> {
    None
}

#[cfg(target_os = "linux")]
fn ask_kernel(stream: &TcpStream) -> Option<LocalUser> {
    use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

    let theirs = stream.peer_addr().ok()?;
    let ours = stream.local_addr().ok()?;
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
    send(&kernel, &messages::request(theirs, ours), SendFlags::empty()).ok()?;
    let mut response = [0_u8; 512];
    let (length, _) = recv(&kernel, &mut response[..], RecvFlags::DONTWAIT).ok()?;
    messages::user_in(response.get(..length)?, ours.port())
}

/// The layouts of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_msg`.
#[cfg(target_os = "linux")]
mod messages {
    use super::LocalUser;
    use std::net::{IpAddr, SocketAddr};

    const REQUEST_BYTES: u32 = 72;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const AF_INET6: u8 = 10;
    const IPPROTO_TCP: u8 = 6;
    /// The offsets of fields in a response.
    const TYPE: usize = 4;
    const DESTINATION_PORT: usize = 22;
    const UID: usize = 80;
    const INODE: usize = 84;

    /// Asks for the one socket that is connected from `source` to `destination`.
    pub(super) fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
        let family = if source.ip().to_canonical().is_ipv4() { AF_INET } else { AF_INET6 };
        let mut bytes = Vec::new();
        bytes.extend(REQUEST_BYTES.to_ne_bytes());
        bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
        bytes.extend(NLM_F_REQUEST.to_ne_bytes());
        // No sequence number and no port id, no extensions, and all states.
        bytes.extend([0; 8]);
        bytes.extend([family, IPPROTO_TCP, 0, 0]);
        bytes.extend(u32::MAX.to_ne_bytes());
        bytes.extend(source.port().to_be_bytes());
        bytes.extend(destination.port().to_be_bytes());
        for address in [source, destination] {
            match address.ip().to_canonical() {
                IpAddr::V4(ip) => bytes.extend(ip.octets().into_iter().chain([0; 12])),
                IpAddr::V6(ip) => bytes.extend(ip.octets()),
            }
        }
        // Any interface, and any cookie.
        bytes.extend([0; 4]);
        bytes.extend([u8::MAX; 8]);
        bytes
    }

    /// Returns the user in a response, if that describes a socket which is connected to `port`.
    pub(super) fn user_in(response: &[u8], port: u16) -> Option<LocalUser> {
        let half = |at: usize| response.get(at..)?.first_chunk::<2>().copied();
        let word = |at: usize| response.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes);
        let is_socket = u16::from_ne_bytes(half(TYPE)?) == SOCK_DIAG_BY_FAMILY;
        // Without such a connection, the kernel answers with a socket that listens on the source port, whoever has it.
        let is_connected = u16::from_be_bytes(half(DESTINATION_PORT)?) == port;
        if !is_socket || !is_connected {
            return None;
        }
        // A socket that its process has closed has no inode, and can have the user id of root.
        if word(INODE)? == 0 {
            return Some(LocalUser::Gone);
        }
        let id = word(UID)?;
        let is_privileged = id == 0 || id == rustix::process::geteuid().as_raw();
        Some(if is_privileged { LocalUser::Privileged } else { LocalUser::Other(id) })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_connection_has_its_user_until_that_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(LocalUser::of(&accepted), LocalUser::Privileged);
        drop(client);
        assert_eq!(LocalUser::of(&accepted), LocalUser::Gone);
    }
}
