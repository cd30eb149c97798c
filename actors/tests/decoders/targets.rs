//! The fuzz targets: one for each decoder of data from the network or from a file.
//!
//! The tests in this folder and the fuzzers in `tests/fuzz/` use the same targets.

use std::{collections::BTreeMap, sync::Arc};

use actinic_actors::{
    data::{
        codec::{self, AnyRef, Parts},
        Bytes as DataBytes, Tensor,
    },
    gcs::{
        client::messages::{AnswerFrame, Frame},
        server::{AdminReply, AdminRequest},
    },
    net::{
        frame::{decode, take_frame, version_of, Handshake, HandshakeReply, HELLO_BYTES_MAX, PREAMBLE_BYTES},
        tls::{Identity, JoinToken},
    },
    node::gcs_membership::GcsMembers,
    node::worker_pool::Role,
    protocol::{run_dir::NodeCard, Hello, Locator, NodeToNode, NodeToWorker, WorkerToNode, WorkerToWorker},
};
use actinic_gcs::{
    fuzzing::{Decoder, Records},
    record::{self, Record},
    spec::{LabelMatch, LabelSelector},
    tables::{Reply, Table, Update},
};
use bytes::{Bytes, BytesMut};
use serde::{de::DeserializeOwned, Deserialize, Deserializer, Serialize};

use self::variants::Maker;

#[path = "stores.rs"]
pub(crate) mod stores;
#[path = "streams.rs"]
mod streams;
#[path = "variants.rs"]
pub(crate) mod variants;

/// A decoder with its checks.
#[derive(Clone)]
pub(crate) struct Target {
    /// The name of the target and of its corpus.
    pub(crate) name: String,
    /// Decodes the input, and returns whether it was valid. Must not panic or allocate much memory.
    pub(crate) decode: fn(&[u8]) -> bool,
    /// Checks that a decoded value round-trips. Must not panic.
    pub(crate) round: fn(&[u8]),
    /// Generated samples. The others are in `corpus.rs`.
    pub(crate) samples: fn() -> Vec<Vec<u8>>,
    /// The enum variants that the generated samples cover.
    pub(crate) made: Option<fn() -> Maker>,
}

impl Target {
    fn new(name: impl Into<String>, decode: fn(&[u8]) -> bool, round: fn(&[u8])) -> Self {
        Self { name: name.into(), decode, round, samples: Vec::new, made: None }
    }

    /// A frame between processes.
    fn frame<T: Serialize + DeserializeOwned>(name: &str) -> Self {
        let samples = || variants::all_of::<T>().0.iter().map(packed).collect();
        let made: fn() -> Maker = || variants::all_of::<T>().1;
        let target = Self::new(name, |bytes| decode::<T>(bytes).is_ok(), round_frame::<T>);
        Self { samples, made: Some(made), ..target }
    }

    /// The content of a file.
    fn json<T: Serialize + DeserializeOwned>(name: &str) -> Self {
        Self::new(name, |bytes| serde_json::from_slice::<T>(bytes).is_ok(), round_json::<T>)
    }

    /// A value of a user's type.
    fn value<T: Serialize + DeserializeOwned + 'static>(name: &str) -> Self {
        Self::new(name, |bytes| codec::decode::<T>(&parts_of(bytes)).is_ok(), round_value::<T>)
    }

    /// Several values that are read as one vector.
    fn gathered<T: Serialize + DeserializeOwned + 'static>(name: &str) -> Self {
        Self::new(name, |bytes| codec::decode_all::<Vec<T>>(&all_parts_of(bytes)).is_ok(), round_gathered::<T>)
    }
}

impl From<Decoder> for Target {
    fn from(Decoder { name, decode, round, samples }: Decoder) -> Self {
        Self { samples, ..Self::new(name, decode, round) }
    }
}

/// A record of the control store.
struct Kept<'a>(&'a mut Vec<Target>);

impl Records for Kept<'_> {
    fn record<R: Record>(&mut self) {
        let samples = || {
            let written = |value: &R| record::encode(value).expect("samples can be written").to_vec();
            variants::all_of::<R>().0.iter().map(written).collect()
        };
        let made: fn() -> Maker = || variants::all_of::<R>().1;
        let target = Target::new(record_name(R::NAME), |bytes| record::decode::<R>(bytes).is_ok(), round_record::<R>);
        self.0.push(Target { samples, made: Some(made), ..target });
    }
}

/// The target of the record with this name in errors.
pub(crate) fn record_name(name: &str) -> String {
    format!("{}_record", name.replace(' ', "_"))
}

