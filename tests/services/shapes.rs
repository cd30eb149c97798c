//! Random values of all shapes of serde.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use fastrand::Rng;
use serde::{Deserialize, Deserializer, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Shape {
    Unit,
    Numbers(i8, u16, i32, u64, i64, f32, f64),
    Wide(u128, i128),
    Text { text: String, letter: char, flag: bool },
    Bytes(actinic::prelude::Bytes),
    Addresses(IpAddr, SocketAddr),
    Host(Ipv4Addr),
    Options(Option<Option<Option<u8>>>, Option<()>, Option<Newtype>),
    List(Vec<Shape>),
    Map(HashMap<u16, Shape>),
    Tagged(Box<Tagged>),
    Adjacent(Box<Adjacent>),
    Untagged(Box<Untagged>),
    Flattened(Box<Flattened>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Newtype(Option<bool>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(crate) enum Tagged {
    Empty,
    Full { inner: Shape },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
pub(crate) enum Adjacent {
    Maybe(Option<Shape>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Untagged {
    Number(u64),
    Full { inner: Shape },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Flattened {
    id: u8,
    #[serde(flatten)]
    rest: BTreeMap<String, Shape>,
}

/// The usual way to tell a missing field from `null` in JSON, beside a plain nested option.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub(crate) name: Option<Option<String>>,
    pub(crate) plain: Option<Option<String>>,
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

pub(crate) struct Shapes {
    random: Rng,
    /// Only shapes that version 1 of the stored form can express, with the same bytes each time.
    is_for_keys: bool,
}

impl Shapes {
    pub(crate) fn values(seed: u64) -> Self {
        Self { random: Rng::with_seed(seed), is_for_keys: false }
    }

    pub(crate) fn keys(seed: u64) -> Self {
        Self { is_for_keys: true, ..Self::values(seed) }
    }

    fn maybe<T>(&mut self, inner: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.random.u8(..3) > 0).then(|| inner(self))
    }

    fn address(&mut self) -> IpAddr {
        match self.random.bool() {
            true => self.random.u32(..).to_be_bytes().into(),
            false => self.random.u128(..).to_be_bytes().into(),
        }
    }

    /// Serde itself cannot read 128 bits from the buffer of a tagged, untagged or flattened type.
    fn leaf(&mut self, is_buffered: bool) -> Shape {
        let bits = self.random.i64(..) >> self.random.u8(..64);
        let len = self.random.usize(..if self.is_for_keys { 20 } else { 400 });
        match self.random.u8(..9) {
            0 => {
                Shape::Numbers(bits as i8, bits as u16, bits as i32, bits as u64, bits, bits as f32, self.random.f64())
            }
            1 if !is_buffered => Shape::Wide(self.random.u128(..), self.random.i128(..)),
            2 => Shape::Text { text: "ä".repeat(len), letter: self.random.char(..), flag: self.random.bool() },
            3 => Shape::Bytes(vec![bits as u8; len].into()),
            4 => Shape::Addresses(self.address(), (self.address(), bits as u16).into()),
            5 if !(self.is_for_keys && is_buffered) => Shape::Host((bits as u32).into()),
            6 | 7 if !self.is_for_keys => Shape::Options(
                self.maybe(|this| this.maybe(|this| this.maybe(|_| bits as u8))),
                self.maybe(|_| ()),
                self.maybe(|this| Newtype(this.maybe(|_| true))),
            ),
            _ => Shape::Unit,
        }
    }

    fn tree(&mut self, depth: u8, is_buffered: bool) -> Shape {
        let Some(depth) = depth.checked_sub(1) else { return self.leaf(is_buffered) };
        let len = self.random.u16(..if self.is_for_keys { 2 } else { 4 });
        match self.random.u8(..7) {
            0 => Shape::List((0..len).map(|_| self.tree(depth, is_buffered)).collect()),
            1 => Shape::Map((0..len).map(|key| (key, self.tree(depth, is_buffered))).collect()),
            2 => {
                let full = self.maybe(|this| Tagged::Full { inner: this.tree(depth, true) });
                Shape::Tagged(full.unwrap_or(Tagged::Empty).into())
            }
            3 => Shape::Adjacent(Adjacent::Maybe(self.maybe(|this| this.tree(depth, is_buffered))).into()),
            4 => {
                let full = self.maybe(|this| Untagged::Full { inner: this.tree(depth, true) });
                Shape::Untagged(full.unwrap_or(Untagged::Number(len.into())).into())
            }
            5 => {
                let rest = (0..len).map(|key| (key.to_string(), self.tree(depth, true))).collect();
                Shape::Flattened(Flattened { id: len as u8, rest }.into())
            }
            _ => self.leaf(is_buffered),
        }
    }
}

impl Iterator for Shapes {
    type Item = Shape;

    fn next(&mut self) -> Option<Shape> {
        Some(self.tree(3, false))
    }
}
