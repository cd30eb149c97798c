//! The decoders that read streams and files, for tests with arbitrary input.

use std::{
    cell::OnceCell,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use actinic_gcs::{fuzzing::Decoder, NodeId, WorkerId};
use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Runtime,
};

use actinic_actors::{
    core_worker::poller::connection::read_pieces,
    label_page::name_in,
    net::{
        connection::{read_frame, read_hello},
        frame::{take_frame, FrameError, FRAME_BYTES_MAX, PROTOCOL_VERSION},
        frame_reader::FrameReader,
        session::core::SessionCore,
    },
    node::{
        executables::ExecutableStore,
        object_manager::transfer::{serve, ChunkRequest, Served, ASK_BYTES},
    },
    protocol::{Caller, ExecutableHash, Hello, LeaseId, NodeToWorker},
    store::{
        checksum::Checksum,
        own_folder::OwnFolder,
        page::PAGE_BYTES,
        spill::{header, read_from, HEADER_BYTES},
    },
};

#[must_use]
pub(super) fn decoders() -> Vec<Decoder> {
    vec![
        Decoder { name: "object_ask", decode: object_ask, round: round_object_ask, samples: object_asks },
        Decoder {
            name: "object_stream",
            decode: object_stream,
            round: |_| {},
            samples: || vec![object_asks().concat()],
        },
        Decoder { name: "greeted", decode: |bytes| greet(bytes).is_some(), round: round_greeted, samples: greetings },
        Decoder {
            name: "read_frame",
            decode: |mut bytes| read_frame::<NodeToWorker>(&mut bytes).is_ok(),
            round: |_| {},
            samples: frames,
        },
        Decoder {
            name: "line",
            decode: |bytes| line(&[bytes]).1.is_ok(),
            round: framers_agree,
            samples: || vec![frames().concat(), frames().concat().repeat(40), vec![1, 0, 0, 0, 7, 9, 0]],
        },
        Decoder { name: "segments", decode: receive_segments, round: |_| {}, samples: segments },
        Decoder {
            name: "log_label",
            decode: |bytes| log_label(bytes).is_some(),
            round: round_log_label,
            samples: log_labels,
        },
        Decoder {
            name: "spilled",
            decode: |bytes| spilled(bytes).is_some(),
            round: |bytes| {
                let Some(object) = spilled(bytes) else { return };
                assert_eq!(spill(&object), bytes);
            },
            samples: || vec![spill(b""), spill(b"an object's bytes")],
        },
        Decoder { name: "exe_parts", decode: exe_parts, round: |_| {}, samples: || EXES.map(<[u8]>::to_vec).into() },
    ]
}

fn on_a_runtime<T>(what: impl std::future::Future<Output = T>) -> T {
    thread_local! {
        static RUNTIME: OnceCell<Runtime> = const { OnceCell::new() };
    }
    RUNTIME.with(|runtime| {
        let make = || tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.get_or_init(|| make().expect("a runtime can be created")).block_on(what)
    })
}

// --- sessions ------------------------------------------------------------------------------------------------------------

fn receive_segments(bytes: &[u8]) -> bool {
    let mut session = SessionCore::default();
    session.write(b"unacknowledged");
    let is_valid = session.on_received(&mut bytes.into()).is_ok();
    session.next_segment(&mut BytesMut::new());
    is_valid
}

fn segments() -> Vec<Vec<u8>> {
    let mut session = SessionCore::default();
    let mut sent = BytesMut::new();
    let send = |frame: &Vec<u8>| {
        session.write(frame);
        session.next_segment(&mut sent);
        sent.to_vec()
    };
    frames().iter().map(send).collect()
}

// --- requests for chunks of objects --------------------------------------------------------------------------------------

fn object_ask(bytes: &[u8]) -> bool {
    bytes.try_into().is_ok_and(|ask: &[u8; ASK_BYTES]| ChunkRequest::decoded(ask).range().is_some())
}

fn round_object_ask(bytes: &[u8]) {
    let Ok(ask) = <&[u8; ASK_BYTES]>::try_from(bytes) else { return };
    assert_eq!(ChunkRequest::decoded(ask).encoded(), *ask);
    assert!(ChunkRequest::decoded(ask).range().is_none_or(|range| range.start <= range.end));
}

fn object_asks() -> Vec<Vec<u8>> {
    let ask = |offset: u64, bytes: u64| {
        let node = 7_u128.to_le_bytes();
        let serial = 3_u64.to_le_bytes();
        [&node[..], &serial, &offset.to_le_bytes(), &bytes.to_le_bytes()].concat()
    };
    vec![ask(0, 0), ask(4 << 20, 4 << 20), ask(u64::MAX - 1, 1), ask(0, u64::MAX)]
}

