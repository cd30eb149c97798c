//! The periodic ticks of a component. They slow down while the component has no work, because an idle node spends most of its
//! processor time on waking up.

use std::time::Duration;

use actix::{Actor, AsyncContext, Context, SpawnHandle};

/// The period of the ticks without work. It is a little over half a second, so that a check that runs twice a second is due at every
/// tick, despite jitter.
pub const IDLE_PERIOD: Duration = Duration::from_millis(520);

/// The timer of a component's ticks, with its period. `None` until the ticks start.
#[derive(Default)]
pub struct Ticks(Option<(SpawnHandle, Duration)>);

impl Ticks {
    pub fn is_slow(&self) -> bool {
        matches!(self.0, Some((_, IDLE_PERIOD)))
    }
}

pub trait Ticking: Actor<Context = Context<Self>> {
    const PERIOD: Duration;

    fn ticks(&mut self) -> &mut Ticks;
    fn is_busy(&self) -> bool;
    fn on_tick(&mut self, ctx: &mut Context<Self>);

    fn start_ticks(&mut self, ctx: &mut Context<Self>) {
        let period = if self.is_busy() { Self::PERIOD } else { IDLE_PERIOD };
        let timer = ctx.run_interval(period, |this, ctx| {
            this.on_tick(ctx);
            // The period is wrong if the ticks are slow while there is work, or fast while there is none.
            let has_wrong_period = this.ticks().is_slow() == this.is_busy();
            if has_wrong_period {
                this.start_ticks(ctx);
            }
        });
        let replaced = self.ticks().0.replace((timer, period));
        if let Some((former_timer, _)) = replaced {
            ctx.cancel_future(former_timer);
        }
    }

    /// Call this after each event that can bring work. It only speeds the ticks up. Slowing down is left to the next tick, so that frequent
    /// changes cannot postpone that tick for ever.
    fn hasten_ticks(&mut self, ctx: &mut Context<Self>) {
        if self.ticks().is_slow() && self.is_busy() {
            self.start_ticks(ctx);
        }
    }
}
