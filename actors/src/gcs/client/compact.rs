//! A fixed layout for the most frequent frames between a client and a shard: reads and writes of users' values, and their replies.
//!
//! Serde would take a sixth of the time of a read. All other frames are MessagePack. Numbers are little-endian.
//!
//! ```text
//! frame   MARKER  GET                  request (8)  namespace  key
//!         MARKER  PUT | PUT_IF_ABSENT  request (8)  namespace  key  value
//! answer  MARKER  VALUE                request (8)  value
//!         MARKER  NO_VALUE | STORED | NOT_STORED  request (8)
//! namespace, key, value   length (4)  bytes
//! ```

use std::sync::Arc;

use actinic_gcs::{
    shard::{Request, RequestId},
    tables::{KeyValueRead, KeyValueWrite, Read, Reply, Write},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::messages::{AnswerFrame, Frame};
use crate::net::{
    frame::{self, FrameError},
    frame_writer::{encode_body, WriteError},
};

/// No MessagePack value starts with this byte.
const MARKER: u8 = 0xc1;

const GET: u8 = 0;
const PUT: u8 = 1;
const PUT_IF_ABSENT: u8 = 2;
const VALUE: u8 = 3;
const NO_VALUE: u8 = 4;
const STORED: u8 = 5;
const NOT_STORED: u8 = 6;

fn put(out: &mut BytesMut, kind: u8, request: RequestId, fields: &[&[u8]]) -> Result<(), WriteError> {
    let mut head = [MARKER, kind, 0, 0, 0, 0, 0, 0, 0, 0];
    head[2..].copy_from_slice(&request.0.to_le_bytes());
    out.extend_from_slice(&head);
    for field in fields {
        out.put_u32_le(u32::try_from(field.len()).map_err(|_| WriteError::TooLong { bytes: field.len() })?);
        out.extend_from_slice(field);
    }
    Ok(())
}

/// Appends the body of a frame.
pub(crate) fn encode_frame(frame: &Frame, out: &mut BytesMut) -> Result<(), WriteError> {
    let Frame::Request { request, what } = frame else { return encode_body(out, frame) };
    match &**what {
        Request::Read(Read::KeyValue(KeyValueRead::Get { namespace, key })) => {
            put(out, GET, *request, &[namespace.as_bytes(), key])
        }
        Request::Write(Write::KeyValue(KeyValueWrite::Put { namespace, key, value, overwrite })) => {
            put(out, if *overwrite { PUT } else { PUT_IF_ABSENT }, *request, &[namespace.as_bytes(), key, value])
        }
        _ => encode_body(out, frame),
    }
}

/// Appends the body of an answer.
pub(crate) fn encode_answer(answer: &AnswerFrame, out: &mut BytesMut) -> Result<(), WriteError> {
    let AnswerFrame::Reply { request, outcome: Ok(reply) } = answer else { return encode_body(out, answer) };
    match reply {
        Reply::Value(Some(value)) => put(out, VALUE, *request, &[value]),
        Reply::Value(None) => put(out, NO_VALUE, *request, &[]),
        Reply::Stored(is_stored) => put(out, if *is_stored { STORED } else { NOT_STORED }, *request, &[]),
        _ => encode_body(out, answer),
    }
}

/// The kind, the request and the fields of a body. `None` if it has another layout.
fn head(body: &[u8]) -> Option<(u8, RequestId, &[u8])> {
    let [MARKER, kind, rest @ ..] = body else { return None };
    let (request, rest) = rest.split_first_chunk()?;
    Some((*kind, RequestId(u64::from_le_bytes(*request)), rest))
}

fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

/// Decodes the frames of one client. Consecutive ones share their namespace if it is the same.
#[derive(Default)]
pub(crate) struct FrameDecoder {
    namespace: Arc<str>,
}

impl FrameDecoder {
    /// Decodes a frame in either form.
    pub(crate) fn decode(&mut self, body: &[u8]) -> Result<Frame, FrameError> {
        self.compact(body).map_or_else(|| frame::decode(body), Ok)
    }

    fn compact(&mut self, body: &[u8]) -> Option<Frame> {
        let (kind, request, mut rest) = head(body)?;
        let namespace = field(&mut rest)?;
        if namespace != self.namespace.as_bytes() {
            self.namespace = std::str::from_utf8(namespace).ok()?.into();
        }
        let (namespace, key) = (self.namespace.clone(), Bytes::copy_from_slice(field(&mut rest)?));
        let what = match kind {
            GET => Request::Read(KeyValueRead::Get { namespace, key }.into()),
            PUT | PUT_IF_ABSENT => {
                let value = Bytes::copy_from_slice(field(&mut rest)?);
                KeyValueWrite::Put { namespace, key, value, overwrite: kind == PUT }.into()
            }
            _ => return None,
        };
        rest.is_empty().then(|| Frame::Request { request, what: Arc::new(what) })
    }
}

/// Decodes an answer in either form.
pub(crate) fn decode_answer(body: &[u8]) -> Result<AnswerFrame, FrameError> {
    let compact = || {
        let (kind, request, mut rest) = head(body)?;
        let reply = match kind {
            VALUE => Reply::Value(Some(Bytes::copy_from_slice(field(&mut rest)?))),
            NO_VALUE => Reply::Value(None),
            STORED | NOT_STORED => Reply::Stored(kind == STORED),
            _ => return None,
        };
        rest.is_empty().then_some(AnswerFrame::Reply { request, outcome: Ok(reply) })
    };
    compact().map_or_else(|| frame::decode(body), Ok)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Checks that `body` decodes to `sent`, and that a damaged copy causes no panic.
    fn check<T: std::fmt::Debug>(
        sent: &T,
        mut body: BytesMut,
        (at, byte): (usize, u8),
        mut decode: impl FnMut(&[u8]) -> Result<T, FrameError>,
    ) {
        let at = at % body.len();
        assert_eq!(format!("{:?}", decode(&body).unwrap()), format!("{sent:?}"));
        assert!(decode(&body[..at]).is_err() && decode(&[&body[..], &[byte]].concat()).is_err());
        body[at] = byte;
        let _ = decode(&body);
    }

    proptest! {
        #[test]
        fn frames_read_back_and_damage_causes_no_panic(
            number: u64, flag: bool, name: String, key: Vec<u8>, value: Vec<u8>, damage: (usize, u8),
        ) {
            let (request, key, value) = (RequestId(number), Bytes::from(key), Bytes::from(value));
            let (namespace, mut decoder) = (Arc::<str>::from(name), FrameDecoder::default());
            for what in [
                Request::Read(KeyValueRead::Get { namespace: namespace.clone(), key: key.clone() }.into()),
                KeyValueWrite::Put { namespace: "other".into(), key: key.clone(), value: value.clone(), overwrite: flag }.into(),
                KeyValueWrite::Delete { namespace, key }.into(),
            ] {
                let (frame, mut body) = (Frame::Request { request, what: Arc::new(what) }, BytesMut::new());
                encode_frame(&frame, &mut body).unwrap();
                check(&frame, body, damage, |body| decoder.decode(body));
            }
            for reply in [Reply::Value(flag.then_some(value)), Reply::Stored(flag), Reply::Deleted(flag)] {
                let (answer, mut body) = (AnswerFrame::Reply { request, outcome: Ok(reply) }, BytesMut::new());
                encode_answer(&answer, &mut body).unwrap();
                check(&answer, body, damage, decode_answer);
            }
        }
    }
}
