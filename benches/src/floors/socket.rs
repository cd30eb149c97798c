//! Floors of calls to other processes and nodes: round trips of 64 bytes, pipelined calls, and streams of bytes.
//!
//! All run between two blocking threads, and use only loopback.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::thread;

use serde::{Deserialize, Serialize};

use super::{each, rate};
use crate::row::{Ctx, Outcome, Reference, Unit};

pub(super) const ROUND_TRIPS: usize = 5_000;
const MESSAGE: [u8; 64] = [7; 64];
pub(super) const STREAM_BYTES: usize = 1 << 30;
pub(super) const CHUNK_BYTES: usize = 1 << 20;
const CALLS: usize = 200_000;
/// The size of a socket write when many calls are pending.
const BATCH_BYTES: usize = 16 << 10;

/// A round trip of 64 bytes over a Unix socket.
pub(crate) static UNIX: Reference =
    Reference { name: "Unix socket round trip, 64 B", unit: Unit::Seconds, measure: unix };

/// A round trip of 64 bytes over TCP on loopback, without Nagle's algorithm.
pub(crate) static TCP: Reference =
    Reference { name: "TCP loopback round trip, 64 B", unit: Unit::Seconds, measure: tcp };

/// Calls and answers over a Unix socket, encoded by rmp-serde, with as many pending calls as fit. This is the bare cost of calling
/// another process, without any scheduling.
pub(crate) static UNIX_CALLS: Reference =
    Reference { name: "encoded calls over a Unix socket", unit: Unit::PerSecond, measure: unix_calls };

/// Like `UNIX_CALLS`, but over four Unix sockets at a time, each with two threads. The figure is the sum.
pub(crate) static UNIX_CALLS_FOUR: Reference =
    Reference { name: "encoded calls over four Unix sockets", unit: Unit::PerSecond, measure: four_times_unix_calls };

/// Like `UNIX_CALLS`, but over TCP on loopback.
pub(crate) static TCP_CALLS: Reference =
    Reference { name: "encoded calls over TCP loopback", unit: Unit::PerSecond, measure: tcp_calls };

/// One TCP stream on loopback, in writes of 1 MiB.
pub(crate) static TCP_STREAM: Reference =
    Reference { name: "TCP loopback, one stream", unit: Unit::BytesPerSecond, measure: tcp_stream };

/// Four concurrent TCP streams on loopback, in writes of 1 MiB. The figure is the sum.
pub(crate) static TCP_STREAMS: Reference =
    Reference { name: "TCP loopback, four streams", unit: Unit::BytesPerSecond, measure: tcp_streams::<4> };

/// Three concurrent streams. They are the limit for a node that sends to three other nodes on the same machine, since all four
/// nodes share the machine's processors and memory.
pub(crate) static TCP_THREE_STREAMS: Reference =
    Reference { name: "TCP loopback, three streams", unit: Unit::BytesPerSecond, measure: tcp_streams::<3> };

/// As `TCP_THREE_STREAMS`, with buffers that are larger than the processor's caches.
pub(crate) static TCP_THREE_COPIES: Reference = Reference {
    name: "TCP loopback, three streams, beyond the caches",
    unit: Unit::BytesPerSecond,
    measure: tcp_copies,
};

fn unix(ctx: &mut Ctx) -> Outcome<f64> {
    let (here, there) = UnixStream::pair()?;
    round_trips(ctx.size(ROUND_TRIPS), here, there)
}

fn tcp(ctx: &mut Ctx) -> Outcome<f64> {
    let (here, there) = connected()?;
    round_trips(ctx.size(ROUND_TRIPS), here, there)
}

/// Both ends of a loopback connection.
pub(super) fn connected() -> Outcome<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let here = TcpStream::connect(address)?;
    let (there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    Ok((here, there))
}

