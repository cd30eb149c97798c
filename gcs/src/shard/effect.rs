//! The effects of a shard, and which writes must be durable before each effect.
//!
//! Invariant: a reply, change or sequence number is sent only after the writes that it shows are durable. Otherwise a client could
//! depend on a write that a crash loses.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{changes::Change, ClientId, RequestId, SubscriptionId};
use crate::{
    tables::{Reply, TableError},
    Millis, NodeId,
};

/// Which writes must be durable before an effect is carried out. If the store is durable after each write, or has no durability at
/// all, every effect can be carried out at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// The effect waits for no write.
    Now,
    /// The effect waits for every write up to this value of [`super::ShardCore::applied`].
    AfterDurable(u64),
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Effect {
    /// Answer a request.
    Reply { client: ClientId, request: RequestId, outcome: Result<Reply, RequestError>, order: Order },
    /// Confirm a subscription. Every change after `sequence` follows.
    Subscribed {
        client: ClientId,
        subscription: SubscriptionId,
        /// The number of the last change before the subscription.
        sequence: u64,
        order: Order,
    },
    /// Confirm a subscription, but report that missed changes are no longer in the history: the client must read the watched rows
    /// again. Every change after `sequence` follows.
    ResyncNeeded {
        client: ClientId,
        subscription: SubscriptionId,
        /// The number of the last change before the subscription.
        sequence: u64,
        order: Order,
    },
    /// Refuse a subscription, because the client has reached the maximum.
    SubscriptionRefused { client: ClientId, subscription: SubscriptionId, max: usize },
    /// Send a change to a subscriber.
    Notify { client: ClientId, subscription: SubscriptionId, change: Change, order: Order },
    /// The lease of a node has expired. To declare the node dead, write [`crate::tables::NodeWrite::MarkDead`] with `lease_until`.
    /// That write is refused if the node has renewed its lease in between. This effect is repeated at each tick until the node is dead or
    /// has renewed its lease.
    LeaseExpired {
        node: NodeId,
        /// The end of the lease.
        lease_until: Millis,
    },
}

impl Effect {
    /// Whether this effect answers a request for a subscription. Each such request gets exactly one answer.
    pub(crate) fn answers_subscription(&self) -> bool {
        matches!(self, Self::Subscribed { .. } | Self::ResyncNeeded { .. } | Self::SubscriptionRefused { .. })
    }

    /// The writes that must be durable before this effect.
    #[must_use]
    pub fn order(&self) -> Order {
        match self {
            Self::Reply { order, .. }
            | Self::Subscribed { order, .. }
            | Self::ResyncNeeded { order, .. }
            | Self::Notify { order, .. } => *order,
            Self::SubscriptionRefused { .. } | Self::LeaseExpired { .. } => Order::Now,
        }
    }
}

/// Why a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RequestError {
    /// The operation is invalid. Nothing has changed.
    #[error(transparent)]
    Refused(#[from] TableError),
    /// The request is older than all requests that the shard remembers of this client, so it is unknown whether it was applied.
    ///
    /// This error cannot happen if the client has sent fewer than [`super::ShardLimits::requests_per_client_max`] later requests,
    /// answered or not.
    ///
    /// An old request does not always get this error. If more than [`super::ShardLimits::clients_max`] other clients have written since,
    /// the shard has dropped all requests of this client. The shard then applies a retry again.
    #[error("the request is too old: it is unknown whether it was applied")]
    Forgotten,
    /// This replica is not the leader and has not applied the request. Send it to the leader under the same number.
    #[error("this replica does not lead its shard; the leader is {leader:?}")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<u64>,
    },
    /// Too many requests are waiting. This request was not applied; send it again later, under the same number.
    #[error("the shard is overloaded; try again later")]
    Busy,
    /// The request exceeds the maximum size. It was not applied.
    #[error("the request has {bytes} bytes, over the limit of {max}; split it")]
    TooLarge { bytes: usize, max: usize },
    /// The request cannot be encoded.
    #[error("the request cannot be encoded")]
    Unreadable,
}
