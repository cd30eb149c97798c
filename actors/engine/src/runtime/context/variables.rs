//! The variables of `env_var` that children inherit.
//!
//! A worker runs only tasks and actors with the variables that it was started with. So the variables of the current task are those of
//! its process, and the node names them in [`INHERITED_VARIABLES`].

use std::sync::LazyLock;

use actinic_actors_base::{
    environment::{self, INHERITED_VARIABLES},
    options::{RunSettings, Variables},
};
use actinic_gcs::spec::LabelSelector;

use crate::runtime::engine::Engine;

static OF_PROCESS: LazyLock<Variables> = LazyLock::new(|| {
    let names = environment::variable(INHERITED_VARIABLES).unwrap_or_default();
    let names = names.to_str().unwrap_or_default().split('=').filter(|name| !name.is_empty());
    names.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect()
});

/// Whether a child of the current task inherits any variables.
#[must_use]
#[inline]
pub fn are_inherited(engine: &Engine) -> bool {
    let Some(cluster) = &engine.config.cluster else { return false };
    !OF_PROCESS.is_empty() && !cluster.is_driver() && super::depth() > 0
}

/// Adds these variables to the settings of a child. The child's own variables take precedence.
pub fn inherit(labels: &mut LabelSelector) {
    RunSettings::change(labels, |settings| {
        for (name, value) in OF_PROCESS.iter() {
            settings.variables.entry(name.clone()).or_insert_with(|| value.clone());
        }
    });
}
