//! Whether the state of an activation is [carried](crate::entity::host::carried), and how the next activation gets it.

use std::{any::Any, sync::atomic::Ordering};

use super::Activation;
use crate::entity::{host::carried::Carried, warning::warn};

impl Activation {
    fn carried(&self) -> &Carried {
        &self.host.partitions[usize::from(self.address.partition())].carried
    }

    /// Decides whether the state is carried, when a move or a drain passivates the entity.
    pub(super) fn on_release(&self) {
        let settings = self.class.settings();
        if !self.host.is_routed() || settings.carried.is_none() {
            return;
        }
        // With each of these obstacles, a class may rely on a new state from its constructor. For example, a hook may add a count to a
        // database.
        let obstacle = if settings.is_movable {
            None
        } else if self.class.has_stopping_hook {
            Some("the hook `stopping`")
        } else if self.cell.has_timers_beyond_life() {
            Some("timers that `started` has not set")
        } else {
            settings.obstacle
        };
        match obstacle {
            Some(obstacle) => self.carried().leave_behind(
                self.class.name,
                &format!("they have {obstacle}; the option `movable` carries such states"),
            ),
            None => self.is_carried.store(true, Ordering::Release),
        }
    }

    /// Runs user code.
    pub(super) fn carry(&self, state: &dyn Any) {
        let settings = self.class.settings();
        let is_carried = self.is_carried.load(Ordering::Acquire) && !self.must_stop.load(Ordering::Acquire);
        if is_carried && let Some(codec) = settings.carried {
            match codec.encode(state) {
                Ok(bytes) => self.carried().keep(&self.address, bytes, settings.idle_timeout),
                Err(error) => self.carried().leave_behind(self.class.name, &error.to_string()),
            }
        }
    }

    /// Runs user code.
    pub(super) fn take_carried(&self) -> Option<Box<dyn Any>> {
        let Self { host, address, .. } = self;
        if !host.is_routed() {
            return None;
        }
        let codec = self.class.settings().carried;
        let warn_of_loss = |error: &dyn std::fmt::Display| {
            warn(|| format!("{address} starts without its state from before a move: {error}"))
        };
        if codec.is_some()
            && !self.carried().is_loaded()
            && let Err(error) = host.patiently(|| host.tenure(address.partition()))
        {
            self.carried().skip_load();
            warn_of_loss(&error);
        }
        // Take the state even if this build cannot use it, since the state is out of date from now on.
        let bytes = self.carried().take(host, address)?;
        let codec = codec?;
        match (codec.load)(&bytes) {
            Ok(state) => Some(state),
            Err(error) => {
                warn_of_loss(&error);
                None
            }
        }
    }
}
