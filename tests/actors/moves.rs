//! The move of an actor keeps its state, and the order of its calls.

use std::path::PathBuf;

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    cluster,
    processes::{self, wait_until, PATIENCE},
    result,
};

#[remote]
struct Diary(Vec<u32>);

#[remote]
impl Diary {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn write(&mut self, entry: u32) {
        self.0.push(entry);
    }

    fn entries(&self) -> Vec<u32> {
        self.0.clone()
    }
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Diarist;

#[remote]
impl Diarist {
    fn new() -> Self {
        Self
    }

    fn write(&self, diary: DiaryHandle, entry: ObjectRef<u32>) {
        drop(diary.write(entry));
    }
}

#[remote]
fn first_entry(gate: PathBuf) -> u32 {
    processes::hold(&gate);
    1
}

#[test]
fn a_move_waits_for_a_call_that_lacks_its_argument() {
    let (mut cluster, rt) = cluster(&[&[("CPU", 1.0), ("head", 1.0)], &[("seat", 1.0)]]);
    let gate = tempfile::tempdir().unwrap();
    let diary = Diary::options().resource("head", 1).remote();
    result(diary.entries()).unwrap();
    let diarist = Diarist::options().resource("seat", 1).remote();
    result(diarist.write(diary.clone(), first_entry.remote(gate.path().to_owned()))).unwrap();
    cluster.add_node(&[("seat", 1.0)]).unwrap();
    wait_until("the move is refused", || {
        cluster.nodes()[1].drain(Duration::from_secs(5)).unwrap_err().to_string().contains("overtake")
    });
    result(diarist.write(diary.clone(), rt.put(2_u32).unwrap())).unwrap();
    processes::let_go(gate.path());
    cluster.nodes()[1].drain(PATIENCE).unwrap();
    assert_eq!(result(diary.entries()).unwrap(), [1, 2]);
}

/// A class with a skipped field, which its constructor sets.
macro_rules! priced {
    ($class:ident, ($($option:tt)*), { $($hook:tt)* }) => {
        #[remote($($option)*)]
        #[derive(Serialize, Deserialize)]
        struct $class {
            #[serde(skip)]
            price: u64,
        }

        #[remote]
        impl $class {
            fn new() -> Self {
                Self { price: 21 }
            }

            fn price(&self) -> u64 {
                self.price
            }

            $($hook)*
        }
    };
}

priced!(Forgetful, (), {});
priced!(Movable, (movable), {});
priced!(Restoring, (), {
    #[hook]
    fn started(&mut self) {
        self.price = 21;
    }
});

// Guarantee: An actor with skipped fields moves only if it has the hook `started` or the option `movable`.
#[test]
fn a_move_resets_no_skipped_field_without_consent() {
    let (mut cluster, _rt) = cluster(&[&[("CPU", 1.0)], &[("seat", 3.0)]]);
    let forgetful = Forgetful::options().resource("seat", 1).remote();
    let movable = Movable::options().resource("seat", 1).remote();
    let restoring = Restoring::options().resource("seat", 1).remote();
    for price in [forgetful.price(), movable.price(), restoring.price()] {
        assert_eq!(result(price), Ok(21));
    }
    cluster.add_node(&[("seat", 3.0)]).unwrap();
    let node = &mut cluster.nodes()[1];
    wait_until("the move is refused", || {
        let obstacles = node.drain(Duration::from_secs(1)).unwrap_err().to_string();
        obstacles.contains("Forgetful cannot move: a move would reset")
    });
    assert_eq!(result(forgetful.price()), Ok(21));
    forgetful.kill();
    node.drain(PATIENCE).unwrap();
    assert_eq!([movable.price(), restoring.price()].map(result), [Ok(0), Ok(21)]);
}