/// The seconds for a round trip between this thread and a thread that echoes the message.
pub(super) fn round_trips<S: Read + Write + Send + 'static>(count: usize, mut here: S, mut there: S) -> Outcome<f64> {
    let echo = thread::spawn(move || {
        let mut message = MESSAGE;
        // The loop ends when the other end is closed.
        while there.read_exact(&mut message).is_ok() {
            if there.write_all(&message).is_err() {
                break;
            }
        }
    });
    let mut answer = MESSAGE;
    let seconds = each(count, || {
        for _ in 0..count {
            here.write_all(&MESSAGE)?;
            here.read_exact(&mut answer)?;
        }
        Ok(())
    });
    drop(here);
    echo.join().map_err(|_| "the echoing thread panicked")?;
    seconds
}

/// The minimum content of a call: its id, its function, its lease and its arguments, which are empty here.
#[derive(Serialize, Deserialize)]
struct Call {
    id: (u64, u64),
    function: (u64, u64),
    lease: u64,
    args: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    id: (u64, u64),
    result: Result<Vec<u8>, String>,
}

/// Both ends of one socket. Each end has one handle for writing and one for reading.
struct Ends<S> {
    calls_out: S,
    answers_in: S,
    calls_in: S,
    answers_out: S,
}

fn unix_ends() -> Outcome<Ends<UnixStream>> {
    let (here, there) = UnixStream::pair()?;
    let calls_out = here.try_clone()?;
    let calls_in = there.try_clone()?;
    Ok(Ends { calls_out, answers_in: here, calls_in, answers_out: there })
}

fn unix_calls(ctx: &mut Ctx) -> Outcome<f64> {
    let ends = unix_ends()?;
    calls(ctx.size(CALLS), ends)
}

fn four_times_unix_calls(ctx: &mut Ctx) -> Outcome<f64> {
    const SOCKETS: usize = 4;
    let calls_each = ctx.size(CALLS) / SOCKETS + 1;
    rate(SOCKETS * calls_each, || {
        let mut callers = Vec::new();
        for _ in 0..SOCKETS {
            let ends = unix_ends()?;
            callers.push(thread::spawn(move || calls(calls_each, ends)));
        }
        for caller in callers {
            let called = caller.join().map_err(|_| "a caller panicked")?;
            called?;
        }
        Ok(())
    })
}

fn tcp_calls(ctx: &mut Ctx) -> Outcome<f64> {
    let (here, there) = connected()?;
    let calls_out = here.try_clone()?;
    let calls_in = there.try_clone()?;
    calls(ctx.size(CALLS), Ends { calls_out, answers_in: here, calls_in, answers_out: there })
}

fn write_frame(to: &mut impl Write, frame: &impl Serialize, scratch: &mut Vec<u8>) -> Outcome<()> {
    scratch.clear();
    rmp_serde::encode::write(scratch, frame)?;
    to.write_all(&(scratch.len() as u32).to_le_bytes())?;
    Ok(to.write_all(scratch)?)
}

fn read_frame<T: serde::de::DeserializeOwned>(from: &mut impl Read, scratch: &mut Vec<u8>) -> Outcome<T> {
    let mut len = [0; 4];
    from.read_exact(&mut len)?;
    scratch.resize(u32::from_le_bytes(len) as usize, 0);
    from.read_exact(scratch)?;
    Ok(rmp_serde::from_slice(scratch)?)
}