/// All targets.
pub(crate) fn targets() -> Vec<Target> {
    let mut all = vec![
        Target::frame::<Handshake>("hello"),
        Target::frame::<HandshakeReply>("verdict"),
        Target::frame::<AdminRequest>("admin_ask"),
        Target::frame::<AdminReply>("admin_answer"),
        Target::frame::<Frame>("frame"),
        Target::frame::<AnswerFrame>("answer_frame"),
        Target::frame::<Hello>("greeting"),
        Target::frame::<WorkerToNode>("to_node"),
        Target::frame::<NodeToWorker>("from_node"),
        Target::frame::<WorkerToWorker>("data_frame"),
        Target::frame::<NodeToNode>("node_frame"),
        Target::frame::<Reply>("reply"),
        Target::frame::<GcsMembers>("group_row"),
        Target::json::<NodeCard>("node_card"),
        Target::json::<Role>("role"),
        Target::value::<String>("text"),
        Target::value::<Vec<f64>>("numbers"),
        Target::value::<Vec<bool>>("truths"),
        Target::value::<Tensor<f64>>("tensor"),
        Target::value::<Tensor<u8>>("tensor_of_bytes"),
        Target::value::<DataBytes>("bytes"),
        Target::value::<Structured>("structured"),
        #[cfg(feature = "arrow")]
        Target::value::<actinic_actors::data::RecordBatch>("record_batch"),
        Target::gathered::<String>("texts"),
        Target::gathered::<Vec<f64>>("lists_of_numbers"),
        Target::gathered::<Structured>("several_structured"),
        Target::new("stream", stream, |_| {}),
        Target::new("identity", identity, |_| {}),
        Target::new("join_token", join_token, round_join_token),
        Target::new("label_match", label_match, |_| {}),
        Target { samples: locators, ..Target::new("locator", |bytes| locator(bytes).is_some(), round_locator) },
        Target::new("update", update, |_| {}),
        Target { samples: stores::shard_samples, ..Target::new("shard_rows", stores::shard, |_| {}) },
        Target { samples: stores::replica_samples, ..Target::new("replica_rows", stores::replica, |_| {}) },
    ];
    actinic_gcs::fuzzing::records(&mut Kept(&mut all));
    all.extend(actinic_gcs::fuzzing::decoders().into_iter().map(Target::from));
    all.extend(streams::decoders().into_iter().map(Target::from));
    all
}

/// A value with every feature that values can have.
#[derive(Serialize, Deserialize)]
pub(crate) struct Structured {
    /// Text and numbers.
    pub(crate) names: Vec<String>,
    /// Buffers within a structure.
    pub(crate) tensors: BTreeMap<u32, Tensor<f32>>,
    /// Bytes within a structure.
    pub(crate) bytes: Option<DataBytes>,
    /// References.
    pub(crate) refs: Vec<Reference>,
    /// An optional field.
    #[serde(default)]
    pub(crate) nested: Option<Box<Structured>>,
}

/// A reference within a value, encoded like an `ObjectRef`.
pub(crate) struct Reference(pub(crate) AnyRef);

impl Serialize for Reference {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        codec::encode_ref(self.0.clone()).unwrap_or(0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Reference {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let index = u32::deserialize(deserializer)?;
        codec::decode_ref(index).map(Self).ok_or_else(|| serde::de::Error::custom("there is no such reference"))
    }
}

fn round_frame<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    let Ok(value) = decode::<T>(bytes) else { return };
    let written = actinic_gcs::msgpack::to_vec(&value).expect("a decoded value can be encoded");
    let again = decode::<T>(&written).expect("an encoded value can be decoded");
    assert_eq!(rmp_serde::to_vec(&again).expect("it was encoded before"), written, "it was encoded before");
}

fn packed(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("samples can be written")
}

fn round_record<R: Record>(bytes: &[u8]) {
    let Ok(value) = record::decode::<R>(bytes) else { return };
    let written = record::encode(&value).expect("a decoded value can be encoded");
    let again = record::decode::<R>(&written).expect("an encoded value can be decoded");
    assert_eq!(record::encode(&again).expect("it was encoded before"), written, "it reads back as it was written");
}

fn round_json<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    let Ok(value) = serde_json::from_slice::<T>(bytes) else { return };
    let written = serde_json::to_vec(&value).expect("a decoded value can be encoded");
    let again = serde_json::from_slice::<T>(&written).expect("an encoded value can be decoded");
    assert_eq!(serde_json::to_vec(&again).expect("it was encoded before"), written, "it reads back as it was written");
}

fn round_gathered<T: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) {
    let Ok(values) = codec::decode_all::<Vec<T>>(&all_parts_of(bytes)) else { return };
    let written = |values: &[T]| -> Vec<codec::Encoded> {
        values.iter().map(|value| codec::encode(value).expect("a decoded value can be encoded")).collect()
    };
    let once = written(&values);
    let parts: Vec<Parts> = once.iter().cloned().map(Parts::from).collect();
    let twice = written(&codec::decode_all::<Vec<T>>(&parts).expect("an encoded value can be decoded"));
    let bulk = |all: Vec<codec::Encoded>| all.into_iter().map(|one| (one.meta, one.buffers)).collect::<Vec<_>>();
    assert_eq!(bulk(twice), bulk(once), "it reads back as it was written");
}

