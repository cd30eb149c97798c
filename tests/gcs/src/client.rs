//! A client of the control store that distinguishes failed writes from writes with an unknown result.
//!
//! It has typed requests for user values. Each write is sent once. Without an answer its result is [`Unknown`], and
//! only a read can show whether it was applied.

use actinic_actors::gcs::{client::GcsError, RemoteGcs};
use actinic_gcs::{
    shard::Request,
    tables::{KeyValueRead, KeyValueWrite, PageRequest, Read, Reply},
};
use bytes::Bytes;

use crate::cluster::Contacts;

/// The write may have been applied, or may be applied later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unknown;

/// A client of one namespace.
pub struct Client {
    gcs: RemoteGcs,
    namespace: &'static str,
}

impl Client {
    /// Creates a client, once every shard has a leader.
    #[must_use]
    pub fn connect(contacts: &Contacts, namespace: &'static str) -> Self {
        Self { gcs: contacts.client(), namespace }
    }

    /// The underlying client.
    #[must_use]
    pub fn gcs(&self) -> &RemoteGcs {
        &self.gcs
    }

    /// Sends a write once.
    ///
    /// # Errors
    /// [`Unknown`].
    ///
    /// # Panics
    /// If the request is refused.
    pub fn write(&self, write: KeyValueWrite) -> Result<Reply, Unknown> {
        match self.gcs.write(write) {
            Ok(reply) => Ok(reply),
            Err(GcsError::Unavailable { .. } | GcsError::Forgotten) => Err(Unknown),
            Err(error) => panic!("a write is refused: {error}"),
        }
    }

    /// Puts a value if the key has none.
    ///
    /// # Errors
    /// [`Unknown`].
    pub fn put_new(&self, key: &str, value: Bytes) -> Result<bool, Unknown> {
        let namespace = self.namespace.into();
        let key = Bytes::copy_from_slice(key.as_bytes());
        stored(self.write(KeyValueWrite::Put { namespace, key, value, overwrite: false })?)
    }

    /// Replaces a value by compare-and-swap.
    ///
    /// # Errors
    /// [`Unknown`].
    pub fn swap(&self, key: &str, expected: Option<Bytes>, new: Option<Bytes>) -> Result<bool, Unknown> {
        let namespace = self.namespace.into();
        let key = Bytes::copy_from_slice(key.as_bytes());
        stored(self.write(KeyValueWrite::CompareAndSwap { namespace, key, expected, new })?)
    }

    /// Repeats a read until it is answered.
    ///
    /// # Panics
    /// If the request is refused.
    pub fn ask(&self, read: impl Into<Read>) -> Reply {
        let read = read.into();
        loop {
            match self.gcs.read(read.clone()) {
                Ok(reply) => return reply,
                Err(GcsError::Unavailable { .. }) => {}
                Err(error) => panic!("a read is refused: {error}"),
            }
        }
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Bytes> {
        value(self.ask(self.read_of(key)))
    }

    /// The values of some keys, requested at the same time. `None` if a request is not answered.
    #[must_use]
    pub fn get_all(&self, keys: &[String]) -> Option<Vec<Option<Bytes>>> {
        let pending: Vec<_> = keys.iter().map(|key| self.gcs.submit(Request::Read(self.read_of(key)))).collect();
        // Waits for all answers, even if the first one is missing.
        let replies: Vec<_> = pending.into_iter().map(|pending| pending.wait()).collect();
        replies.into_iter().map(|reply| reply.ok().map(value)).collect()
    }

    /// All keys with this prefix, of all shards, in order.
    #[must_use]
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let mut keys = Vec::new();
        let mut after = None;
        loop {
            let page = PageRequest { after, limit: 100 };
            let prefix = Bytes::copy_from_slice(prefix.as_bytes());
            let reply = self.ask(KeyValueRead::List { namespace: self.namespace.into(), prefix, page });
            let Reply::Keys(page) = reply else { panic!("a list of keys is answered {reply:?}") };
            keys.extend(page.items.into_iter().map(|key| String::from_utf8(key.to_vec()).unwrap()));
            after = page.next;
            if after.is_none() {
                return keys;
            }
        }
    }

    fn read_of(&self, key: &str) -> Read {
        let key = Bytes::copy_from_slice(key.as_bytes());
        KeyValueRead::Get { namespace: self.namespace.into(), key }.into()
    }
}

fn stored(reply: Reply) -> Result<bool, Unknown> {
    match reply {
        Reply::Stored(stored) => Ok(stored),
        other => panic!("a put is answered {other:?}"),
    }
}

fn value(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Value(value) => value,
        other => panic!("a get is answered {other:?}"),
    }
}
