//! A room: the connected users, and the order of what they say. It is durable, so it survives the kill of its replica.

use std::collections::BTreeSet;

use actinic::{prelude::*, service::ReplicaId, topic::DurableTopic};
use serde::{Deserialize, Serialize};

/// The maximum length of a text. A longer text is cut.
const TEXT_CHARS_MAX: usize = 2_000;

/// One socket. A user can have several.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) replica: ReplicaId,
    pub(crate) number: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Present(BTreeSet<String>),
    Said {
        user: String,
        text: String,
    },
    /// The replicas of these sessions are gone.
    Dropped(Vec<Session>),
}

pub(crate) fn events(room: &str) -> DurableTopic<Event> {
    DurableTopic::new(room).capacity(1_000)
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Room {
    name: String,
    users: Vec<(Session, String)>,
}

#[remote]
impl Room {
    fn new(name: String) -> Self {
        Self { name, users: Vec::new() }
    }

    fn join(&mut self, session: Session, user: String) {
        if self.users.is_empty() {
            Self::of(&*self.name).remind_every("sweep", Duration::from_secs(1)).sweep();
        }
        self.users.retain(|(other, _)| *other != session);
        self.users.push((session, user));
        self.announce();
    }

    fn leave(&mut self, session: Session) {
        let count_before = self.users.len();
        self.users.retain(|(other, _)| *other != session);
        if self.users.len() < count_before {
            self.announce();
        }
    }

    fn say(&mut self, user: String, text: String) {
        let text = text.chars().take(TEXT_CHARS_MAX).collect();
        events(&self.name).publish(Event::Said { user, text });
    }

    /// Removes the users of killed replicas, which could not call `leave`.
    fn sweep(&mut self) {
        let mut gone: BTreeSet<_> = self.users.iter().map(|(session, _)| session.replica).collect();
        gone.retain(|replica| matches!(replica.is_running(), Ok(false)));
        if !gone.is_empty() {
            let dropped = self.users.extract_if(.., |(session, _)| gone.contains(&session.replica));
            let sessions = dropped.map(|(session, _)| session).collect();
            events(&self.name).publish(Event::Dropped(sessions));
            self.announce();
        }
    }

    /// Publishes who is present, and stops the sweeps of an empty room. The event is stored in one write with the room's new state.
    #[local]
    fn announce(&self) {
        let present = self.users.iter().map(|(_, user)| user.clone()).collect();
        events(&self.name).publish(Event::Present(present));
        if self.users.is_empty() {
            Self::of(&*self.name).cancel_reminder("sweep");
        }
    }
}