fn round_join_token(bytes: &[u8]) {
    let Some(token) = std::str::from_utf8(bytes).ok().and_then(|text| text.parse::<JoinToken>().ok()) else { return };
    assert_eq!(token.to_string().parse::<JoinToken>().expect("it was a token"), token);
}

fn join_token(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| text.parse::<JoinToken>().is_ok())
}

fn identity(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| Identity::from_pem(text.to_owned()).is_ok())
}

/// A whole connection: a preamble, then frames.
fn stream(bytes: &[u8]) -> bool {
    let Some((opening, rest)) = bytes.split_first_chunk::<PREAMBLE_BYTES>() else { return false };
    if version_of(*opening).is_err() {
        return false;
    }
    let mut rest = BytesMut::from(rest);
    loop {
        match take_frame(&mut rest, HELLO_BYTES_MAX) {
            Ok(Some(frame)) => drop(decode::<Handshake>(&frame)),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// A label selector and a label.
fn label_match(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let (wanted, label) = text.split_once('=').unwrap_or((text, ""));
    let selector = LabelSelector(BTreeMap::from([("key".to_owned(), LabelMatch::parse(wanted))]));
    let fits = selector.fits(&BTreeMap::from([("key".to_owned(), label.to_owned())]));
    !selector.to_string().is_empty() && fits
}

/// A changed row of a watched table, with its key.
fn update(bytes: &[u8]) -> bool {
    let Some((table, row)) = bytes.split_first() else { return false };
    let table = Table::ALL[usize::from(*table) % Table::ALL.len()];
    Update::decode(table, &Bytes::copy_from_slice(row)).is_ok()
}

/// The positions of an object's buffers, and the size of the buffer that contains them.
fn locator(bytes: &[u8]) -> Option<(Locator, Bytes)> {
    let (length, body) = bytes.split_first()?;
    let locator = decode::<Locator>(body).ok()?;
    Some((locator, Bytes::from(vec![7; usize::from(*length)])))
}

fn locators() -> Vec<Vec<u8>> {
    let made = variants::all_of::<Locator>().0;
    made.iter().flat_map(|one| [0_u8, 255].map(|length| [&[length][..], &packed(one)].concat())).collect()
}

/// Every part lies within the buffer.
fn round_locator(bytes: &[u8]) {
    round_frame::<Locator>(bytes.get(1..).unwrap_or_default());
    let Some((Locator { placement, .. }, whole)) = locator(bytes) else { return };
    let fits = placement.fits(whole.len() as u64);
    let cut = placement.cut(&whole);
    assert_eq!(cut.is_some(), fits);
    let Some((meta, buffers)) = cut else { return };
    assert_eq!(meta.len() as u64, placement.meta_bytes);
    assert!(buffers.iter().zip(&placement.buffers).all(|(cut, (start, end))| cut.len() as u64 == end - start));
}

/// Several values, each after its length (2 bytes).
fn all_parts_of(mut bytes: &[u8]) -> Vec<Parts> {
    let mut all = Vec::new();
    while let [low, high, rest @ ..] = bytes {
        let (one, rest) = rest.split_at(usize::from(u16::from_le_bytes([*low, *high])).min(rest.len()));
        all.push(parts_of(one));
        bytes = rest;
    }
    all
}

/// The parts of an encoded value as one input: the number of references, the number of buffers, the length of each
/// buffer (2 bytes), the bytes of the buffers, and the structure.
pub(crate) fn parts_of(bytes: &[u8]) -> Parts {
    let bytes = Bytes::copy_from_slice(bytes);
    let refs = bytes.first().copied().unwrap_or(0) % 4;
    let count = bytes.get(1).copied().unwrap_or(0) % 4;
    let mut at = (2 + 2 * usize::from(count)).min(bytes.len());
    let lengths = bytes.slice(2.min(at)..at);
    let mut cut = |length: usize| {
        let end = (at + length).min(bytes.len());
        let piece = bytes.slice(at..end);
        at = end;
        piece
    };
    let lengths = lengths.as_chunks().0.iter().map(|length| usize::from(u16::from_le_bytes(*length)));
    let buffers = lengths.map(&mut cut).collect();
    let meta = cut(usize::MAX >> 1);
    let refs: Vec<AnyRef> = (0..refs).map(|number| Arc::new(number) as AnyRef).collect();
    Parts { meta, buffers, refs: refs.into() }
}

fn round_value<T: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) {
    let Ok(value) = codec::decode::<T>(&parts_of(bytes)) else { return };
    let written = codec::encode(&value).expect("a decoded value can be encoded");
    let again = codec::decode::<T>(&written.clone().into()).expect("an encoded value can be decoded");
    let twice = codec::encode(&again).expect("it was encoded before");
    assert_eq!((twice.meta, twice.buffers), (written.meta, written.buffers), "it reads back as it was written");
}
