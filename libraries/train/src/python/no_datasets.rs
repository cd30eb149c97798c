//! Takes the place of `datasets.rs` without the feature `arrow`.

use actinic_python::Value;
use serde::{de::IgnoredAny, Deserialize, Serialize};

use crate::{Failure, Worker};

const NO_FEATURE: &str = "a loop has datasets only with the feature `train` of actinic-data";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Datasets;

pub(super) type EpochKey = IgnoredAny;

pub(super) struct Reader<'a>(std::marker::PhantomData<&'a Datasets>);

impl<'a> Reader<'a> {
    pub(super) fn new(_: &'a Datasets) -> Self {
        Self(std::marker::PhantomData)
    }

    pub(super) fn rows(&self, _name: &str) -> Result<Value, Failure> {
        Err(NO_FEATURE.into())
    }

    pub(super) fn batch(&mut self, _: &Worker, _: EpochKey, _step: usize) -> Result<Value, Failure> {
        Err(NO_FEATURE.into())
    }
}
