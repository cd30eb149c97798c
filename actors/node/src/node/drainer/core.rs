//! The core of the drainer: chooses the nodes that adopt objects, and decides when the node may end.
//!
//! Invariant: the node ends only if each of its needed objects has a copy on a connected node that is not draining, and the control
//! store has permitted the node to leave.

use actinic_actors_base::sorted::{OrderBy, SortedMap, SortedSet};
use actinic_actors_wire::protocol::{Adoption, DrainMessage, LeaseId, ProcessId, StoredId};
use actinic_gcs::{JobId, NodeId};

use crate::node::gcs_membership::core::Hindrance;

/// The number of objects that other nodes are requested to adopt at one tick.
const ADOPTING_MAX: usize = 1_024;
/// The number of obstacles in a report.
const OBSTACLES_MAX: usize = 20;
/// Ticks between two announcements of the drain.
const ANNOUNCE_TICKS: u64 = 10;
/// The node ends after this many surveys in a row without obstacles. One survey can miss work that passes between two components.
const CLEAR_SURVEYS_MIN: u32 = 3;
/// After this many clear surveys, the node ends even if a requester of the drain has not acknowledged its completion.
const CLEAR_SURVEYS_MAX: u32 = 30;

/// An object with its owner and its size in bytes.
pub type NeededObject = (StoredId, ProcessId, u64);

/// Whether the control store lets the node leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leave {
    /// The permit was not requested, or the request has no result. No hindrance is known.
    #[default]
    NotRequested,
    Hindered(Hindrance),
    Permitted,
}

