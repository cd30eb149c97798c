//! The names of types, as identities in stored data and between processes.
//!
//! The ids of classes and methods derive from such names. Stored data calls the engine's types `actinic_actors::..`, whichever of
//! its crates defines them. A detached `Stack<Tensor<f32>>` is found only under that name.

use parking_lot::Mutex;

use crate::sorted::SortedMap;

const PREFIX: &str = "actinic_actors_";
const CRATES: [&str; 6] = ["base", "engine", "entities", "node", "wire", "worker"];

/// As [`std::any::type_name`], with `actinic_actors` for each crate of the engine.
#[must_use]
pub fn type_name<T: ?Sized>() -> &'static str {
    stable(std::any::type_name::<T>())
}

fn stable(name: &'static str) -> &'static str {
    /// At most one entry for each type of the program.
    static RENAMED: Mutex<SortedMap<&str, &str>> = Mutex::new(SortedMap::new());
    if !name.contains(PREFIX) {
        return name;
    }
    let rename = |name: String, part: &&str| name.replace(&format!("{PREFIX}{part}::"), "actinic_actors::");
    let mut renamed = RENAMED.lock();
    renamed.entry(name).or_insert_with(|| CRATES.iter().fold(name.to_owned(), rename).leak())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{data::Tensor, supervision::Exit};

    #[test]
    fn types_of_the_engine_have_the_name_of_one_crate() {
        assert_eq!(type_name::<[Tensor<f32>]>(), "[actinic_actors::data::tensor::Tensor<f32>]");
        assert_eq!(type_name::<(Exit, Exit)>().matches("actinic_actors::supervision::").count(), 2);
        assert_eq!(stable("actinic_actors_demo::Cart"), "actinic_actors_demo::Cart");
    }
}
