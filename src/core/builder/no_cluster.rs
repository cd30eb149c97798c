//! Stands for `cluster.rs` without the feature `cluster`. A program that was sent to a cluster must not run embedded instead.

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
