//! The state of a user's algorithm loads from its checkpoint, or the checkpoint is refused.

use std::{collections::BTreeMap, net::IpAddr};

use actinic_rl::{Algorithm, Iteration, Policy, Result};
use serde::{Deserialize, Serialize};

use crate::{
    embedded, files,
    writers::libraries::{es, training},
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Peer {
    Web { from: IpAddr },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Empty,
    Tagged(Peer),
    Nested(Option<Option<u8>>),
    Sparse {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        low: Option<u8>,
        #[serde(default)]
        high: Option<u8>,
    },
    Flat {
        id: u128,
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    },
    #[serde(skip_deserializing)]
    Unreadable,
}

struct Own(State, Policy);

impl Algorithm for Own {
    const NAME: &'static str = "own";
    type State = State;

    fn iterate(&mut self) -> Result<Iteration> {
        Ok(Iteration::default())
    }

    fn policy(&self) -> &Policy {
        &self.1
    }

    fn save(&self) -> State {
        self.0.clone()
    }

    fn restore(&mut self, state: State) {
        self.0 = state;
    }
}

#[test]
fn the_state_of_an_algorithm_loads_again_or_is_refused() {
    let _rt = embedded().init().unwrap();
    let policy = es().policy().clone();
    for (state, loads) in [
        (State::Sparse { low: None, high: Some(1) }, true),
        (State::Flat { id: u128::MAX, rest: [("a".to_owned(), 1)].into() }, true),
        (State::Tagged(Peer::Web { from: [192, 0, 2, 1].into() }), true),
        (State::Nested(Some(None)), true),
        (State::Unreadable, false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let saved = training(folder.path()).run(&mut Own(state.clone(), policy.clone()), |_| ());
        if loads {
            saved.unwrap();
            let mut resumed = Own(State::Empty, policy.clone());
            training(folder.path()).run(&mut resumed, |_| ()).unwrap();
            assert_eq!(resumed.0, state);
        } else {
            assert!(saved.unwrap_err().to_string().contains("cannot be stored"));
            assert!(files(folder.path()).keys().eq(["work.json"]));
        }
    }
}