/// The calls per second between a calling thread and an answering thread.
fn calls<S: Read + Write + Send + 'static>(count: usize, ends: Ends<S>) -> Outcome<f64> {
    let Ends { calls_out, answers_in, calls_in, mut answers_out } = ends;
    let answerer = thread::spawn(move || -> Outcome<()> {
        let mut from = BufReader::with_capacity(BATCH_BYTES, calls_in);
        let mut to = Vec::with_capacity(2 * BATCH_BYTES);
        let mut scratch = Vec::new();
        for _ in 0..count {
            let call: Call = read_frame(&mut from, &mut scratch)?;
            write_frame(&mut to, &Answer { id: call.id, result: Ok(call.args) }, &mut scratch)?;
            // Buffered answers are sent before the thread blocks on reading.
            if to.len() >= BATCH_BYTES || from.buffer().is_empty() {
                answers_out.write_all(&to)?;
                to.clear();
            }
        }
        Ok(())
    });
    rate(count, || {
        let caller = thread::spawn(move || -> Outcome<()> {
            let mut to = BufWriter::with_capacity(BATCH_BYTES, calls_out);
            let mut scratch = Vec::new();
            for at in 0..count as u64 {
                let call = Call { id: (at, 7), function: (1, 2), lease: 3, args: Vec::new() };
                write_frame(&mut to, &call, &mut scratch)?;
            }
            Ok(to.flush()?)
        });
        let mut from = BufReader::with_capacity(BATCH_BYTES, answers_in);
        let mut scratch = Vec::new();
        for at in 0..count as u64 {
            let answer: Answer = read_frame(&mut from, &mut scratch)?;
            let (answered, _) = answer.id;
            if answered != at || answer.result.is_err() {
                return Err("an answer to another call".into());
            }
        }
        let called = caller.join().map_err(|_| "the calling thread panicked")?;
        called?;
        answerer.join().map_err(|_| "the answering thread panicked")?
    })
}

pub(super) fn write_chunks(to: &mut impl Write, chunk: &[u8], count: usize) -> io::Result<()> {
    for _ in 0..count {
        to.write_all(chunk)?;
    }
    Ok(())
}

/// Reads `count` chunks into the same buffer.
pub(super) fn read_chunks(from: &mut impl Read, chunk: &mut [u8], count: usize) -> io::Result<()> {
    for _ in 0..count {
        from.read_exact(chunk)?;
    }
    Ok(())
}

fn tcp_stream(ctx: &mut Ctx) -> Outcome<f64> {
    let chunks = ctx.size(STREAM_BYTES / CHUNK_BYTES);
    let (mut here, mut there) = connected()?;
    let sender = thread::spawn(move || {
        let chunk = vec![7; CHUNK_BYTES];
        write_chunks(&mut there, &chunk, chunks)
    });
    let mut chunk = vec![0; CHUNK_BYTES];
    let bytes_per_second = rate(chunks * CHUNK_BYTES, || Ok(read_chunks(&mut here, &mut chunk, chunks)?))?;
    let sent = sender.join().map_err(|_| "the sending thread panicked")?;
    sent?;
    Ok(bytes_per_second)
}

/// Sends one buffer of 256 MiB into three buffers that were touched in advance. The other stream floors reuse a chunk that stays cached.
fn tcp_copies(ctx: &mut Ctx) -> Outcome<f64> {
    let source = &vec![7_u8; ctx.size(256) * CHUNK_BYTES];
    let mut copies = Vec::new();
    for _ in 0..3 {
        let ends = connected()?;
        copies.push((ends, source.clone()));
    }
    rate(copies.len() * source.len(), || {
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for ((here, there), copy) in &mut copies {
                threads.push(scope.spawn(|| there.write_all(source)));
                threads.push(scope.spawn(|| here.read_exact(copy)));
            }
            for thread in threads {
                let transferred = thread.join().map_err(|_| "a thread panicked")?;
                transferred?;
            }
            Ok(())
        })
    })
}

fn tcp_streams<const STREAMS: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let chunks = ctx.size(STREAM_BYTES / CHUNK_BYTES) / STREAMS + 1;
    let pairs = (0..STREAMS).map(|_| connected()).collect::<Outcome<Vec<_>>>()?;
    rate(STREAMS * chunks * CHUNK_BYTES, || {
        let mut threads = Vec::new();
        for (mut here, mut there) in pairs {
            threads.push(thread::spawn(move || {
                let chunk = vec![7; CHUNK_BYTES];
                write_chunks(&mut there, &chunk, chunks)
            }));
            threads.push(thread::spawn(move || {
                let mut chunk = vec![0; CHUNK_BYTES];
                read_chunks(&mut here, &mut chunk, chunks)
            }));
        }
        for thread in threads {
            let transferred = thread.join().map_err(|_| "a thread panicked")?;
            transferred?;
        }
        Ok(())
    })
}
