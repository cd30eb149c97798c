//! A worker that hosts an actor. The state is the list of the calls that have run, and a call returns its position.

use actinic_actors::{
    core_worker::held_answers::core::HeldAnswers,
    protocol::{
        ActorNotice, ActorRequest, HostActor, LeaseId, NodeToWorker, ProcessId, SavedAnswer, SavedAnswers, StateUpdate,
    },
    supervision::Exit,
};
use actinic_gcs::{ActorId, NodeId, TaskId, WorkerId};
use bytes::Bytes;

use super::{network::Message, Bug, World};

/// The caller, the call and its position.
type Answer = (ProcessId, TaskId, u64);

#[derive(Default)]
pub(super) struct Host(Option<Hosted>);

struct Hosted {
    actor: ActorId,
    lease: LeaseId,
    incarnation: u32,
    managing_node: NodeId,
    is_detached: bool,
    checkpoint_every: Option<u32>,
    state: Vec<TaskId>,
    /// The number of calls in the log, and of calls in this host.
    logged: u32,
    calls: u64,
    held: HeldAnswers<Answer>,
    answered: SavedAnswers,
    /// The updates that the managing node has not confirmed.
    unsaved: Vec<(u64, StateUpdate)>,
}

fn encode(calls: &[TaskId]) -> Bytes {
    calls.iter().flat_map(|call| call.0.to_le_bytes()).collect()
}

fn decode(bytes: &[u8]) -> impl Iterator<Item = TaskId> + '_ {
    bytes.as_chunks().0.iter().map(|call| TaskId(u128::from_le_bytes(*call)))
}

impl Hosted {
    fn new(host: HostActor, bug: Option<Bug>) -> Self {
        let HostActor { new, managing_node, lease, incarnation, checkpoint, mut log, answers, .. } = host;
        if bug == Some(Bug::ReplayOutOfOrder) {
            log.reverse();
        }
        let mut answered = SavedAnswers::default();
        for answer in answers.into_iter().filter(|_| bug != Some(Bug::RepeatedCallRuns)) {
            answered.add(answer);
        }
        Self {
            actor: new.spec.id,
            lease,
            incarnation,
            managing_node,
            is_detached: new.owner.is_manager(),
            checkpoint_every: new.spec.checkpoint_every,
            state: checkpoint.iter().chain(&log).flat_map(|bytes| decode(bytes)).collect(),
            logged: log.len() as u32,
            calls: 0,
            held: HeldAnswers::new(),
            answered,
            unsaved: Vec::new(),
        }
    }

    /// Runs a call. Returns the request that saves it.
    fn run(&mut self, caller: ProcessId, call: TaskId, checkpoint_every: u32) -> ActorRequest {
        self.held.on_answer(call, (caller, call, self.state.len() as u64));
        self.state.push(call);
        self.calls += 1;
        self.held.on_call_ended(call, Some(self.calls));
        let update = if self.logged + 1 < checkpoint_every {
            self.logged += 1;
            StateUpdate::Call { position: self.logged - 1, call: encode(&[call]) }
        } else {
            self.logged = 0;
            self.unsaved = Vec::new();
            StateUpdate::Checkpoint(encode(&self.state))
        };
        self.unsaved.push((self.calls, update.clone()));
        let mut answers = Vec::new();
        self.held.on_checkpoint(self.calls, |(_, call, position)| {
            answers.push(SavedAnswer { call: *call, outcomes: position.to_le_bytes().to_vec().into() });
        });
        for answer in &answers {
            self.answered.add(answer.clone());
        }
        ActorRequest::Checkpoint {
            actor: self.actor,
            lease: self.lease,
            calls: self.calls,
            updates: vec![update],
            answers,
        }
    }
}

impl World {
    /// The state of an actor in a worker.
    pub(super) fn state_at(&self, host: ProcessId) -> Option<&[TaskId]> {
        self.hosts.get(&host)?.0.as_ref().map(|hosted| &hosted.state[..])
    }

