//! A connection for a thread that may block: for backups and tools.

use std::{
    future::Future,
    io::{self, Read, Write},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    runtime::{Builder, Runtime},
};

use super::{frame::Purpose, handshake, stream::Stream, Membership, NetError, NetLimits};

/// Either end gives up if the other end sends or reads nothing for this time.
pub const STALL_MAX: Duration = Duration::from_secs(120);

/// A blocking connection. All its errors have the kind `ConnectionAborted`, which tells them apart from the errors of a file.
pub struct BlockingStream {
    stream: Stream,
    runtime: Runtime,
    patience: Duration,
}

impl BlockingStream {
    pub fn call(address: &str, membership: &Membership, purpose: Purpose) -> Result<Self, NetError> {
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(|error| NetError::Thread(Some(error)))?;
        let handshake_max = NetLimits::default().handshake_max;
        let (stream, _) = runtime.block_on(handshake::call(address, membership, purpose, handshake_max))?;
        Ok(Self { stream, runtime, patience: STALL_MAX })
    }

    /// Takes a connection from the listener's thread.
    pub fn accept(stream: Stream) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let stream = runtime.block_on(async { stream.arrive() })?;
        Ok(Self { stream, runtime, patience: STALL_MAX })
    }

    /// Sets the time limit of each read and write, in place of [`STALL_MAX`].
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// As [`BlockingStream::with_patience`], for the following reads and writes.
    pub fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }
}

fn wait<T>(runtime: &Runtime, patience: Duration, operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    // The `?` turns a timeout into an `io::Error`; otherwise the block returns the operation's own result.
    let outcome = runtime.block_on(async { tokio::time::timeout(patience, operation).await? });
    outcome.map_err(|error| io::Error::new(io::ErrorKind::ConnectionAborted, format!("the connection failed: {error}")))
}

impl Read for BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        wait(&self.runtime, self.patience, self.stream.read(into))
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        wait(&self.runtime, self.patience, self.stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        wait(&self.runtime, self.patience, self.stream.flush())
    }
}
