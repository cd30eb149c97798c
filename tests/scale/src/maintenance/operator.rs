//! The random steps of the operators, within what the manual allows. A drain goes on while others act.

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

    pub(super) fn note(&mut self, step: &str, at: usize) {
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
        self.harmed_at = self.now;
        for machine in &mut self.machines {
            machine.end(&mut self.rng);
        }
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
        self.is_quiet()
            && (self.is_promised() || self.in_folders.is_empty())
            && self.known.voters.iter().enumerate().all(is_whole)
    }

    /// Whether no node is drained, and no disk has failed.
    fn is_quiet(&self) -> bool {
        self.machines.iter().all(|machine| machine.drain.is_none() && !machine.has_failed_disk)
    }

    fn stop(&mut self, at: usize) -> Checked {
        self.note("stop", at);
        self.machines[at].drain = None;
        self.begin_end(at);
        self.harmed_at = self.now + 1_000;
        self.until("a node does not end", |site| site.machines[at].phase == Phase::Off)?;
        self.harmed_at = self.now;
        Ok(())
    }

    /// The model of the orderly end of a node.
    pub(super) fn begin_end(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if machine.has_folder && self.wrong != Some(WrongRule::FoldersIgnored) || !machine.has_replica() {
            machine.hand_leaderships_over();
            machine.ends_at = Some(self.now);
        } else {
            machine.phase = Phase::HandingOver;
            machine.ends_at = Some(self.now + 1_000);
        }
    }

    /// Takes one step, unless the chosen one is not allowed now.
    pub(super) fn maintain(&mut self, folders_per_mille: u64) -> Checked {
        let at = self.rng.index(self.machines.len());
        let is_off = self.machines[at].phase == Phase::Off;
        let is_promised = self.is_promised();
        // Until the control store is in folders, it needs running nodes.
        let has_heir = (0..self.machines.len()).any(|other| other != at && self.is_registered(other));
        let may_stop = is_promised || (has_heir && !self.machines[at].has_folder);
        match self.rng.below(13) {
            0 if self.machines.len() < MACHINES_MAX => self.add_machine(folders_per_mille)?,
            1 if is_promised => {
                self.lose_power();
                if self.rng.chance(700) {
                    self.restart_folders()?;
                }
            }
            2 | 3 if self.survives_a_loss() => {
                self.note("new disk", at);
                self.harmed_at = self.now;
                self.machines[at] = Machine::new(self.machines[at].has_folder, self.shards);
                self.start(at)?;
            }
            _ if is_off => self.start(at)?,
            4 if is_promised || self.survives_a_loss() => {
                self.note("kill", at);
                self.harmed_at = self.now;
                self.machines[at].end(&mut self.rng);
            }
            5 | 6 if may_stop && (is_promised || self.is_quiet()) => self.stop(at)?,
            _ if self.machines[at].ends_at.is_some() => {}
            7 if self.machines[at].drain.is_some() => {
                self.note("cancel the drain", at);
                self.machines[at].drain = None;
            }
            7..=10 if may_stop => {
                let second = self.rng.index(self.machines.len());
                let may_both = self.is_registered(second) && (is_promised || !self.machines[second].has_folder);
                for at in [at, if may_both { second } else { at }] {
                    self.note("drain", at);
                    self.machines[at].drain.get_or_insert(0);
                }
            }
            11 | 12 if self.machines[at].has_failed_disk => {
                self.note("repair", at);
                self.machines[at].open_written()?;
            }
            11 | 12 if self.survives_a_loss() => {
                self.note("failed disk", at);
                self.harmed_at = self.now;
                self.machines[at].fail_disk(&mut self.rng);
            }
            _ => {}
        }
        Ok(())
    }
}
