//! Copies that a node keeps for another one that is drained, or as anchors of a lineage.

use actinic_actors_wire::protocol::{Adoption, ProcessId, StoredId};

use super::{Entry, LocalObjectPhase, LocalObjectsCore, LocalObjectsEffect};

impl LocalObjectsCore {
    /// The objects that processes of other nodes need, and of which this node may have the last copy: with owner and size in bytes.
    #[must_use]
    pub fn last_copies(&self) -> Vec<(StoredId, ProcessId, u64)> {
        let needed = |(stored, entry): (&StoredId, &Entry)| {
            // The earliest first: an owner precedes its heirs.
            let holds = |process: &ProcessId| {
                entry.holds.contains_key(process) || entry.passed.iter().any(|passed| passed.to == *process)
            };
            let holders = entry.processes.iter().copied().filter(holds);
            let mut owners = holders.chain((entry.is_kept && !entry.unneeded).then_some(entry.owner));
            Some((*stored, owners.find(|owner| owner.node != self.me)?, entry.bytes))
        };
        self.entries.iter().filter_map(needed).collect()
    }

    /// Another node requests this one to keep a copy. After [`Adoption::Started`], the caller starts a pull that uses no shared mapping.
    pub fn on_adopt(
        &mut self,
        stored: StoredId,
        (owner, bytes): (ProcessId, u64),
        effects: &mut Vec<LocalObjectsEffect>,
    ) -> Adoption {
        let is_primary = self.is_primary(stored);
        match self.entries.get_mut(&stored) {
            _ if is_primary || self.gone.contains(&owner) => Adoption::Done,
            Some(Entry { borrowed: Some(_), .. }) => Adoption::Mapped,
            Some(Entry { phase: LocalObjectPhase::Sealed, .. }) => {
                self.keep(stored, effects);
                Adoption::Done
            }
            Some(entry) => {
                entry.is_adopted = true;
                Adoption::Pulling
            }
            None => {
                let mut entry = Entry { is_adopted: true, ..Entry::new(LocalObjectPhase::Pulling, owner, bytes) };
                self.indices.on_process(stored, &mut entry, owner);
                self.entries.insert(stored, entry);
                Adoption::Started
            }
        }
    }
}