/// What the components of a node still have.
#[derive(Default)]
pub struct Survey {
    /// The leases, and the bundles of placement groups. Each entry has a description for users. Not every entry has a lease id.
    pub leases: Vec<(Option<LeaseId>, String)>,
    pub workers: usize,
    /// Objects of which this node may have the last copy.
    pub objects: Vec<NeededObject>,
    /// Managed actors that no other node could take over now.
    pub actors: usize,
    /// Jobs with a driver on this node.
    pub jobs: Vec<JobId>,
    /// Other connected nodes.
    pub nodes: Vec<NodeId>,
    pub leave: Leave,
    /// The submissions that run here.
    pub submissions: Vec<u64>,
    /// Whether any lease is for tasks.
    pub runs_tasks: bool,
    /// Whether the node must end in any case. It then does not wait for further nodes to join.
    pub is_terminating: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum DrainEffect {
    /// Tell the components of this node whether a node is draining.
    Avoid(NodeId, bool),
    /// Tell all other nodes whether this node is draining.
    Announce(bool),
    /// Request a node to keep a copy.
    Adopt(NodeId, NeededObject),
    /// Tell the actor manager whether the node may end at any moment.
    Leaving(bool),
    /// Put the obstacles of the drain into the node's load report.
    Report(Vec<String>),
    Send(NodeId, DrainMessage),
    /// Notify the waiting tools that another node has completed its drain.
    Confirm(NodeId),
    End,
}

pub struct DrainerCore {
    me: NodeId,
    draining: SortedSet<NodeId>,
    /// Other nodes that have requested the drain, until they acknowledge its completion.
    requesters: SortedSet<NodeId>,
    /// The node that adopts each object, and its last reply.
    adopters: SortedMap<StoredId, (NodeId, Option<Adoption>)>,
    /// Why actors have not moved.
    staying: SortedMap<LeaseId, String>,
    /// Counts the choices of an adopter, so that all nodes take turns.
    turn: usize,
    ticks: u64,
    clear_surveys: u32,
    /// Whether the last survey has found nothing left, and the node needs the permit to leave.
    is_ready: bool,
    /// Whether the node has begun to end.
    has_ended: bool,
}

impl DrainerCore {
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        let draining = SortedSet::new();
        let adopters = SortedMap::new();
        let staying = SortedMap::new();
        Self {
            me,
            draining,
            requesters: SortedSet::new(),
            adopters,
            staying,
            turn: 0,
            ticks: 0,
            clear_surveys: 0,
            is_ready: false,
            has_ended: false,
        }
    }

    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining.contains(&self.me)
    }

    /// Whether the node lacks only the permit to leave.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_draining() && self.is_ready
    }

    /// Whether the node may end at any moment.
    fn is_leaving(&self) -> bool {
        self.clear_surveys > 0 || self.has_ended
    }

    pub fn on_message(&mut self, from: NodeId, message: DrainMessage, effects: &mut Vec<DrainEffect>) {
        match message {
            // Too late to cancel the drain: other nodes would move their work to a node that is ending.
            DrainMessage::Request(false) if self.has_ended => {}
            DrainMessage::Request(is_on) => {
                self.set_draining(self.me, is_on, effects);
                self.clear_surveys = 0;
                effects.push(DrainEffect::Leaving(self.is_leaving()));
                if from != self.me {
                    self.requesters.insert(from);
                }
                effects.push(DrainEffect::Announce(is_on));
            }
            DrainMessage::Completed => {
                effects.extend([DrainEffect::Confirm(from), DrainEffect::Send(from, DrainMessage::CompletionSeen)]);
            }
            DrainMessage::CompletionSeen => {
                let was_requester = self.requesters.remove(&from);
                let is_last = was_requester && self.requesters.is_empty();
                if is_last && self.clear_surveys >= CLEAR_SURVEYS_MIN {
                    self.end(effects);
                }
            }
            DrainMessage::IsDraining(is_on) => self.set_draining(from, is_on, effects),
            DrainMessage::ActorStays(lease, why) => {
                self.staying.insert(lease, why);
            }
            DrainMessage::Adopted(stored, reply) => {
                let Some((adopter, last_reply)) = self.adopters.get_mut(&stored) else { return };
                if *adopter != from {
                    return;
                }
                // A second start means that a pull has failed. The adopter is then chosen anew, since another node may have more room.
                let is_second_start = reply == Adoption::Started && last_reply.is_some();
                if reply == Adoption::Mapped || is_second_start {
                    self.adopters.remove(&stored);
                } else {
                    *last_reply = Some(reply);
                }
            }
        }
    }

    fn set_draining(&mut self, node: NodeId, is_on: bool, effects: &mut Vec<DrainEffect>) {
        let has_changed = if is_on { self.draining.insert(node) } else { self.draining.remove(&node) };
        if has_changed {
            effects.push(DrainEffect::Avoid(node, is_on));
        }
    }

    pub fn on_survey(&mut self, survey: &Survey, effects: &mut Vec<DrainEffect>) {
        if !self.is_draining() {
            return;
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(ANNOUNCE_TICKS) {
            effects.push(DrainEffect::Announce(true));
        }
        let objects_without_copy = self.request_adoptions(survey, effects);
        let mut obstacles = self.obstacles(survey, objects_without_copy);
        let is_empty = obstacles.is_empty();
        let is_last = self.is_last(survey);
        self.is_ready = is_empty && !is_last;
        let may_leave = is_last
            || match survey.leave {
                Leave::Permitted => true,
                Leave::NotRequested => false,
                Leave::Hindered(hindrance) => survey.is_terminating && !hindrance.is_worth_waiting(),
            };
        if !may_leave && let Leave::Hindered(hindrance) = survey.leave {
            obstacles.insert(0, explain(hindrance));
        }
        self.clear_surveys = if is_empty && may_leave { self.clear_surveys + 1 } else { 0 };
        effects.push(DrainEffect::Leaving(self.is_leaving()));
        effects.push(DrainEffect::Report(obstacles));
        if self.clear_surveys >= CLEAR_SURVEYS_MIN {
            if self.clear_surveys >= CLEAR_SURVEYS_MAX {
                self.requesters.clear();
            } else {
                self.requesters.retain(|node| survey.nodes.contains(node));
            }
            effects.extend(self.requesters.iter().map(|node| DrainEffect::Send(*node, DrainMessage::Completed)));
            if self.requesters.is_empty() {
                self.end(effects);
            }
        }
    }

    fn end(&mut self, effects: &mut Vec<DrainEffect>) {
        self.has_ended = true;
        effects.push(DrainEffect::End);
    }

    /// Requests other nodes to adopt the objects that have no copy elsewhere. Returns the number of such objects.
    fn request_adoptions(&mut self, survey: &Survey, effects: &mut Vec<DrainEffect>) -> usize {
        let mut candidates: Vec<NodeId> =
            survey.nodes.iter().filter(|node| !self.draining.contains(node)).copied().collect();
        candidates.order();
        let mut earlier_adopters = std::mem::take(&mut self.adopters);
        let mut missing = 0;
        for object in &survey.objects {
            let (stored, ..) = *object;
            let mut adopter =
                earlier_adopters.remove(&stored).filter(|(node, _)| candidates.binary_search(node).is_ok());
            let has_copy = matches!(adopter, Some((_, Some(Adoption::Done))));
            if !has_copy {
                missing += 1;
                if missing <= ADOPTING_MAX && !candidates.is_empty() {
                    let (node, _) = adopter.get_or_insert_with(|| {
                        self.turn += 1;
                        (candidates[self.turn % candidates.len()], None)
                    });
                    effects.push(DrainEffect::Adopt(*node, *object));
                }
            }
            if let Some(adopter) = adopter {
                self.adopters.insert(stored, adopter);
            }
        }
        missing
    }

    /// Whether the node must end, and no other node stays.
    fn is_last(&self, survey: &Survey) -> bool {
        survey.is_terminating && survey.nodes.iter().all(|node| self.draining.contains(node))
    }

    /// Describes what the drain still waits for. Also removes the entries of `staying` whose leases have ended.
    fn obstacles(&mut self, survey: &Survey, objects: usize) -> Vec<String> {
        let mut obstacles = Vec::new();
        if self.is_last(survey) {
            if survey.runs_tasks {
                obstacles.push("tasks are running".to_owned());
            }
            return obstacles;
        }
        obstacles.extend(survey.submissions.iter().map(|id| format!("submission s{id} runs on this node")));
        obstacles
            .extend(survey.jobs.iter().map(|job| format!("the driver of job {} is connected to this node", job.0)));
        if objects > 0 {
            obstacles.push(format!("{objects} objects have no copy on another node"));
        }
        let leases: SortedSet<LeaseId> = survey.leases.iter().filter_map(|(lease, _)| *lease).collect();
        self.staying.retain(|lease, _| leases.contains(lease));
        for (lease, text) in survey.leases.iter().take(OBSTACLES_MAX) {
            let why_it_stays = lease.and_then(|lease| self.staying.get(&lease));
            obstacles.push(why_it_stays.unwrap_or(text).clone());
        }
        // Workers and managed actors are reported only when no other obstacle is left, since the other obstacles explain them.
        if obstacles.is_empty() && survey.workers > 0 {
            obstacles.push(format!("{} workers own objects, actors or timers that are in use", survey.workers));
        }
        if obstacles.is_empty() && survey.actors > 0 {
            obstacles.push(format!("{} actors that this node manages are starting or being saved", survey.actors));
        }
        obstacles.truncate(OBSTACLES_MAX);
        obstacles
    }
}

