//! An open-loop load for an HTTP route: requests arrive at random times, at a given mean rate (a Poisson process).
//!
//! A latency counts from the planned time of its request. So a stall of the server, or of this thread, shows in the latency of every
//! delayed request (no *coordinated omission*). `wrk` cannot keep a rate: its pauses are whole milliseconds, so it sends bursts.

use std::{
    collections::VecDeque,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use actinic_bench_harness::stats::percentile;

use crate::Outcome;

/// The sleep between two polls of the connections. The operating system adds 50 µs or more, which count as latency.
const PAUSE: Duration = Duration::from_micros(10);
/// The longest wait for an answer.
const PATIENCE: Duration = Duration::from_secs(30);
/// The start of a successful response.
const OK: &[u8] = b"HTTP/1.1 200";
/// The end of a response with a `Content-Length`, and the end of a chunked response.
const ENDINGS: [&[u8]; 2] = [b"\r\n\r\n42", b"\r\n42\r\n0\r\n\r\n"];

struct Connection {
    stream: TcpStream,
    response: Vec<u8>,
}

impl Connection {
    fn open(address: &str) -> Outcome<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, response: Vec::new() })
    }

    /// Reads what has arrived, and returns whether the response is complete. Its body must be 42, the double of 21.
    fn poll_response(&mut self) -> Outcome<bool> {
        let mut bytes = [0; 512];
        match self.stream.read(&mut bytes) {
            Ok(0) => return Err("the server has closed a connection".into()),
            Ok(count) => self.response.extend(&bytes[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        let has_status = self.response.len() >= OK.len();
        if has_status && !self.response.starts_with(OK) {
            return Err(format!("a request has failed: {}", String::from_utf8_lossy(&self.response)).into());
        }
        let is_complete = ENDINGS.iter().any(|ending| self.response.ends_with(ending));
        if is_complete {
            self.response.clear();
        }
        Ok(is_complete)
    }
}

/// Posts 21 to `url` about `rate` times a second. Returns the 99th percentile of the latency, in milliseconds.
pub(crate) fn p99_ms(url: &str, rate: f64, connections: u32, duration: Duration) -> Outcome<f64> {
    let (address, path) = url.trim_start_matches("http://").split_once('/').ok_or("the URL has no path")?;
    let request = format!(
        "POST /{path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n21"
    );
    let mut idle = (0..connections).map(|_| Connection::open(address)).collect::<Outcome<Vec<_>>>()?;
    let mut busy = VecDeque::new();
    let mut latencies = Vec::new();
    let began = Instant::now();
    let mut next_arrival = Duration::ZERO;
    while next_arrival < duration || !busy.is_empty() {
        while next_arrival < duration && next_arrival <= began.elapsed() {
            let Some(mut connection) = idle.pop() else { break };
            connection.stream.write_all(request.as_bytes())?;
            busy.push_back((connection, next_arrival));
            // The gaps of a Poisson process are exponentially distributed.
            let gap_s = -(1.0 - fastrand::f64()).ln() / rate;
            next_arrival += Duration::from_secs_f64(gap_s);
        }
        std::thread::sleep(PAUSE);
        // Polls each busy connection once. An unanswered one goes to the back of the queue, for the next round.
        for _ in 0..busy.len() {
            let Some((mut connection, planned)) = busy.pop_front() else { break };
            let is_answered = connection.poll_response()?;
            if is_answered {
                latencies.push(began.elapsed() - planned);
                idle.push(connection);
            } else if began.elapsed() > planned + PATIENCE {
                return Err(format!("{url} does not answer").into());
            } else {
                busy.push_back((connection, planned));
            }
        }
    }
    latencies.sort_unstable();
    let p99 = percentile(&latencies, 99).ok_or("no request was sent")?;
    Ok(p99.as_secs_f64() * 1e3)
}
