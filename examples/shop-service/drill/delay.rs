//! A proxy in front of the Unix socket of a PostgreSQL server. It delays the answers, as a distant or busy database does.

use std::{
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc, Arc,
    },
    thread,
    time::{Duration, Instant},
};

pub(crate) struct Delay {
    /// The URL that leads through the proxy.
    pub(crate) url: String,
    ms: Arc<AtomicU64>,
}

impl Delay {
    /// `url` ends with the folder of the server's socket.
    pub(crate) fn start(url: &str) -> io::Result<Self> {
        let folder = url.rsplit("host=").next().unwrap_or_default();
        let socket_prefix = format!("{folder}/.s.PGSQL.");
        let listener = UnixListener::bind(format!("{socket_prefix}7432"))?;
        let ms = Arc::<AtomicU64>::default();
        let delay = Self { url: format!("{url}&port=7432"), ms: ms.clone() };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = UnixStream::connect(format!("{socket_prefix}5432")) else { continue };
                let client = Arc::new(client);
                let server = Arc::new(server);
                let no_delay = Arc::new(AtomicU64::new(0));
                forward(client.clone(), server.clone(), no_delay);
                forward(server, client, ms.clone());
            }
        });
        Ok(delay)
    }

    pub(crate) fn set_ms(&self, ms: u64) {
        self.ms.store(ms, Ordering::Relaxed);
    }
}

fn forward(from: Arc<UnixStream>, to: Arc<UnixStream>, ms: Arc<AtomicU64>) {
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = (&*from).read(&mut buffer) {
            let due = Instant::now() + Duration::from_millis(ms.load(Ordering::Relaxed));
            let _ = sender.send((due, buffer[..len].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, chunk) in &chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let written = (&*to).write_all(&chunk);
            if written.is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
