//! Resolves host names, opens sockets, and sets keepalives and the receive buffer.
//!
//! The receive buffer's size is set only if the system grants all of it. A larger request would fix
//! the buffer at the system's limit, which is worse than the default. The kernel may enlarge the
//! buffer once the socket is connected.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::sys::socket::SetSockOpt;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpSocket, TcpStream, UnixStream};

use crate::options::connect_options::{DEFAULT_DIRECTORIES, Host, TcpOptions};

/// A TCP address or the path of a Unix socket.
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
            let granted_bytes = receive_buffer_bytes.filter(|bytes| is_granted(*bytes));
            if let Some(bytes) = granted_bytes {
                SockRef::from(&socket).set_recv_buffer_size(bytes)?;
            }
            prepare(&socket, tcp)?;
            let stream = socket.connect(*address).await?;
            #[cfg(target_os = "linux")]
            if granted_bytes.is_some() {
                unlock_buffer_size(&stream);
            }
            Ok(OpenSocket::Tcp(stream))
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

/// Makes the kernel wake a reader only once `bytes` are buffered. It has no effect on Unix sockets.
pub(crate) fn set_low_water(socket: &OwnedFd, bytes: i32) {
    if let Err(error) = LowWater.set(socket, &bytes) {
        tracing::debug!("could not set the low-water mark of a socket: {error}");
    }
}

/// Lets the kernel enlarge a buffer whose size was set. Linux 5.15 added this option.
///
/// Small messages can overfill the buffer while nobody reads. If its size is locked, Linux drops a
/// segment and closes the window, and can then discard the peer's acknowledgements as being outside
/// it. Our status updates would stall until the next read, and the walsender would time out.
#[cfg(target_os = "linux")]
fn unlock_buffer_size(stream: &TcpStream) {
    #[derive(Clone, Copy)]
    struct BufferLock;

    nix::setsockopt_impl!(
        BufferLock,
        libc::SOL_SOCKET,
        libc::SO_BUF_LOCK,
        i32,
        nix::sys::socket::sockopt::SetStruct<'_, i32>
    );

    if let Err(error) = BufferLock.set(stream, &0) {
        tracing::debug!("could not unlock the buffer size of a socket: {error}");
    }
}

/// Whether the system grants a receive buffer of this size, tested on an unconnected socket.
fn is_granted(bytes: usize) -> bool {
    let Ok(socket) = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)) else {
        return false;
    };
    // Linux doubles the requested size, and reports the doubled value.
    socket.set_recv_buffer_size(bytes).is_ok()
        && socket
            .recv_buffer_size()
            .is_ok_and(|granted| granted >= bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::options::connect_options::ConnectOptions;
    use crate::options::environment::Environment;

    const BUFFER_BYTES: usize = 128 * 1024;
    const ARRIVAL_DEADLINE: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn updates_arrive_after_small_messages_have_filled_the_receive_buffer() {
        assert!(is_granted(BUFFER_BYTES));
        let url = "postgres://walbraid@localhost/shop";
        let options = ConnectOptions::parse(url, &Environment::empty()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = SocketTarget::Tcp(listener.local_addr().unwrap());
        let opened = open(&target, &options.tcp, Some(BUFFER_BYTES)).await;
        let OpenSocket::Tcp(mut client) = opened.unwrap() else {
            panic!("the socket is not a TCP socket");
        };
        let mut server = listener.accept().unwrap().0;
        server.set_nodelay(true).unwrap();
        server.set_read_timeout(Some(ARRIVAL_DEADLINE)).unwrap();

        // After large messages, Linux offers a wider window than small ones have room for.
        let mut large = vec![0; 20_000];
        for _ in 0..10 {
            server.write_all(&large).unwrap();
            client.read_exact(&mut large).await.unwrap();
        }

        let small = [0; 64];
        for _ in 0..4 * BUFFER_BYTES / small.len() {
            let sent = SockRef::from(&server).send_with_flags(&small, libc::MSG_DONTWAIT);
            if let Err(error) = sent {
                assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
            }
            client.write_all(b"r").await.unwrap();
            let arrival = server.read_exact(&mut [0]);
            assert!(arrival.is_ok(), "the update did not arrive: {arrival:?}");
        }
    }
}
