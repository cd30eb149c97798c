//! Task specifications: the nodes of the task graph, and the lineage from which lost objects are computed again.
//!
//! A specification is immutable. Its data edges are the arguments by reference, its control edge is `parent`, and the stateful edge
//! of an actor call is `previous`.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{
    de::{SeqAccess, Visitor},
    Deserialize, Deserializer, Serialize,
};
use smallvec::SmallVec;

use super::{LabelSelector, Limit};
use crate::{ActorId, FunctionId, JobId, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId};

/// One execution of a remote function, an actor's constructor or an actor's method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The task's id, derived from its parent's id.
    pub id: TaskId,
    /// The task that submitted this one (the control edge). [`TaskId::driver`] for the driver.
    pub parent: TaskId,
    pub job: JobId,
    /// The function or method to run.
    pub function: FunctionId,
    /// The name of the function, for display.
    pub name: Arc<str>,
    #[serde(deserialize_with = "arguments")]
    pub args: SmallVec<TaskArg, 2>,
    /// The number of returned objects.
    pub num_returns: u32,
    /// The resources that the task reserves while it runs.
    pub demand: Arc<ResourceSet>,
    /// How often the task may run again after its worker or node was lost.
    pub max_retries: Limit,
    /// Whether an error or panic of the function is a reason to retry.
    pub retry_exceptions: bool,
    /// The constraint on the node.
    pub scheduling: SchedulingStrategy,
    /// Whether the task belongs to an actor.
    pub kind: TaskKind,
}

/// Decodes the arguments one by one. The decoder of `SmallVec` would reserve memory for the claimed length without checking that length.
fn arguments<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SmallVec<TaskArg, 2>, D::Error> {
    struct AsTheyCome;

    impl<'de> Visitor<'de> for AsTheyCome {
        type Value = SmallVec<TaskArg, 2>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("the arguments of a task")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut args = SmallVec::new();
            while let Some(arg) = list.next_element()? {
                args.push(arg);
            }
            Ok(args)
        }
    }

    deserializer.deserialize_seq(AsTheyCome)
}

/// The relation of a task to an actor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskKind {
    #[default]
    Plain,
    /// The constructor of an actor.
    ActorCreation { actor: ActorId },
    /// A method call.
    ActorCall {
        actor: ActorId,
        /// The number of the call among the caller's calls to this actor, from 0.
        sequence: u64,
        /// The previous call of the same caller to this actor (the stateful edge).
        previous: Option<TaskId>,
    },
}

/// An argument of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskArg {
    /// A small value, encoded.
    Inline(Bytes),
    /// An object reference.
    Object(ObjectId),
    /// A list of object references.
    Objects(Vec<ObjectId>),
}

/// The constraint on the node of a task or actor. The strategies are those of Ray.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SchedulingStrategy {
    /// The scheduler chooses the node.
    #[default]
    Default,
    /// Spread over as many nodes as possible.
    Spread,
    /// On the given node.
    NodeAffinity {
        /// The id of the node.
        node: NodeId,
        /// Whether another node is allowed if this one is not available.
        soft: bool,
    },
    /// Within a placement group.
    PlacementGroup {
        /// The id of the group.
        group: PlacementGroupId,
        /// The index of the bundle. `None` for any.
        bundle: Option<u32>,
    },
    /// On nodes with matching labels.
    // `NodeLabels` is the variant's name in stored records.
    #[serde(rename = "NodeLabels")]
    NodeLabel {
        /// Conditions that must hold.
        hard: LabelSelector,
        /// Conditions that are preferred.
        soft: LabelSelector,
    },
    /// Fallbacks for the option `label_selector`. They apply if no node has both the resources and the labels of that option. The
    /// scheduler then uses the first selector in this list that some node satisfies.
    LabelFallback(Vec<LabelSelector>),
}

impl SchedulingStrategy {
    /// The placement group, if the strategy names one.
    #[must_use]
    pub fn group(&self) -> Option<PlacementGroupId> {
        match self {
            Self::PlacementGroup { group, .. } => Some(*group),
            _ => None,
        }
    }
}

impl TaskSpec {
    /// The returned objects, in order.
    pub fn returns(&self) -> impl Iterator<Item = ObjectId> + use<> {
        let id = self.id;
        (0..self.num_returns).map(move |index| ObjectId::of_return(id, index))
    }

    /// The objects that the task needs (its data edges), in the order of the arguments, with repetitions.
    pub fn dependencies(&self) -> impl Iterator<Item = ObjectId> + '_ {
        self.args.iter().flat_map(|arg| arg.objects().iter().copied())
    }

    /// The actor that the task creates or calls.
    #[must_use]
    pub fn actor(&self) -> Option<ActorId> {
        match self.kind {
            TaskKind::Plain => None,
            TaskKind::ActorCreation { actor } | TaskKind::ActorCall { actor, .. } => Some(actor),
        }
    }
}

impl TaskArg {
    /// The objects that the argument refers to.
    #[must_use]
    pub fn objects(&self) -> &[ObjectId] {
        match self {
            Self::Inline(_) => &[],
            Self::Object(object) => std::slice::from_ref(object),
            Self::Objects(objects) => objects,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{record, testing::task};

    #[test]
    fn a_task_spec_survives_its_record() {
        let mut spec = task(7);
        spec.args.push(TaskArg::Inline(Bytes::from_static(b"\xffvalue")));
        spec.args.push(TaskArg::Objects(vec![ObjectId::of_put(spec.id, 3), ObjectId::of_return(spec.parent, 1)]));
        spec.kind = TaskKind::ActorCall { actor: ActorId(9), sequence: 4, previous: Some(TaskId(2)) };
        spec.scheduling = SchedulingStrategy::PlacementGroup { group: PlacementGroupId(5), bundle: Some(1) };
        let bytes = record::encode(&spec).unwrap();
        assert_eq!(record::decode::<TaskSpec>(&bytes).unwrap(), spec);
    }

    #[test]
    fn inline_bytes_are_encoded_as_bytes_and_not_one_by_one() {
        let mut spec = task(7);
        let before = record::encode(&spec).unwrap().len();
        spec.args.push(TaskArg::Inline(Bytes::from(vec![0xff; 1_000])));
        assert!(record::encode(&spec).unwrap().len() < before + 1_020);
    }

    #[test]
    fn data_edges_are_the_arguments_by_reference() {
        let mut spec = task(7);
        let objects: Vec<_> = (0..3).map(|index| ObjectId::of_return(spec.parent, index)).collect();
        spec.args.clear();
        spec.args.push(TaskArg::Object(objects[0]));
        spec.args.push(TaskArg::Inline(Bytes::new()));
        spec.args.push(TaskArg::Objects(objects[1..].to_vec()));
        assert_eq!(spec.dependencies().collect::<Vec<_>>(), objects);
        assert_eq!(spec.actor(), None);
    }

    #[test]
    fn returns_are_numbered_from_zero() {
        let mut spec = task(7);
        spec.num_returns = 2;
        let expected = [ObjectId::of_return(spec.id, 0), ObjectId::of_return(spec.id, 1)];
        assert_eq!(spec.returns().collect::<Vec<_>>(), expected);
    }
}
