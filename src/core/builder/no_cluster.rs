//! Replaces `cluster.rs` if the feature `cluster` is off. `connect` fails, since a program meant for a cluster must not run embedded.

use super::RuntimeBuilder;
use crate::{
    error::{Error, Result},
    runtime::Runtime,
};

impl RuntimeBuilder {
    pub(super) fn connect(self, address: &str) -> Result<Runtime> {
        Err(Error::Setting {
            name: if self.cluster.address.is_some() { "address" } else { "ACTINIC_ADDRESS" },
            value: address.to_owned(),
            hint: "this program was built without the cluster; omit the address, or depend on the crate `actinic`"
                .to_owned(),
        })
    }
}
