//! The start of a build with changed classes, on the storage of an earlier one.

use std::{os::unix::fs::FileExt, path::Path, process::Command};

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

/// Starts a copy of this executable in which the class with this digit has swapped names with `Stay`. Returns its error.
fn start(copy: &Path, names: &[(u64, u8)], digit: u8, storage: &Path) -> Option<String> {
    let file = std::fs::File::options().write(true).open(copy).unwrap();
    for (at, own) in names.iter().copied() {
        let swapped =
            [(b'0', digit), (digit, b'0')].into_iter().find(|(from, _)| *from == own).map_or(own, |(_, to)| to);
        file.write_all_at(&[swapped], at).unwrap();
    }
    drop(file);
    let mut build = Command::new(copy);
    build.args(["--exact", "changed_builds::a_start_names_a_change_that_affects_stored_rows", "--nocapture"]);
    let output = build.env(STORAGE, folder_url(storage)).output().unwrap();
    (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_start_names_a_change_that_affects_stored_rows() {
    if let Ok(url) = std::env::var(STORAGE) {
        return Runtime::builder().storage(url).init().unwrap().shutdown();
    }
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("build");
    std::fs::copy(std::env::current_exe().unwrap(), &copy).unwrap();
    let found = Command::new("grep")
        .args(["-abo", "stay-of-build-[0-9]"])
        .arg(&copy)
        .env("LC_ALL", "C")
        .output()
        .unwrap()
        .stdout;
    let digit = |(at, name): (&str, &str)| (at.parse::<u64>().unwrap() + 14, name.as_bytes()[14]);
    let names: Vec<_> =
        std::str::from_utf8(&found).unwrap().lines().filter_map(|line| line.split_once(':')).map(digit).collect();
    for (digit, end, expected) in [
        (b'1', "shutdown", Some("`book` has other code")),
        (b'1', "reminder", None),
        (b'2', "shutdown", Some("takes (guests, nights) instead of (nights, guests)")),
        (b'2', "drain", None),
        (b'3', "drain", Some("the field `note` is gone, and `remark` is new")),
        (b'4', "reminder", Some("it has reminders")),
        (b'5', "shutdown", None),
        (b'6', "shutdown", None),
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
        let error = start(&copy, &names, digit, storage.path());
        let is_expected = error
            .as_ref()
            .zip(expected)
            .map_or(error.as_deref() == expected, |(error, expected)| error.contains(expected));
        assert!(is_expected, "build {} after a {end}: {error:?}", char::from(digit));
        in_folder(storage.path()).get(Stay::of(1).book(1, 1)).unwrap();
    }
}
