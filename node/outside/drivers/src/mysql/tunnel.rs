//! TLS for connections to MySQL. The library takes neither a verifier nor a stream, so it connects to a socket of this process,
//! and the tunnel carries that connection to the server.
//!
//! ```text
//! library           tunnel                     server
//!    <-------------------------- greeting (0) ---
//!    --- login (1) --> --- request for TLS (1) -->
//!                      === login (2) ===========>     each packet's number is one higher here,
//!    <-- OK (2) ------ <== OK (3) ===============     until the first command counts from 0 again
//! ```
//!
//! The library sends passwords in clear over a local socket, so the tunnel never goes on without TLS.

use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use mysql_async::{Conn, DriverError, Error, OptsBuilder};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// `CLIENT_SSL`, in the second byte of the capabilities.
const TLS_FLAG: u8 = 0x08;
/// The size of a request for TLS, which is the part of a login packet before the user's name.
const TLS_REQUEST_BYTES: usize = 32;
const LOGIN_PACKET_BYTES_MAX: usize = 64 * 1024;
const OK: u8 = 0x00;
const ERROR: u8 = 0xff;

/// Logs in at `address` over TLS. `name` is the server name to request, and to expect in the certificate.
pub async fn connect(
    options: OptsBuilder,
    address: (&str, u16),
    name: &str,
    config: ClientConfig,
) -> Result<Conn, Error> {
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let server = TcpStream::connect(address).await?;
    server.set_nodelay(true)?;

    // An abstract socket needs no writable directory, and leaves no file.
    let path = format!("\0conclave-mysql-{:032x}", rand::random::<u128>());
    let mut tunnel = run(UnixListener::bind(&path)?, server, name, config).boxed().fuse();
    let connection = tokio::select! {
        biased;
        connection = Conn::new(options.socket(Some(path))) => connection?,
        // Report the tunnel's error, because the library would only see that its socket was closed.
        Err(error) = &mut tunnel => return Err(error),
    };

    if !tunnel.is_terminated() {
        tokio::spawn(tunnel);
    }
    Ok(connection)
}

/// Accepts the library's connection, negotiates TLS with the server, and relays until either side closes.
async fn run(
    listener: UnixListener,
    mut server: TcpStream,
    name: ServerName<'static>,
    config: ClientConfig,
) -> Result<(), Error> {
    let mut library = loop {
        // An abstract socket has no permissions, so the peer is checked: no other process may use this node's
        // client certificate.
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid() == Some(std::process::id().cast_signed()) {
            break stream;
        }
    };
    drop(listener);

    // If the greeting is a refusal, the library reports it and sends no login.
    let (_, greeting) = read_packet(&mut server).await?;
    write_packet(&mut library, 0, &greeting).await?;
    let (_, mut login) = read_packet(&mut library).await?;
    if !offers_tls(&greeting) || login.len() < TLS_REQUEST_BYTES {
        return Err(DriverError::NoClientSslFlagFromServer.into());
    }

    login[1] |= TLS_FLAG;
    write_packet(&mut server, 1, &login[..TLS_REQUEST_BYTES]).await?;
    let mut server = TlsConnector::from(Arc::new(config)).connect(name, server).await?;
    write_packet(&mut server, 2, &login).await?;

    // Renumber the packets until the login is over, and from then on copy the bytes unchanged.
    let (mut from_library, mut to_library) = library.split();
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let requests = async {
        loop {
            let (number, payload) = read_packet(&mut from_library).await?;
            if number == 0 {
                write_packet(&mut to_server, 0, &payload).await?;
                return tokio::io::copy(&mut from_library, &mut to_server).await.map(drop);
            }
            write_packet(&mut to_server, number.wrapping_add(1), &payload).await?;
        }
    };
    let responses = async {
        loop {
            let (number, payload) = read_packet(&mut from_server).await?;
            write_packet(&mut to_library, number.wrapping_sub(1), &payload).await?;
            if matches!(payload.first(), Some(&(OK | ERROR))) {
                // Servers close the connection abruptly after refusing a login. That error is ignored, so that
                // the library reports the refusal instead.
                let _closed = tokio::io::copy(&mut from_server, &mut to_library).await;
                return io::Result::Ok(());
            }
        }
    };

    let ended = tokio::select! {
        ended = requests => ended,
        ended = responses => ended,
    };
    Ok(ended?)
}

/// Whether the server's greeting offers TLS. After the server's version come the connection ID (4 bytes), a
/// nonce (8), a filler (1), and the capabilities.
fn offers_tls(greeting: &[u8]) -> bool {
    let after_version = greeting.splitn(2, |byte| *byte == 0).nth(1);
    after_version.and_then(|rest| rest.get(14)).is_some_and(|flags| flags & TLS_FLAG != 0)
}

/// Reads one packet of the login phase, and returns its sequence number and its payload.
async fn read_packet(from: &mut (dyn AsyncRead + Unpin + Send)) -> io::Result<(u8, Zeroizing<Vec<u8>>)> {
    let header = from.read_u32_le().await?;
    let length = (header & 0xff_ffff) as usize;
    if length > LOGIN_PACKET_BYTES_MAX {
        return Err(io::Error::other("the server does not speak MySQL's protocol"));
    }
    let mut payload = Zeroizing::new(vec![0; length]);
    from.read_exact(&mut payload).await?;
    Ok(((header >> 24) as u8, payload))
}

async fn write_packet(
    to: &mut (dyn AsyncWrite + Unpin + Send),
    number: u8,
    payload: &[u8],
) -> io::Result<()> {
    let header = (u32::from(number) << 24) | payload.len() as u32;
    to.write_all(&Zeroizing::new([&header.to_le_bytes(), payload].concat())).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {
    use conclave_tls::{Verify, client_config};
    use tokio::net::TcpListener;

    use super::*;

    /// How a login fails at a server with this greeting, which must not be sent a byte.
    async fn refusal(greeting: &[u8]) -> Error {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = ("127.0.0.1", listener.local_addr().unwrap().port());
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            write_packet(&mut stream, 0, greeting).await.unwrap();
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        };
        let client = connect(OptsBuilder::default(), address, "db", client_config(Verify::Nothing, None));
        tokio::join!(client, server).0.unwrap_err()
    }

    #[tokio::test]
    async fn a_server_without_tls_gets_no_login_and_its_own_refusal_is_reported() {
        let plain =
            [b"\x0a8.0.0\0\x01\0\0\0nonce123\0\x0f\xa2\x2d\x02\0\0\0\x15".as_slice(), &[0; 23]].concat();
        assert!(matches!(refusal(&plain).await, Error::Driver(DriverError::NoClientSslFlagFromServer)));
        assert!(
            matches!(refusal(b"\xff\x6a\x04not this host").await, Error::Server(error) if error.code == 1_130)
        );
    }
}