/// Sends requests to a node without objects. Returns whether the input ended after a complete request.
fn object_stream(bytes: &[u8]) -> bool {
    let mut wire = Wire { input: bytes, output: Vec::new() };
    on_a_runtime(serve(&mut wire, Arc::new(Served::default())));
    assert_eq!(wire.output.len(), bytes.len() / ASK_BYTES, "each request has one answer");
    assert!(wire.output.iter().all(|answer| matches!(answer, 1 | 2)), "the node has no objects");
    bytes.len().is_multiple_of(ASK_BYTES)
}

/// A connection with a fixed input. The output is recorded.
struct Wire<'a> {
    input: &'a [u8],
    output: Vec<u8>,
}

impl AsyncRead for Wire<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_read(cx, into)
    }
}

impl AsyncWrite for Wire<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.output.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

// --- frames ------------------------------------------------------------------------------------------------------------

fn greet(mut bytes: &[u8]) -> Option<Hello> {
    on_a_runtime(read_hello(&mut bytes)).ok()
}

fn round_greeted(bytes: &[u8]) {
    let Some(hello) = greet(bytes) else { return };
    assert_eq!(greet(&framed(&hello)), Some(hello), "decoding reverses encoding");
}

fn greetings() -> Vec<Vec<u8>> {
    let callers = [Caller::Status, Caller::Stop, Caller::Worker { worker: WorkerId(3) }];
    callers.into_iter().map(|caller| framed(&Hello { version: PROTOCOL_VERSION, caller })).collect()
}

fn framed(frame: &impl serde::Serialize) -> Vec<u8> {
    let body = rmp_serde::to_vec(frame).expect("samples can be written");
    let length = u32::try_from(body.len()).expect("samples are short");
    [&length.to_le_bytes()[..], &body].concat()
}

fn frames() -> Vec<Vec<u8>> {
    let lease = LeaseId { node: NodeId(7), number: 1 };
    let long = NodeToWorker::Refused("no ".repeat(500));
    // Empty frames are keepalives.
    vec![
        framed(&NodeToWorker::Recall(lease)),
        framed(&long),
        [&[0; 8][..], &framed(&NodeToWorker::Recall(lease))].concat(),
    ]
}

/// The non-empty frames, and whether the rest is the beginning of a valid frame.
type ReadFrames = (Vec<Vec<u8>>, Result<(), FrameError>);

/// Reads frames like a peer connection ([`actinic_actors::core_worker::poller`]), from input in these pieces.
fn line(pieces: &[&[u8]]) -> ReadFrames {
    let mut kept = Vec::new();
    let received = read_pieces(pieces.iter().copied(), |frame| kept.push(frame.to_vec()));
    (kept, received)
}

/// Reads frames with [`FrameReader`], which returns several at once. Frames that arrive together with an invalid one are lost.
fn inbox(pieces: &[&[u8]]) -> ReadFrames {
    struct Pieces<'a>(std::slice::Iter<'a, &'a [u8]>, &'a [u8]);
    impl AsyncRead for Pieces<'_> {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            if self.1.is_empty() {
                self.1 = self.0.next().copied().unwrap_or_default();
            }
            Pin::new(&mut self.1).poll_read(cx, into)
        }
    }
    let mut inbox = FrameReader::new(Pieces(pieces.iter(), &[]), FRAME_BYTES_MAX);
    let mut kept = Vec::new();
    loop {
        match futures::executor::block_on(inbox.frames()) {
            Ok(Some(frames)) => {
                kept.extend(frames.iter().filter(|frame| !frame.is_empty()).map(|frame| frame.to_vec()))
            }
            Ok(None) => return (kept, Ok(())),
            Err(actinic_actors::net::frame_reader::ReadError::Frame(error)) => return (kept, Err(error)),
            Err(error) => panic!("bytes at hand cannot be read: {error}"),
        }
    }
}

/// Takes frames from a complete buffer.
fn cut(bytes: &[u8]) -> ReadFrames {
    let mut bytes = BytesMut::from(bytes);
    let mut kept = Vec::new();
    loop {
        match take_frame(&mut bytes, FRAME_BYTES_MAX) {
            Ok(Some(frame)) if frame.is_empty() => {}
            Ok(Some(frame)) => kept.push(frame.to_vec()),
            Ok(None) => return (kept, Ok(())),
            Err(error) => return (kept, Err(error)),
        }
    }
}

