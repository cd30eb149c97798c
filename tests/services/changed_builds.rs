//! The start of a build with changed classes, on the storage of an earlier one.

use std::{collections::BTreeMap, os::unix::fs::FileExt, path::Path, process::Command};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{folder_url, in_folder, processes::PATIENCE};

const STORAGE: &str = "ACTINIC_TEST_CHANGED_BUILD";

macro_rules! stay {
    ($name:ident($($option:tt)+), $(#[$serde:meta])? $field:ident, $method:ident($one:ident, $other:ident), $fee:literal) => {
        #[remote(durable, entity_name = $($option)+)]
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            $(#[$serde])?
            $field: Option<u32>,
            price: u32,
        }

        #[remote]
        impl $name {
            fn new(_key: u32) -> Self {
                Self::default()
            }

            #[remote(event)]
            fn $method(&mut self, $one: u32, $other: u32) {
                self.price += $one * $other + $fee;
            }
        }
    };
}

stay!(Stay("stay-of-build-0"), note, book(nights, guests), 1);
stay!(OtherFee("stay-of-build-1"), note, book(nights, guests), 5);
stay!(Swapped("stay-of-build-2"), note, book(guests, nights), 1);
stay!(OtherField("stay-of-build-3"), remark, book(nights, guests), 1);
stay!(OtherMethod("stay-of-build-4"), note, reserve(nights, guests), 1);
stay!(
    WithAlias("stay-of-build-5"),
    #[serde(alias = "note")]
    remark,
    book(nights, guests),
    1
);
stay!(Raised("stay-of-build-6", version = 2), remark, reserve(guests, nights), 5);

#[remote(durable, entity_name = "stay-of-build-7")]
#[derive(Default, Serialize, Deserialize)]
struct WithoutDefault {
    note: Option<u32>,
    price: u32,
    tax: u32,
}

#[remote]
impl WithoutDefault {
    fn new(_key: u32) -> Self {
        Self::default()
    }
}

/// A copy of this executable, in which classes can swap their names.
struct OtherBuild {
    folder: tempfile::TempDir,
    /// The place and the value of the last digit of each name.
    names: Vec<(u64, u8)>,
}

impl OtherBuild {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let copy = folder.path().join("build");
        std::fs::copy(std::env::current_exe().unwrap(), &copy).unwrap();
        let mut grep = Command::new("grep");
        let found =
            grep.args(["-abo", "[a-z]\\{4\\}-of-build-[0-9]"]).arg(&copy).env("LC_ALL", "C").output().unwrap().stdout;
        let digit = |(at, name): (&str, &str)| (at.parse::<u64>().unwrap() + 14, name.as_bytes()[14]);
        let names = std::str::from_utf8(&found).unwrap().lines().filter_map(|line| line.split_once(':')).map(digit);
        Self { folder, names: names.collect() }
    }

    /// Runs a test of this file while the classes with this digit have the names with a zero. Returns its error.
    fn start(&self, test: &str, digit: u8, storage: &Path) -> Option<String> {
        let copy = self.folder.path().join("build");
        let file = std::fs::File::options().write(true).open(&copy).unwrap();
        for (at, own) in self.names.iter().copied() {
            let swapped =
                [(b'0', digit), (digit, b'0')].into_iter().find(|(from, _)| *from == own).map_or(own, |(_, to)| to);
            file.write_all_at(&[swapped], at).unwrap();
        }
        drop(file);
        let mut build = Command::new(copy);
        build.args(["--exact", &format!("changed_builds::{test}"), "--nocapture"]);
        let output = build.env(STORAGE, folder_url(storage)).output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn a_start_names_a_change_that_affects_stored_rows() {
    if let Ok(url) = std::env::var(STORAGE) {
        return Runtime::builder().storage(url).init().unwrap().shutdown();
    }
    let build = OtherBuild::new();
    for (digit, end, expected) in [
        (b'1', "shutdown", Some("`book` has other code")),
        (b'1', "reminder", None),
        (b'2', "shutdown", Some("takes (guests, nights) instead of (nights, guests)")),
        (b'2', "drain", None),
        (b'3', "drain", Some("the field `note` is gone, and `remark` is new")),
        (b'4', "reminder", Some("it has reminders")),
        (b'5', "shutdown", None),
        (b'6', "shutdown", None),
        (b'7', "drain", Some("missing field `tax`; give a new field `#[serde(default)]`")),
        (b'9', "drain", Some("set `entity_name")),
    ] {
        let storage = tempfile::tempdir().unwrap();
        let rt = in_folder(storage.path());
        rt.get([Stay::of(1).book(7, 2), Stay::of(1).book(7, 2)]).unwrap();
        if end == "reminder" {
            rt.get(Stay::of(1).remind("again", Duration::MAX).book(7, 2)).unwrap();
        }
        if end == "shutdown" {
            rt.shutdown()
        } else {
            assert!(rt.drain(PATIENCE))
        }
        let error = build.start("a_start_names_a_change_that_affects_stored_rows", digit, storage.path());
        let is_expected = error
            .as_ref()
            .zip(expected)
            .map_or(error.as_deref() == expected, |(error, expected)| error.contains(expected));
        assert!(is_expected, "build {} after a {end}: {error:?}", char::from(digit));
        in_folder(storage.path()).get(Stay::of(1).book(1, 1)).unwrap();
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Item {
    count: u32,
    #[serde(default)]
    is_gift: bool,
}

/// The newer build. It has added `coupon` and `is_gift`.
#[remote(durable, entity_name = "cart-of-build-0")]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Cart {
    visits: u32,
    items: BTreeMap<u32, Item>,
    #[serde(default)]
    coupon: Option<String>,
}

#[remote]
impl Cart {
    fn new(_key: u32) -> Self {
        Self::default()
    }

    fn set(&mut self, cart: Cart) {
        *self = cart;
    }

    fn read(&self) -> Cart {
        self.clone()
    }
}

#[derive(Serialize, Deserialize)]
struct OldItem {
    count: u32,
}

macro_rules! old_cart {
    ($name:ident($($option:tt)+)) => {
        #[remote(durable, entity_name = $($option)+)]
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            visits: u32,
            items: BTreeMap<u32, OldItem>,
        }

        #[remote]
        impl $name {
            fn new(_key: u32) -> Self {
                Self::default()
            }

            #[remote(event)]
            fn visit(&mut self) {
                self.visits += 1;
            }

            fn set_count(&mut self, item: u32, count: Option<u32>) {
                self.items.remove(&item);
                self.items.extend(count.map(|count| (item, OldItem { count })));
            }

            fn delete(&mut self) {
                actinic::entity::delete_state();
            }
        }
    };
}

old_cart!(OldCart("cart-of-build-1"));
old_cart!(RaisedCart("cart-of-build-2", version = 2));

// Guarantee: An older build keeps the unknown fields of a state, and restores nothing that was removed. A new `version` drops them.
// Also tested by `a_new_version_drops_unknown_fields`, `what_the_program_has_removed_stays_removed`,
// `a_renamed_field_loads_after_a_rollback`.
#[test]
fn a_rollback_loses_no_field() {
    if let Ok(url) = std::env::var(STORAGE) {
        // The second runtime loads what the first one has written.
        for _ in 0..2 {
            let rt = Runtime::builder().storage(&url).init().unwrap();
            let cart = OldCart::of(1);
            let deleted = OldCart::of(2);
            rt.get([cart.set_count(1, Some(5)), cart.set_count(2, None), cart.set_count(2, Some(1)), cart.visit()])
                .unwrap();
            rt.get([deleted.delete(), deleted.set_count(1, Some(1))]).unwrap();
            assert!(rt.drain(PATIENCE));
        }
        return;
    }
    let storage = tempfile::tempdir().unwrap();
    // A rollback returns to a build that has run before.
    let older = OtherBuild::new();
    assert_eq!(older.start("a_start_names_a_change_that_affects_stored_rows", b'1', storage.path()), None);
    let item = |count, is_gift| Item { count, is_gift };
    let cart =
        Cart { visits: 0, items: [(1, item(1, true)), (2, item(1, true))].into(), coupon: Some("spring".to_owned()) };
    let rt = in_folder(storage.path());
    rt.get([1, 2].map(|key| Cart::of(key).set(cart.clone()))).unwrap();
    assert!(rt.drain(PATIENCE));

    assert_eq!(older.start("a_rollback_loses_no_field", b'1', storage.path()), None);

    let rt = in_folder(storage.path());
    let changed = Cart { visits: 2, items: [(1, item(5, true)), (2, item(1, false))].into(), ..cart };
    let deleted = Cart { items: [(1, item(1, false))].into(), ..Cart::default() };
    assert_eq!(rt.get([1, 2].map(|key| Cart::of(key).read())).unwrap(), [changed, deleted]);
}

#[test]
fn a_new_version_drops_unknown_fields() {
    if let Ok(url) = std::env::var(STORAGE) {
        let rt = Runtime::builder().storage(url).init().unwrap();
        return rt.get(RaisedCart::of(1).set_count(7, Some(1))).unwrap();
    }
    let storage = tempfile::tempdir().unwrap();
    let rt = in_folder(storage.path());
    rt.get(Cart::of(1).set(Cart { coupon: Some("spring".to_owned()), ..Cart::default() })).unwrap();
    assert!(rt.drain(PATIENCE));
    assert_eq!(OtherBuild::new().start("a_new_version_drops_unknown_fields", b'2', storage.path()), None);
    let rt = in_folder(storage.path());
    let stored = actinic::entity::Store::of(&rt).unwrap().entities(Some("cart-of-build-0")).next().unwrap().unwrap();
    let stored = format!("{stored:?}");
    assert!(stored.contains("count") && !stored.contains("spring"), "{stored}");
}

macro_rules! shelf {
    ($name:ident($stored:tt), $item:ident, $key:ty, $count:ty) => {
        #[remote(durable, entity_name = $stored)]
        #[derive(Serialize, Deserialize)]
        struct $name(Vec<$item>);

        #[remote]
        impl $name {
            fn new(_key: $key) -> Self {
                Self(Vec::new())
            }

            fn fill(&mut self, count: $count) {
                self.0.resize_with(count.into(), Default::default);
            }
        }
    };
}

#[derive(Default, Serialize, Deserialize)]
struct ItemWithText {
    count: String,
}

shelf!(Shelf("rack-of-build-0"), Item, u32, u8);
shelf!(OtherItem("rack-of-build-3"), ItemWithText, u32, u8);
shelf!(OtherKey("rack-of-build-4"), Item, String, u8);
shelf!(OtherParameter("rack-of-build-5"), Item, u32, bool);
shelf!(WiderParameter("rack-of-build-6"), Item, u64, u16);

#[test]
fn a_build_that_cannot_load_one_state_is_refused() {
    let storage = tempfile::tempdir().unwrap();
    let rt = in_folder(storage.path());
    rt.get((0..1_000).map(|key| Shelf::of(key).fill(u8::from(key == 777))).collect::<Vec<_>>()).unwrap();
    rt.get(Shelf::of(5).remind("later", Duration::MAX).fill(2)).unwrap();
    drop(rt);
    let build = OtherBuild::new();
    let start = |digit| build.start("a_start_names_a_change_that_affects_stored_rows", digit, storage.path());
    for (digit, expected) in [(b'3', "(777)"), (b'4', "its key"), (b'5', "a reminder of")] {
        let error = start(digit).unwrap();
        assert!(error.contains("this build cannot load") && error.contains(expected), "{error}");
    }
    assert_eq!(start(b'6'), None);
}

#[cfg(feature = "workflows")]
#[test]
fn a_build_that_cannot_continue_an_open_run_is_refused() {
    use actinic::workflow::{StepError, Steps};
    macro_rules! flow {
        ($name:ident($stored:tt), $input:ty, $result:ty) => {
            #[remote(workflow, name = $stored)]
            async fn $name(steps: Steps, _input: $input) -> Result<Option<()>, StepError> {
                steps.run("first", |_| async { Ok::<_, String>(<$result>::default()) }).await?;
                steps.signal("go", Duration::MAX).await
            }
        };
    }
    flow!(released("flow-of-build-0"), u32, u32);
    flow!(other_input("flow-of-build-3"), Item, u32);
    flow!(other_result("flow-of-build-4"), u32, String);
    flow!(wider("flow-of-build-5"), u64, u64);
    let storage = tempfile::tempdir().unwrap();
    let rt = in_folder(storage.path());
    rt.get(released("a").start(1)).unwrap();
    assert!(rt.drain(PATIENCE));
    let build = OtherBuild::new();
    let start = |digit| build.start("a_start_names_a_change_that_affects_stored_rows", digit, storage.path());
    for (digit, expected) in [(b'3', "Item"), (b'4', "step `first`"), (b'6', "no such workflow")] {
        let error = start(digit).unwrap();
        assert!(error.contains("open runs") && error.contains(expected), "{error}");
    }
    assert_eq!(start(b'5'), None);
}
