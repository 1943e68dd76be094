//! The `git://` protocol, as served by `git daemon`.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::Session;

/// The default port of `git daemon`.
const DEFAULT_PORT: u16 = 9418;

pub(super) struct Socket {
    session: Arc<Session>,
    stream: TcpStream,
}

impl Socket {
    pub(super) fn open(session: Arc<Session>, program: &str) -> io::Result<Self> {
        let address = &session.source.address;
        let target = (address.host.as_str(), address.port.unwrap_or(DEFAULT_PORT));
        let request = format!("{program} {}\0host={}\0", address.path, address.host);
        let request = format!("{:04x}{request}", request.len() + 4);
        let stream = session.wait(async {
            let failed = |error: io::Error| session.unreachable(error);
            let mut stream = TcpStream::connect(target).await.map_err(failed)?;
            stream.write_all(request.as_bytes()).await.map_err(failed)?;
            Ok(stream)
        })?;
        Ok(Self { session, stream })
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { session, stream } = self;
        session.wait(async {
            let count = stream.read(buffer).await.map_err(|error| session.unreachable(error))?;
            session.charge_received(count)?;
            Ok(count)
        })
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Self { session, stream } = self;
        session.wait(async { stream.write(bytes).await.map_err(|it| session.unreachable(it)) })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
