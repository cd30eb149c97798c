//! A worker that hosts an actor. The state is the list of the calls that have run, and a call returns its position.

use std::collections::VecDeque;

use actinic_actors::{
    core_worker::held_answers::core::{HeldAnswers, Unconfirmed},
    protocol::{
        ActorNotice, ActorRequest, CallStamp, Found, HostActor, LeaseId, NodeToWorker, ProcessId, SavedAnswer,
        SavedAnswers, StateUpdate,
    },
    supervision::Exit,
};
use actinic_gcs::{ActorId, NodeId, TaskId, WorkerId};
use bytes::Bytes;

use super::{network::Message, Bug, Pressure, World};

/// The caller, the call and its position, if that is known.
type Answer = (ProcessId, TaskId, Option<u64>);

/// The size of each answer of some actors. With small bounds, eight of these are saved.
const LARGE_ANSWER_BYTES: usize = 8 << 10;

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
    mailbox: VecDeque<(ProcessId, TaskId)>,
    answer_bytes: usize,
    held: HeldAnswers<Answer>,
    unconfirmed: Unconfirmed,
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

/// The low bits of an id grow with each call of its caller.
fn stamp_of(caller: ProcessId, call: TaskId) -> Option<CallStamp> {
    Some(CallStamp { caller, sent_us: call.0 as u64 })
}

impl Hosted {
    fn new(host: HostActor, bug: Option<Bug>, has_large_answers: bool) -> Self {
        let HostActor { new, managing_node, lease, incarnation, checkpoint, mut log, answers, .. } = host;
        if bug == Some(Bug::ReplayOutOfOrder) {
            log.reverse();
        }
        let answered = if bug == Some(Bug::RepeatedCallRuns) { SavedAnswers::default() } else { answers };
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
            mailbox: VecDeque::new(),
            answer_bytes: if has_large_answers { LARGE_ANSWER_BYTES } else { size_of::<u64>() },
            held: HeldAnswers::new(),
            unconfirmed: Unconfirmed::default(),
            answered,
            unsaved: Vec::new(),
        }
    }

    /// Runs a call. Returns the request that saves it.
    fn run(&mut self, caller: ProcessId, call: TaskId, checkpoint_every: u32) -> ActorRequest {
        self.held.on_answer(call, (caller, call, Some(self.state.len() as u64)));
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
        let mut answers = SavedAnswers::default();
        self.held.on_checkpoint(self.calls, |&(caller, call, position)| {
            let mut outcomes = position.unwrap_or_default().to_le_bytes().to_vec();
            outcomes.resize(self.answer_bytes, 0);
            answers.add(SavedAnswer { call, outcomes: outcomes.into(), stamp: stamp_of(caller, call) });
        });
        self.answered.append(answers.clone());
        self.unconfirmed.on_update(self.calls, &update, &answers);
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
        let has_large_answers = self.pressure == Pressure::LargeAnswers;
        let Some(Host(slot)) = self.hosts.get_mut(&me) else { return };
        let mut requests = Vec::new();
        let mut answers = Vec::new();
        let hosted = match (message, slot.as_mut()) {
            (Message::Closed, _) => return self.end_process(me),
            (Message::FromNode(NodeToWorker::Host(host)), _) => {
                requests.push(ActorRequest::Up(host.new.spec.id, host.lease));
                slot.insert(Hosted::new(*host, bug, has_large_answers))
            }
            (_, None) => return,
            (Message::Call { call, is_retry }, Some(hosted)) => {
                let found = if is_retry { hosted.answered.find(call, stamp_of(from, call)) } else { Found::New };
                match found {
                    _ if is_retry && (hosted.held.contains(call) || hosted.mailbox.contains(&(from, call))) => {}
                    Found::Answered(saved) => {
                        answers.push((from, call, saved.first_chunk().map(|position| u64::from_le_bytes(*position))));
                        self.counts.repeated += 1;
                    }
                    Found::Forgotten if bug != Some(Bug::ForgottenCallRuns) => {
                        answers.push((from, call, None));
                        self.counts.unknown += 1;
                    }
                    Found::Forgotten | Found::New => hosted.mailbox.push_back((from, call)),
                }
                hosted
            }
            (Message::FromNode(frame), Some(hosted)) => {
                let actor = hosted.actor;
                let lease = hosted.lease;
                match frame {
                    NodeToWorker::CheckpointSaved { calls, .. } => {
                        hosted.unsaved.retain(|(number, _)| *number > calls);
                        hosted.unconfirmed.on_saved(calls);
                        answers = hosted.held.on_saved(calls);
                    }
                    NodeToWorker::TakeOver { .. } => {
                        hosted.managing_node = me.node;
                        requests.push(ActorRequest::Up(actor, lease));
                        let updates = hosted.unsaved.iter().map(|(_, update)| update.clone()).collect();
                        let answers = hosted.answered.clone();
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
        while !hosted.unconfirmed.is_full()
            && let Some((caller, call)) = hosted.mailbox.pop_front()
        {
            if let Some(every) = hosted.checkpoint_every {
                requests.push(hosted.run(caller, call, every));
            } else {
                answers.push((caller, call, Some(hosted.state.len() as u64)));
                hosted.state.push(call);
            }
        }
        if bug == Some(Bug::EarlyAnswer) {
            answers.extend(hosted.held.on_saved(hosted.calls));
        }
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