/// All three readers return the same frames, however the input is divided.
fn framers_agree(bytes: &[u8]) {
    let mut state = bytes.iter().fold(7_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
    let mut pieces = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let piece = (1 + (state >> 33) as usize % 200).min(rest.len());
        pieces.push(&rest[..piece]);
        rest = &rest[piece..];
    }
    let (whole, ended) = cut(bytes);
    let (of_line, line_ended) = line(&pieces);
    assert_eq!((of_line, line_ended.is_ok()), (whole.clone(), ended.is_ok()), "a peer connection reads all frames");
    let (of_inbox, inbox_ended) = inbox(&pieces);
    assert!(whole.starts_with(&of_inbox), "a frame reader returns no other frames");
    assert_eq!((of_inbox.len() == whole.len() || ended.is_err(), inbox_ended.is_ok()), (true, ended.is_ok()));
}

// --- files and shared memory -------------------------------------------------------------------------------------------

fn log_label(bytes: &[u8]) -> Option<String> {
    let mut page = [0; PAGE_BYTES];
    let length = bytes.len().min(PAGE_BYTES);
    page[..length].copy_from_slice(&bytes[..length]);
    name_in(&page)
}

fn round_log_label(bytes: &[u8]) {
    // Each invalid byte becomes a replacement character of three bytes.
    assert!(log_label(bytes).is_none_or(|name| !name.is_empty() && name.len() <= 3 * 256));
}

fn log_labels() -> Vec<Vec<u8>> {
    let page = |length: u64, name: &[u8]| {
        [&2_u64.to_ne_bytes()[..], &1_u64.to_ne_bytes(), &length.to_ne_bytes(), name].concat()
    };
    vec![page(6, b"square"), page(u64::MAX, &[0xff; 300])]
}

/// The object in a spill file.
fn spilled(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut object = vec![0; bytes.len().checked_sub(HEADER_BYTES)?];
    matches!(read_from(bytes, bytes.len() as u64, &mut object), Ok(None)).then_some(object)
}

fn spill(object: &[u8]) -> Vec<u8> {
    let mut checksum = Checksum::new();
    checksum.add(object);
    [&header(object.len(), &checksum)[..], object].concat()
}

/// Input for [`exe_parts`]. The first byte selects the expected hash: 0 for that of the contents, else a wrong one. Then follow
/// chunks: whether the offset is wrong, the length, the bytes.
const EXES: [&[u8]; 2] = [b"\x00\x00\x05first\x00\x06second\x00\x00", b"\x00\x01\x03off\x00\x02it\x00\x00"];

/// Receives chunks of an executable, as from another node. A complete executable has the requested hash.
fn exe_parts(bytes: &[u8]) -> bool {
    thread_local! {
        static FOLDER: OwnFolder = OwnFolder::create(&std::env::temp_dir()).expect("a folder can be made");
    }
    let mut parts = Vec::new();
    let mut rest = bytes.get(1..).unwrap_or_default();
    while let [astray, length, following @ ..] = rest {
        let (part, following) = following.split_at(usize::from(*length).min(following.len()));
        parts.push((astray % 2 == 1, part));
        rest = following;
    }
    let wanted: Vec<u8> =
        parts.iter().filter(|(astray, _)| !astray).flat_map(|(_, part)| part.iter().copied()).collect();
    let hash = match bytes.first() {
        Some(0) => ExecutableHash(blake3::hash(&wanted).into()),
        other => ExecutableHash([other.copied().unwrap_or(1); 32]),
    };
    FOLDER.with(|folder| {
        let store = ExecutableStore::open(&folder.path().join("exe")).expect("a folder can be made");
        let mut arriving = store.arriving(hash).expect("a file can be created");
        let mut taken = Vec::new();
        for (astray, part) in parts {
            let offset = arriving.offset().wrapping_sub(u64::from(astray));
            let came = store.on_part(&mut arriving, offset, part);
            assert!(!store.has(hash) || matches!(came, Ok(true)), "an incomplete executable is not available");
            match came {
                Ok(true) => {
                    assert_eq!(ExecutableHash(blake3::hash(&taken).into()), hash);
                    assert_eq!(store.part(hash, 0).expect("the executable is complete"), taken);
                    std::fs::remove_dir_all(folder.path().join("exe")).expect("it can be removed");
                    return true;
                }
                Ok(false) if !astray => taken.extend_from_slice(part),
                Ok(false) => {}
                Err(_) => return false,
            }
        }
        false
    })
}
