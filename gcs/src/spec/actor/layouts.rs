//! Reads an [`ActorSpec`] in both of its stored layouts.
//!
//! The second layout has `overflow` in the middle. Records of both layouts have version 1, and one store can contain both. Only the
//! number of fields tells them apart.

use std::{fmt, sync::Arc};

use serde::{
    de::{
        value::{MapAccessDeserializer, SeqAccessDeserializer},
        DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor,
    },
    Deserialize, Deserializer,
};

use super::{ActorLocation, ActorSpec, Lifetime, Limit, OverflowPolicy};
use crate::{ActorId, FunctionId, ResourceSet, TaskId};

const FIELDS: &[&str] = &[
    "id",
    "class",
    "class_name",
    "creation_task",
    "name",
    "namespace",
    "lifetime",
    "max_restarts",
    "max_task_retries",
    "max_concurrency",
    "max_pending_calls",
    "overflow",
    "checkpoint_every",
    "resources",
    "owner",
];
const FIRST_LAYOUT_LEN: usize = 14;
const OVERFLOW_POSITION: usize = 11;

#[derive(Deserialize)]
#[serde(remote = "ActorSpec")]
struct SecondLayout {
    id: ActorId,
    class: FunctionId,
    class_name: Arc<str>,
    creation_task: TaskId,
    name: Option<Arc<str>>,
    namespace: Arc<str>,
    lifetime: Lifetime,
    max_restarts: Limit,
    max_task_retries: Limit,
    max_concurrency: u32,
    max_pending_calls: Limit,
    #[serde(default)]
    overflow: OverflowPolicy,
    checkpoint_every: Option<u32>,
    resources: ResourceSet,
    #[serde(default)]
    owner: Option<ActorLocation>,
}

/// Presents the fields of either layout as the fields of the second layout.
struct WithOverflow<A> {
    fields: A,
    is_first_layout: bool,
    next_position: usize,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for WithOverflow<A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let is_missing = self.is_first_layout && self.next_position == OVERFLOW_POSITION;
        self.next_position += 1;
        if is_missing {
            // The first layout has no field `overflow`, so that field reads as `OverflowPolicy::Fail`.
            return seed.deserialize("Fail".into_deserializer()).map(Some);
        }
        self.fields.next_element_seed(seed)
    }
}

struct EitherLayout;

impl<'de> Visitor<'de> for EitherLayout {
    type Value = ActorSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("struct ActorSpec")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<ActorSpec, A::Error> {
        let is_first_layout = fields.size_hint() == Some(FIRST_LAYOUT_LEN);
        let fields = WithOverflow { fields, is_first_layout, next_position: 0 };
        SecondLayout::deserialize(SeqAccessDeserializer::new(fields))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<ActorSpec, A::Error> {
        SecondLayout::deserialize(MapAccessDeserializer::new(fields))
    }
}

impl<'de> Deserialize<'de> for ActorSpec {
    fn deserialize<D>(deserializer: D) -> Result<Self, D::Error>
    where
        D: Deserializer<'de>,
    {
        deserializer.deserialize_struct("ActorSpec", FIELDS, EitherLayout)
    }
}
