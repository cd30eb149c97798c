//! Replaces `service.rs` if the feature `entities` is off.

use crate::{error::Result, runtime::Runtime};

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceSettings {}

impl ServiceSettings {
    pub(super) fn prepare(
        &self,
        _is_on_cluster: bool,
        _names_namespace: bool,
    ) -> Result<impl FnOnce(&Runtime) -> Result<()> + use<>> {
        Ok(|_: &Runtime| Ok(()))
    }

    pub(super) fn variables(&self) -> Option<(String, String)> {
        None
    }
}
