//! Finds a field that a new build has renamed without an alias. Serde ignores the stored field, and gives the new one its default.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    stored,
    tree::{Content, Node},
};

/// Compares a stored value with `loaded`, the encoded form of what a type has read from it. Returns the names of a field that has lost its
/// value, and of a field that is empty in its place.
///
/// A field that was only removed or only added is no rename. Nor is a field whose value has reached a new field, as by an alias.
#[must_use]
pub fn lost_field(stored: &[u8], loaded: &[u8]) -> Option<(String, String)> {
    if stored == loaded {
        return None;
    }
    let [stored, loaded] = [stored, loaded].map(|bytes| Node::parse(stored::split(bytes).ok()?.1));
    find(&stored?, &loaded?)
}

fn find(stored: &Node<'_>, loaded: &Node<'_>) -> Option<(String, String)> {
    match (&stored.content, &loaded.content) {
        // A set loads in another order, so equal elements are paired first.
        (Content::Array(old), Content::Array(new)) => {
            without(old, new).zip(without(new, old)).find_map(|(old, new)| find(old, new))
        }
        (Content::Map(old), Content::Map(new)) => {
            let [old, new] = [old, new].map(|entries| entries.iter().map(|(key, value)| (*key, value)).collect());
            find_in_fields(&old, &new)
        }
        _ => None,
    }
}

fn without<'n, 'a>(items: &'n [Node<'a>], others: &[Node<'_>]) -> impl Iterator<Item = &'n Node<'a>> + use<'n, 'a> {
    let others: BTreeSet<u64> = others.iter().map(Node::hash).collect();
    items.iter().filter(move |item| !others.contains(&item.hash()))
}

type Fields<'a> = BTreeMap<&'a [u8], &'a Node<'a>>;

fn find_in_fields(old: &Fields<'_>, new: &Fields<'_>) -> Option<(String, String)> {
    let added: Vec<_> = new.iter().filter(|(key, _)| !old.contains_key(*key)).collect();
    if let Some((lost, _)) = old.iter().find(|(key, value)| !new.contains_key(*key) && !value.is_empty())
        && let [(empty, _), ..] = added[..]
        && added.iter().all(|(_, value)| value.is_empty())
    {
        return stored::read(lost).ok().zip(stored::read(empty).ok());
    }
    old.iter().find_map(|(key, value)| find(value, new.get(key)?))
}

#[cfg(test)]
mod tests {
    use serde_json::{json, Value};

    use super::*;

    fn lost(stored: &Value, loaded: &Value) -> Option<(String, String)> {
        let [stored, loaded] = [stored, loaded].map(|value| rmp_serde::to_vec_named(value).unwrap());
        lost_field(&stored, &loaded)
    }

    #[test]
    fn only_a_value_that_gives_way_to_an_empty_field_is_lost() {
        let order = |line: Value| json!([1, {"lines": [{"id": 6}, line]}]);
        let stored = order(json!({"id": 7, "discount": 40}));
        let names = Some(("discount".to_owned(), "rebate".to_owned()));
        assert_eq!(lost(&stored, &order(json!({"id": 7, "rebate": null}))), names);
        for line in [json!({"id": 7}), json!({"id": 7, "rebate": 40}), json!({"id": 7, "discount": 40, "rebate": 0})] {
            assert_eq!(lost(&stored, &order(line)), None);
        }
        assert_eq!(lost(&json!({"discount": null}), &json!({"rebate": null})), None);
        assert_eq!(lost(&json!([{"Paid": 5}, {"Owed": 0}]), &json!([{"Owed": 0}, {"Paid": 5}])), None);
    }
}