    /// The lease of an actor's latest incarnation.
    pub(super) fn latest_lease(&self, actor: ActorId) -> Option<LeaseId> {
        let all = self.hosts.values().filter_map(|host| host.0.as_ref()).filter(|hosted| hosted.actor == actor);
        all.max_by_key(|hosted| hosted.incarnation).map(|hosted| hosted.lease)
    }

    pub(super) fn at_host(&mut self, me: ProcessId, from: ProcessId, message: Message) {
        let bug = self.bug;
        let Some(Host(slot)) = self.hosts.get_mut(&me) else { return };
        let mut requests = Vec::new();
        let mut answers = Vec::new();
        let hosted = match (message, slot.as_mut()) {
            (Message::Closed, _) => return self.end_process(me),
            (Message::FromNode(NodeToWorker::Host(host)), _) => {
                requests.push(ActorRequest::Up(host.new.spec.id, host.lease));
                slot.insert(Hosted::new(*host, bug))
            }
            (_, None) => return,
            (Message::Call { call, is_retry }, Some(hosted)) => {
                match hosted.answered.of(call).and_then(|saved| saved.first_chunk()).filter(|_| is_retry) {
                    _ if is_retry && hosted.held.contains(call) => {}
                    Some(position) => {
                        answers.push((from, call, u64::from_le_bytes(*position)));
                        self.counts.repeated += 1;
                    }
                    None => match hosted.checkpoint_every {
                        Some(every) => requests.push(hosted.run(from, call, every)),
                        None => {
                            answers.push((from, call, hosted.state.len() as u64));
                            hosted.state.push(call);
                        }
                    },
                }
                if bug == Some(Bug::EarlyAnswer) {
                    answers.extend(hosted.held.on_saved(hosted.calls));
                }
                hosted
            }
            (Message::FromNode(frame), Some(hosted)) => {
                let actor = hosted.actor;
                let lease = hosted.lease;
                match frame {
                    NodeToWorker::CheckpointSaved { calls, .. } => {
                        hosted.unsaved.retain(|(number, _)| *number > calls);
                        answers = hosted.held.on_saved(calls);
                    }
                    NodeToWorker::TakeOver { .. } => {
                        hosted.managing_node = me.node;
                        requests.push(ActorRequest::Up(actor, lease));
                        let updates = hosted.unsaved.iter().map(|(_, update)| update.clone()).collect();
                        let answers = hosted.answered.to_vec();
                        let calls = hosted.unsaved.last().map(|(calls, _)| *calls);
                        requests.extend(calls.map(|calls| ActorRequest::Checkpoint {
                            actor,
                            lease,
                            calls,
                            updates,
                            answers,
                        }));
                    }
                    NodeToWorker::ActorNotice(_, ActorNotice::SaveState { round }) => {
                        requests.push(ActorRequest::StateSaved { actor, round, state: Ok(encode(&hosted.state)) });
                    }
                    NodeToWorker::EndActor { reason, .. } => {
                        requests.push(ActorRequest::Down { actor, lease, reason, exit: Exit::Killed, cause: None });
                    }
                    NodeToWorker::NodeDied { node, .. } if node != hosted.managing_node || hosted.is_detached => {}
                    NodeToWorker::NodeDied { .. }
                    | NodeToWorker::AbandonActor(_)
                    | NodeToWorker::ActorNotice(_, ActorNotice::Moved(_)) => {
                        return *slot = None;
                    }
                    _ => {}
                }
                hosted
            }
            _ => return,
        };
        // A host names its managing node exactly, so its requests wait for no takeover.
        let actor = hosted.actor;
        let owner = ProcessId { node: hosted.managing_node, worker: WorkerId(1) };
        for request in requests {
            self.send(me, ProcessId::manager(me.node), Message::Route { owner, actor, request });
        }
        for (caller, call, position) in answers {
            self.send(me, caller, Message::Answer { actor, call, position });
        }
    }
}
