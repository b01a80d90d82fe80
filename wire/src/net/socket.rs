//! Opening a socket: names to addresses, keepalives, the receive buffer.
//!
//! The receive buffer is set only where the system grants the size asked for: asking for more
//! than the system's limit would leave the socket with that limit *and* without the kernel's own
//! growth, which is worse than not asking.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::sys::socket::SetSockOpt;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpSocket, TcpStream, UnixStream};

use crate::options::connect_options::{DEFAULT_DIRECTORIES, Host, TcpOptions};

/// One place to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SocketTarget {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl fmt::Display for SocketTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SocketTarget::Tcp(address) => write!(f, "{address}"),
            SocketTarget::Unix(path) => write!(f, "socket \"{}\"", path.display()),
        }
    }
}

/// A socket that is open.
pub(crate) enum OpenSocket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// All addresses of a host, in the resolver's order.
pub(crate) async fn addresses(host: &Host) -> io::Result<Vec<SocketTarget>> {
    if let Some(address) = host.address {
        return Ok(vec![SocketTarget::Tcp(SocketAddr::new(address, host.port))]);
    }
    let socket = |directory: &Path| directory.join(format!(".s.PGSQL.{}", host.port));
    if let Some(directory) = host.socket_directory() {
        return Ok(vec![SocketTarget::Unix(socket(directory))]);
    }
    let name = match host.name.as_str() {
        "" => {
            let mut sockets = DEFAULT_DIRECTORIES
                .iter()
                .map(|path| socket(Path::new(path)));
            if let Some(path) = sockets.find(|path| path.exists()) {
                return Ok(vec![SocketTarget::Unix(path)]);
            }
            "localhost"
        }
        name => name,
    };
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(vec![SocketTarget::Tcp(SocketAddr::new(address, host.port))]);
    }
    let found = tokio::net::lookup_host((name, host.port)).await?;
    let found: Vec<SocketTarget> = found.map(SocketTarget::Tcp).collect();
    if found.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the host name does not resolve to an address",
        ));
    }
    Ok(found)
}

/// Connects to one address.
pub(crate) async fn open(
    address: &SocketTarget,
    tcp: &TcpOptions,
    receive_buffer_bytes: Option<usize>,
) -> io::Result<OpenSocket> {
    match address {
        SocketTarget::Unix(path) => UnixStream::connect(path).await.map(OpenSocket::Unix),
        SocketTarget::Tcp(address) => {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            if let Some(bytes) = receive_buffer_bytes.filter(|bytes| is_granted(*bytes)) {
                SockRef::from(&socket).set_recv_buffer_size(bytes)?;
            }
            prepare(&socket, tcp)?;
            socket.connect(*address).await.map(OpenSocket::Tcp)
        }
    }
}

fn prepare(socket: &TcpSocket, tcp: &TcpOptions) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    if tcp.keepalives {
        let keepalive = TcpKeepalive::new()
            .with_time(tcp.keepalives_idle)
            .with_interval(tcp.keepalives_interval)
            .with_retries(tcp.keepalives_count);
        socket.set_tcp_keepalive(&keepalive)?;
    }
    #[cfg(target_os = "linux")]
    if tcp.user_timeout.is_some() {
        socket.set_tcp_user_timeout(tcp.user_timeout)?;
    }
    Ok(())
}

/// SO_RCVLOWAT.
#[derive(Clone, Copy)]
struct LowWater;

nix::setsockopt_impl!(
    LowWater,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    i32,
    nix::sys::socket::sockopt::SetStruct<'_, i32>
);

/// The kernel wakes a reader only when so much has gathered. Unix sockets do not know it.
pub(crate) fn set_low_water(socket: &OwnedFd, bytes: i32) {
    if let Err(error) = LowWater.set(socket, &bytes) {
        tracing::debug!("could not set the low-water mark of a socket: {error}");
    }
}

/// Tries the size on a socket that is never connected.
fn is_granted(bytes: usize) -> bool {
    let Ok(socket) = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)) else {
        return false;
    };
    // Linux keeps twice what was asked for and reports that.
    socket.set_recv_buffer_size(bytes).is_ok()
        && socket
            .recv_buffer_size()
            .is_ok_and(|granted| granted >= bytes)
}
