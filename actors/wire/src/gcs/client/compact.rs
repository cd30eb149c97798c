//! Decodes the fixed layout in which builds of commit 5ac21ebe send reads and writes of users' values, and the replies to them.
//!
//! This build sends only MessagePack. A rolling upgrade needs these decoders, as long as protocol 35 is accepted.
//! Numbers are little-endian.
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
    tables::{KeyValueRead, KeyValueWrite, Reply},
};
use bytes::{Buf, Bytes};

use super::messages::{AnswerFrame, Frame};
use crate::net::frame::{self, FrameError};

/// No MessagePack value starts with this byte.
const MARKER: u8 = 0xc1;

const GET: u8 = 0;
const PUT: u8 = 1;
const PUT_IF_ABSENT: u8 = 2;
const VALUE: u8 = 3;
const NO_VALUE: u8 = 4;
const STORED: u8 = 5;
const NOT_STORED: u8 = 6;

/// Splits a body into its kind, its request and the bytes of its fields. `None` if the body has another layout.
fn head(body: &[u8]) -> Option<(u8, RequestId, &[u8])> {
    let [MARKER, kind, rest @ ..] = body else { return None };
    let (request, rest) = rest.split_first_chunk()?;
    Some((*kind, RequestId(u64::from_le_bytes(*request)), rest))
}

/// Removes the first field from `rest`, and returns it.
fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

/// Decodes the frames of one client. Consecutive frames with the same namespace share one `Arc` for it.
#[derive(Default)]
pub struct FrameDecoder {
    namespace: Arc<str>,
}

impl FrameDecoder {
    /// Decodes a frame in the fixed layout or in MessagePack.
    pub fn decode(&mut self, body: &[u8]) -> Result<Frame, FrameError> {
        match self.compact(body) {
            Some(frame) => Ok(frame),
            None => frame::decode(body),
        }
    }

    fn compact(&mut self, body: &[u8]) -> Option<Frame> {
        let (kind, request, mut rest) = head(body)?;
        let namespace = field(&mut rest)?;
        if namespace != self.namespace.as_bytes() {
            let name = std::str::from_utf8(namespace).ok()?;
            self.namespace = name.into();
        }
        let namespace = self.namespace.clone();
        let key = field(&mut rest).map(Bytes::copy_from_slice)?;
        let what = match kind {
            GET => Request::Read(KeyValueRead::Get { namespace, key }.into()),
            PUT | PUT_IF_ABSENT => {
                let value = field(&mut rest).map(Bytes::copy_from_slice)?;
                KeyValueWrite::Put { namespace, key, value, overwrite: kind == PUT }.into()
            }
            _ => return None,
        };
        if !rest.is_empty() {
            return None;
        }
        Some(Frame::Request { request, what: Arc::new(what) })
    }
}

/// Decodes an answer in the fixed layout or in MessagePack.
pub fn decode_answer(body: &[u8]) -> Result<AnswerFrame, FrameError> {
    match compact_answer(body) {
        Some(answer) => Ok(answer),
        None => frame::decode(body),
    }
}

fn compact_answer(body: &[u8]) -> Option<AnswerFrame> {
    let (kind, request, mut rest) = head(body)?;
    let reply = match kind {
        VALUE => {
            let value = field(&mut rest).map(Bytes::copy_from_slice)?;
            Reply::Value(Some(value))
        }
        NO_VALUE => Reply::Value(None),
        STORED => Reply::Stored(true),
        NOT_STORED => Reply::Stored(false),
        _ => return None,
    };
    if !rest.is_empty() {
        return None;
    }
    Some(AnswerFrame::Reply { request, outcome: Ok(reply) })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Checks that `body` decodes to `sent`, and that a damaged copy causes no panic.
    fn check<T: std::fmt::Debug>(
        sent: &T,
        mut body: Vec<u8>,
        (at, byte): (usize, u8),
        mut decode: impl FnMut(&[u8]) -> Result<T, FrameError>,
    ) {
        let at = at % body.len();
        assert_eq!(format!("{:?}", decode(&body).unwrap()), format!("{sent:?}"));
        assert!(decode(&body[..at]).is_err());
        let extended = [&body[..], &[byte]].concat();
        assert!(decode(&extended).is_err());
        body[at] = byte;
        let _ = decode(&body);
    }

    fn body(kind: u8, request: RequestId, fields: &[&[u8]]) -> Vec<u8> {
        let mut body = vec![0xc1, kind];
        body.extend(request.0.to_le_bytes());
        for field in fields {
            body.extend((field.len() as u32).to_le_bytes());
            body.extend_from_slice(field);
        }
        body
    }

    proptest! {
        #[test]
        fn frames_read_back_and_damage_causes_no_panic(
            number: u64, overwrite: bool, name: String, key: Vec<u8>, value: Vec<u8>, damage: (usize, u8),
        ) {
            let request = RequestId(number);
            let key = Bytes::from(key);
            let value = Bytes::from(value);
            let namespace = Arc::<str>::from(name);
            let mut decoder = FrameDecoder::default();
            let get = Request::Read(KeyValueRead::Get { namespace: namespace.clone(), key: key.clone() }.into());
            let put = KeyValueWrite::Put { namespace: "other".into(), key: key.clone(), value: value.clone(), overwrite };
            let get_kind = 0;
            let put_kind = if overwrite { 1 } else { 2 };
            for (what, encoded) in [
                (get, body(get_kind, request, &[namespace.as_bytes(), &key])),
                (put.into(), body(put_kind, request, &[b"other", &key, &value])),
            ] {
                check(&Frame::Request { request, what: Arc::new(what) }, encoded, damage, |bytes| decoder.decode(bytes));
            }
            let value_kind = 3;
            let no_value_kind = 4;
            let is_stored = overwrite;
            let stored_kind = if is_stored { 5 } else { 6 };
            for (reply, encoded) in [
                (Reply::Value(Some(value.clone())), body(value_kind, request, &[&value])),
                (Reply::Value(None), body(no_value_kind, request, &[])),
                (Reply::Stored(is_stored), body(stored_kind, request, &[])),
            ] {
                check(&AnswerFrame::Reply { request, outcome: Ok(reply) }, encoded, damage, decode_answer);
            }
        }
    }
}