fn explain(hindrance: Hindrance) -> String {
    const LOSS: &str = "the control store would lose its majority";
    match hindrance {
        Hindrance::OtherLeaves(node) => format!("{LOSS}, since node {} leaves first", node.short()),
        Hindrance::VotersChange => "the voters of the control store are changing".to_owned(),
        Hindrance::NoMajority | Hindrance::TooFewVoters | Hindrance::UnhealthyVoters => {
            format!("{LOSS}; start a stopped node again, or add nodes first, with `--gcs-folder` if this one has it")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: StoredId = StoredId { node: NodeId(1), serial: 1 };

    /// Returns the node that is requested to adopt the object, and whether this node ends.
    fn tick(core: &mut DrainerCore, nodes: &[u128]) -> (Option<u128>, bool) {
        let objects = vec![(OBJECT, ProcessId::manager(NodeId(2)), 1)];
        let survey = Survey {
            objects,
            nodes: nodes.iter().copied().map(NodeId).collect(),
            leave: Leave::Permitted,
            ..Survey::default()
        };
        let mut effects = Vec::new();
        core.on_survey(&survey, &mut effects);
        let adopter = effects.iter().find_map(|effect| match effect {
            DrainEffect::Adopt(node, _) => Some(node.0),
            _ => None,
        });
        (adopter, effects.contains(&DrainEffect::End))
    }

    #[test]
    fn a_node_stays_until_the_requester_has_its_completion() {
        for is_acknowledged in [true, false] {
            let mut core = DrainerCore::new(NodeId(1));
            let mut effects = Vec::new();
            let survey = Survey { nodes: vec![NodeId(2)], leave: Leave::Permitted, ..Survey::default() };
            core.on_message(NodeId(2), DrainMessage::Request(true), &mut effects);
            for _ in 0..CLEAR_SURVEYS_MAX - 1 {
                core.on_survey(&survey, &mut effects);
            }
            assert!(effects.contains(&DrainEffect::Send(NodeId(2), DrainMessage::Completed)));
            assert!(!effects.contains(&DrainEffect::End));
            if is_acknowledged {
                core.on_message(NodeId(2), DrainMessage::CompletionSeen, &mut effects);
            } else {
                core.on_survey(&survey, &mut effects);
            }
            assert_eq!(effects.last(), Some(&DrainEffect::End));
        }
    }

    #[test]
    fn the_last_terminating_node_waits_only_for_tasks() {
        let mut core = DrainerCore::new(NodeId(1));
        let mut survey =
            Survey { jobs: vec![JobId(1)], nodes: vec![NodeId(2)], is_terminating: true, ..Survey::default() };
        assert_eq!(core.obstacles(&survey, 0), ["the driver of job 1 is connected to this node"]);
        core.on_message(NodeId(2), DrainMessage::IsDraining(true), &mut Vec::new());
        assert!(core.obstacles(&survey, 5).is_empty());
        survey.runs_tasks = true;
        assert_eq!(core.obstacles(&survey, 5), ["tasks are running"]);
    }

    #[test]
    fn a_node_stays_until_a_lasting_node_has_its_objects() {
        let mut core = DrainerCore::new(NodeId(1));
        let send = |core: &mut DrainerCore, from, message| core.on_message(NodeId(from), message, &mut Vec::new());
        send(&mut core, 1, DrainMessage::Request(true));
        assert_eq!(tick(&mut core, &[2, 3]), (Some(3), false));
        send(&mut core, 3, DrainMessage::Adopted(OBJECT, Adoption::Mapped));
        assert_eq!(tick(&mut core, &[2, 3]), (Some(2), false));
        send(&mut core, 2, DrainMessage::Adopted(OBJECT, Adoption::Done));
        assert_eq!(tick(&mut core, &[2, 3]), (None, false));
        send(&mut core, 2, DrainMessage::IsDraining(true));
        assert_eq!(tick(&mut core, &[2, 3]), (Some(3), false));
        send(&mut core, 3, DrainMessage::Adopted(OBJECT, Adoption::Done));
        for should_end in [false, false, true] {
            let (_, has_ended) = tick(&mut core, &[2, 3]);
            assert_eq!(has_ended, should_end);
        }
    }
}
