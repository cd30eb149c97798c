//! The messages between a client and a shard.
//!
//! The frames of a message are handled in their order. A client numbers its requests, so a frame that is sent twice takes effect
//! once.

#[cfg(feature = "cluster")]
mod replica;

use std::sync::Arc;

use actinic_gcs::{
    shard::{Change, ClientId, Effect, Filter, Request, RequestError, RequestId, SubscriptionId},
    tables::Reply,
    Millis, NodeId,
};
use actix::{Message, Recipient};
use serde::{Deserialize, Serialize};

#[cfg(feature = "cluster")]
pub use self::replica::{AdminError, ChangeMembers, FromPeer, GetFailure, GetStatus, PeerGone, TransferLeadership};

/// Frames of a client for a shard.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Ask {
    pub client: ClientId,
    /// The receiver of the answers.
    pub answers: Recipient<Answers>,
    pub frames: Vec<Frame>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Frame {
    /// A request. The answer is an [`AnswerFrame::Reply`].
    Request {
        /// The number of the request.
        request: RequestId,
        what: Arc<Request>,
    },
    /// A new or renewed subscription.
    Subscribe {
        /// The number of the subscription.
        subscription: SubscriptionId,
        /// The requested changes.
        filter: Filter,
        /// The latest change that the client has received from this shard; `None` for changes from now on.
        from: Option<u64>,
    },
    /// Ends a subscription.
    Unsubscribe(SubscriptionId),
    /// A read that any replica can answer from its current rows, which may be outdated. The answer is an [`AnswerFrame::Reply`].
    StaleRead {
        /// The number of the request.
        request: RequestId,
        what: Arc<Request>,
    },
}

/// The connection of a client has ended.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct ClientGone(pub ClientId);

/// Frames of a shard for a client.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Answers {
    /// The index of the shard.
    pub shard: usize,
    pub frames: Vec<AnswerFrame>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AnswerFrame {
    /// The outcome of a request.
    Reply {
        /// The number of the request.
        request: RequestId,
        outcome: Result<Reply, RequestError>,
    },
    /// A subscription has started: all later changes will be sent.
    Subscribed {
        /// The number of the subscription.
        subscription: SubscriptionId,
        /// The number of the last change before the subscription. Only changes after this number are sent.
        sequence: u64,
        /// Whether the client has missed changes that the shard no longer has.
        missed: bool,
    },
    /// The client has too many subscriptions.
    SubscriptionRefused {
        /// The number of the subscription.
        subscription: SubscriptionId,
        /// The limit for one client.
        max: usize,
    },
    /// A row has changed.
    Change {
        /// The number of the subscription.
        subscription: SubscriptionId,
        change: Change,
    },
    /// The lease of a node has expired. The receiver decides whether the node is dead.
    LeaseExpired {
        /// The node.
        node: NodeId,
        /// The end of its lease.
        lease_until: Millis,
    },
    /// The shard was reopened, in this process or by another leader. The client renews its subscriptions and repeats all unanswered
    /// requests.
    Reopened,
    /// This replica is not the leader. Unanswered requests and all subscriptions must go to the leader.
    NotLeader {
        /// The leader's address, if it is known.
        leader: Option<String>,
    },
    /// The addresses of the group's members, after a change.
    Members(Vec<String>),
}

/// The frame for an effect, and the client that receives it. `judge` is the client that decides whether a node with an expired lease
/// is dead.
pub(crate) fn addressed(effect: Effect, judge: Option<&ClientId>) -> Option<(ClientId, AnswerFrame)> {
    Some(match effect {
        Effect::Reply { client, request, outcome, .. } => (client, AnswerFrame::Reply { request, outcome }),
        Effect::Subscribed { client, subscription, sequence, .. } => {
            (client, AnswerFrame::Subscribed { subscription, sequence, missed: false })
        }
        Effect::ResyncNeeded { client, subscription, sequence, .. } => {
            (client, AnswerFrame::Subscribed { subscription, sequence, missed: true })
        }
        Effect::SubscriptionRefused { client, subscription, max } => {
            (client, AnswerFrame::SubscriptionRefused { subscription, max })
        }
        Effect::Notify { client, subscription, change, .. } => (client, AnswerFrame::Change { subscription, change }),
        Effect::LeaseExpired { node, lease_until } => {
            let judge = judge?;
            (*judge, AnswerFrame::LeaseExpired { node, lease_until })
        }
        other => {
            tracing::error!(effect = ?other, "unknown effect of a shard");
            return None;
        }
    })
}
