//! Writes of an older build, on the states of a newer one.

use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{json, Value};

use super::*;

fn encoded<T: Serialize + DeserializeOwned>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    stored::write(value, &mut bytes).unwrap();
    bytes
}

/// An older build that has loaded a state.
struct Older<T> {
    state: T,
    unknown: Option<Box<UnknownFields>>,
    has_gaps: bool,
}

impl<T: Serialize + DeserializeOwned> Older<T> {
    fn load(bytes: &[u8]) -> Self {
        let (state, unknown) = UnknownFields::read(bytes, true).unwrap();
        Self { state, unknown, has_gaps: false }
    }

    fn is_refused(&mut self, change: impl FnOnce(&mut T)) -> bool {
        change(&mut self.state);
        self.unknown.as_ref().unwrap().add_to(&self.state, &encoded(&self.state), self.has_gaps).is_none()
    }

    fn write<New: DeserializeOwned>(&mut self, change: impl FnOnce(&mut T)) -> New {
        change(&mut self.state);
        let mut bytes = encoded(&self.state);
        if let Some(unknown) = self.unknown.take() {
            (bytes, self.unknown) = unknown.add_to(&self.state, &bytes, self.has_gaps).unwrap();
        }
        stored::read(&bytes).unwrap()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Line {
    count: u32,
}

#[derive(Serialize, Deserialize)]
enum Payment {
    Card { count: u32 },
    Cash { count: u32 },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<Line>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    by_name: BTreeMap<String, Line>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    list: Vec<Line>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payment: Option<Payment>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "old_note")]
    note: Option<String>,
}

fn cart(stored: Value) -> Older<Cart> {
    Older::load(&encoded(&stored))
}

fn line(count: u32, new: u32) -> Value {
    json!({ "count": count, "new": new })
}

#[test]
fn a_state_without_unknown_fields_carries_nothing() {
    assert!(cart(json!({ "old_note": "a", "list": [{ "count": 1 }] })).unknown.is_none());
}

#[test]
fn what_the_program_has_removed_stays_removed() {
    let mut older = cart(
        json!({ "new": [1], "old_note": "a", "total": line(1, 7), "by_name": { "a": line(1, 8), "b": line(2, 9) } }),
    );
    let written: Value = older.write(|cart| {
        cart.note = None;
        cart.total = None;
        cart.by_name = [("b".to_owned(), Line { count: 3 })].into();
    });
    assert_eq!(written, json!({ "new": [1], "by_name": { "b": line(3, 9) } }));
    let written: Value = older.write(|cart| {
        cart.total = Some(Line { count: 1 });
        cart.by_name = [("a".to_owned(), Line { count: 1 })].into();
    });
    assert_eq!(written, json!({ "new": [1], "total": { "count": 1 }, "by_name": { "a": { "count": 1 } } }));
}

#[test]
fn a_field_stays_with_its_variant() {
    let mut older = cart(json!({ "payment": { "Card": line(1, 7) } }));
    let mut pay = |payment| older.write::<Value>(|cart| cart.payment = Some(payment))["payment"].clone();
    assert_eq!(pay(Payment::Card { count: 2 }), json!({ "Card": line(2, 7) }));
    assert_eq!(pay(Payment::Cash { count: 2 }), json!({ "Cash": { "count": 2 } }));
    assert_eq!(pay(Payment::Card { count: 2 }), json!({ "Card": { "count": 2 } }));
}

#[test]
fn an_element_is_found_by_its_content() {
    let mut older = cart(json!({ "list": [line(1, 5), line(2, 6), line(3, 7), line(3, 8)] }));
    let mut set = |counts: &[u32]| {
        older.write::<Value>(|cart| cart.list = counts.iter().map(|&count| Line { count }).collect())["list"].clone()
    };
    assert_eq!(set(&[3, 2, 9, 1, 3]), json!([line(3, 7), line(2, 6), { "count": 9 }, line(1, 5), line(3, 8)]));
    assert_eq!(set(&[3, 2, 9, 3]), json!([line(3, 7), line(2, 6), { "count": 9 }, line(3, 8)]));
    for counts in [&[3, 4, 9, 3][..], &[3, 2, 9]] {
        assert!(older.is_refused(|cart| cart.list = counts.iter().map(|&count| Line { count }).collect()));
    }
}

#[test]
fn after_events_a_changed_entry_may_be_another_one() {
    #[derive(Serialize, Deserialize)]
    struct Shop {
        sum: Line,
        by_name: BTreeMap<u8, Line>,
    }
    let by_name = BTreeMap::from([(1, line(1, 8)), (2, line(2, 9))]);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Newer {
        sum: Value,
        by_name: BTreeMap<u8, Value>,
    }
    let mut older = Older::<Shop> { has_gaps: true, ..Older::load(&encoded(&Newer { sum: line(1, 7), by_name })) };
    let written: Newer = older.write(|shop| shop.sum.count = 5);
    assert_eq!(written, Newer { sum: line(5, 7), by_name: [(1, line(1, 8)), (2, line(2, 9))].into() });
    assert!(older.is_refused(|shop| _ = shop.by_name.insert(1, Line { count: 5 })));
}

#[test]
fn a_flattened_state_keeps_its_unknown_fields() {
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        cart: Cart,
    }
    let mut older = Older::<Flat>::load(&encoded(&json!({ "new": 7, "old_note": "a", "list": [] })));
    assert_eq!(older.write::<Value>(|flat| flat.cart.note = None), json!({ "new": 7 }));
}

#[test]
fn a_renamed_field_loads_after_a_rollback() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "count")]
        amount: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Defaulted {
        #[serde(default)]
        count: u32,
    }
    let renamed =
        |amounts: [u32; 3]| (0_u8..).zip(amounts.map(|amount| Renamed { amount })).collect::<BTreeMap<_, _>>();
    let mut older = Older::<BTreeMap<u8, Defaulted>>::load(&encoded(&renamed([7, 8, 9])));
    let written: BTreeMap<u8, Renamed> = older.write(|all| _ = all.insert(1, Defaulted { count: 5 }));
    assert_eq!(written, renamed([7, 5, 9]));
}

#[test]
fn a_field_keeps_its_encoding() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        choice: Option<Option<u8>>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        choice: Option<Option<u8>>,
        address: IpAddr,
    }
    let address = IpAddr::from([127, 0, 0, 1]);
    for (before, after) in [(None, Some(None)), (Some(None), None)] {
        let mut older = Older::<Old>::load(&encoded(&New { choice: before, address }));
        assert_eq!(older.write::<New>(|old| old.choice = after), New { choice: after, address });
    }
}

#[test]
fn a_field_that_is_only_written_is_stored_once() {
    #[derive(Serialize, Deserialize)]
    struct Counted {
        #[serde(skip_deserializing)]
        count: u32,
    }
    let mut older = Older::<Counted>::load(&encoded(&Counted { count: 1 }));
    assert_eq!(older.write::<Value>(|counted| counted.count = 2), json!({ "count": 2 }));
    assert!(older.unknown.is_none());
}
