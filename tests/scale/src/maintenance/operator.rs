//! The random steps of an operator, within what the manual allows.

use actinic_gcs::replica::Addresses;

use super::{
    machine::{Machine, Phase},
    Checked, Site, WrongRule,
};

const MACHINES_MAX: usize = 8;

impl Site {
    pub(super) fn add_machine(&mut self, folders_per_mille: u64) -> Checked {
        self.machines.push(Machine::new(self.rng.chance(folders_per_mille), self.shards));
        self.start(self.machines.len() - 1)
    }

    fn note(&mut self, step: &str, at: usize) {
        self.history.push(format!("{}: {step} {at}", self.now));
    }

    fn start(&mut self, at: usize) -> Checked {
        self.note("start", at);
        let machine = &mut self.machines[at];
        machine.start(&mut self.rng)?;
        self.in_folders.extend(machine.has_folder.then(|| machine.id()));
        Ok(())
    }

    pub(super) fn restart_folders(&mut self) -> Checked {
        for at in 0..self.machines.len() {
            if self.machines[at].has_folder && self.machines[at].phase == Phase::Off {
                self.start(at)?;
                (0..self.rng.below(40)).try_for_each(|_| self.tick())?;
            }
        }
        Ok(())
    }

    pub(super) fn lose_power(&mut self) {
        self.history.push(format!("{}: power loss", self.now));
        self.machines.iter_mut().for_each(|machine| machine.end(&mut self.rng));
    }

    /// The number of listed voters on running nodes other than this one.
    fn other_voters(&self, at: usize, voters: &Addresses) -> usize {
        let others = (0..self.machines.len()).filter(|other| *other != at && self.is_registered(*other));
        others.filter(|other| voters.contains_key(&self.machines[*other].id())).count()
    }

    /// Whether `status --check` passes, and `status` says that the loss of any one node would be survived.
    fn survives_a_loss(&self) -> bool {
        let is_whole = |(shard, voters): (usize, &Addresses)| {
            voters.len() >= 3 && self.other_voters(usize::MAX, voters) == voters.len() && self.leader(shard).is_some()
        };
        (self.is_promised() || self.in_folders.is_empty()) && self.known.voters.iter().enumerate().all(is_whole)
    }

    /// Whether the drain of this node can complete.
    fn can_spare(&self, at: usize) -> bool {
        self.known.voters.iter().all(|voters| self.other_voters(at, voters) > voters.len() / 2)
    }

    fn stop(&mut self, step: &str, at: usize) -> Checked {
        self.note(step, at);
        let keeps_vote = self.machines[at].has_folder && self.wrong != Some(WrongRule::FoldersIgnored);
        if keeps_vote {
            self.machines[at].hand_leaderships_over();
            self.tick()?;
        } else if self.machines[at].has_replica() {
            self.machines[at].phase = Phase::HandingOver;
            // The node ends after its time limit, too.
            let limit = self.now + 1_000;
            self.until("a node does not end", |site| site.machines[at].phase == Phase::Off || site.now > limit)?;
        }
        self.machines[at].end(&mut self.rng);
        Ok(())
    }

    /// Takes one step, unless the chosen one is not allowed now.
    pub(super) fn maintain(&mut self, folders_per_mille: u64) -> Checked {
        let at = self.rng.index(self.machines.len());
        let is_off = self.machines[at].phase == Phase::Off;
        let is_promised = self.is_promised();
        // Until the control store is in folders, it needs running nodes.
        let has_heir = (0..self.machines.len()).any(|other| other != at && self.is_registered(other));
        let may_stop = is_promised || (has_heir && !self.machines[at].has_folder);
        match self.rng.below(10) {
            0 if self.machines.len() < MACHINES_MAX => self.add_machine(folders_per_mille)?,
            1 if is_promised => {
                self.lose_power();
                if self.rng.chance(700) {
                    self.restart_folders()?;
                }
            }
            2 | 3 if self.survives_a_loss() => {
                self.note("new disk", at);
                self.machines[at] = Machine::new(self.machines[at].has_folder, self.shards);
                self.start(at)?;
            }
            _ if is_off => self.start(at)?,
            4 if is_promised || self.survives_a_loss() => {
                self.note("kill", at);
                self.machines[at].end(&mut self.rng);
            }
            5 | 6 if may_stop => self.stop("stop", at)?,
            7..=9 if may_stop && self.can_spare(at) => {
                self.stop("drain", at)?;
                (0..self.rng.below(80)).try_for_each(|_| self.tick())?;
                self.start(at)?;
            }
            _ => {}
        }
        Ok(())
    }
}
