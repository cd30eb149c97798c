//! The names of types, as identities in stored data and between processes.
//!
//! The ids of classes and methods derive from such names. In stored data, the engine's types are named `actinic_actors::..`, whichever
//! crate defines them, and the types of `actinic-core` are named `actinic::..`. For example, a detached `Stack<Tensor<f32>>` is found
//! only under its stored name.

use parking_lot::Mutex;

use crate::sorted::SortedMap;

/// Parts of names, each with the form that it has in stored data.
const RENAMES: [(&str, &str); 9] = [
    ("actinic_actors_base::", "actinic_actors::"),
    ("actinic_actors_engine::", "actinic_actors::"),
    ("actinic_actors_entities::", "actinic_actors::"),
    ("actinic_actors_node::", "actinic_actors::"),
    ("actinic_actors_supervision::", "actinic_actors::supervision::"),
    ("actinic_actors_wire::", "actinic_actors::"),
    ("actinic_actors_worker::", "actinic_actors::"),
    ("actinic_actors::collective::CollectiveError", "actinic::collective::CollectiveError"),
    ("actinic_core::", "actinic::"),
];

/// As [`std::any::type_name`], but with the crate names that stored data uses.
#[must_use]
pub fn type_name<T: ?Sized>() -> &'static str {
    stable(std::any::type_name::<T>())
}

fn stable(name: &'static str) -> &'static str {
    /// At most one entry for each type of the program.
    static RENAMED: Mutex<SortedMap<&str, &str>> = Mutex::new(SortedMap::new());
    if !name.contains("actinic_actors_") && !name.contains("actinic_core::") {
        return name;
    }
    let mut renamed = RENAMED.lock();
    renamed.entry(name).or_insert_with(|| stored_form(name).leak())
}

fn stored_form(name: &str) -> String {
    let mut name = name.to_owned();
    for (in_code, stored) in RENAMES {
        name = name.replace(in_code, stored);
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{data::Tensor, supervision::Exit};

    #[test]
    fn types_of_the_engine_have_the_name_of_one_crate() {
        assert_eq!(type_name::<[Tensor<f32>]>(), "[actinic_actors::data::tensor::Tensor<f32>]");
        assert_eq!(type_name::<(Exit, Exit)>().matches("actinic_actors::supervision::").count(), 2);
        assert_eq!(stable("Pool<actinic_core::object_ref::ObjectRef<u8>>"), "Pool<actinic::object_ref::ObjectRef<u8>>");
        assert_eq!(stable("actinic_actors_demo::Cart"), "actinic_actors_demo::Cart");
    }
}
