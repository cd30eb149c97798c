//! The wire form of a value, on its way between processes.

use std::sync::Arc;

use actinic_actors_base::data::codec::{Encoded, Parts};

use super::RemoteObject;

/// The form depends only on the size of the value.
#[derive(Clone, Debug)]
pub enum WireForm {
    /// The encoded value.
    Inline(Parts),
    /// The locator of a large value.
    Remote(Arc<RemoteObject>),
}

impl WireForm {
    /// See [`RemoteObject::latest`].
    pub fn latest(&self) -> Self {
        match self {
            Self::Inline(_) => self.clone(),
            Self::Remote(remote) => remote.latest(),
        }
    }
}

impl From<Parts> for WireForm {
    fn from(parts: Parts) -> Self {
        Self::Inline(parts)
    }
}

impl From<Encoded> for WireForm {
    fn from(encoded: Encoded) -> Self {
        Self::Inline(encoded.into())
    }
}

impl From<Arc<RemoteObject>> for WireForm {
    fn from(remote: Arc<RemoteObject>) -> Self {
        Self::Remote(remote)
    }
}
