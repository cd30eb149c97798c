//! Adoption: this node keeps a copy of an object, at the request of the owner or of a draining node.

use actinic_actors_wire::protocol::{Adoption, ProcessId, StoredId};

use super::{Entry, LocalObjectPhase, LocalObjectsCore, LocalObjectsEffect};

impl LocalObjectsCore {
    /// The objects that processes of other nodes need, if this node may have the last copy. Each comes with its owner and size in bytes.
    #[must_use]
    pub fn last_copies(&self) -> Vec<(StoredId, ProcessId, u64)> {
        let mut copies = Vec::new();
        for (stored, entry) in &self.entries {
            if let Some(owner) = self.remote_owner(entry) {
                copies.push((*stored, owner, entry.bytes));
            }
        }
        copies
    }

    /// The process of another node that needs an object. Among several holders the earliest is chosen, since an owner precedes its heirs.
    fn remote_owner(&self, entry: &Entry) -> Option<ProcessId> {
        for process in &entry.processes {
            let holds = entry.holds.contains_key(process) || entry.passed.iter().any(|passed| passed.to == *process);
            if holds && process.node != self.me {
                return Some(*process);
            }
        }
        let is_kept_for_owner = entry.is_kept && !entry.unneeded;
        if is_kept_for_owner && entry.owner.node != self.me {
            Some(entry.owner)
        } else {
            None
        }
    }

    /// Another node requests this node to keep a copy. After [`Adoption::Started`], the caller starts a pull that uses no shared mapping.
    pub fn on_adopt(
        &mut self,
        stored: StoredId,
        (owner, bytes): (ProcessId, u64),
        effects: &mut Vec<LocalObjectsEffect>,
    ) -> Adoption {
        if self.is_primary(stored) || self.gone.contains(&owner) {
            return Adoption::Done;
        }
        match self.entries.get_mut(&stored) {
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
