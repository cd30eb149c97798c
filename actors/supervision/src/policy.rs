//! Settings of supervision: restart policy, limit, back-off and strategy. All functions here are pure.

use std::time::Duration;

/// How an actor ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Exit {
    /// It stopped by itself, or was stopped normally.
    Normal,
    /// It panicked, its constructor failed, or a linked actor failed. The text is for display.
    Failed(String),
    /// It was killed: by a user, or with its worker or node.
    Killed,
}

impl Exit {
    /// Whether this end is a failure, for links and for [`RestartPolicy::OnFailure`].
    #[must_use]
    pub fn is_abnormal(&self) -> bool {
        !matches!(self, Self::Normal)
    }
}

/// Whether an actor restarts after its end.
///
/// | policy      | `Normal` | `Failed` | `Killed` | in OTP      |
/// |-------------|----------|----------|----------|-------------|
/// | `Never`     | dead     | dead     | dead     | `temporary` |
/// | `OnFailure` | dead     | restart  | restart  | `transient` |
/// | `Always`    | restart  | restart  | restart  | `permanent` |
///
/// An actor is dead for any policy if it was killed through its handle, or its supervisor was stopped. A `Never` actor is also dead
/// if it was stopped because the failure of a sibling restarts the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum RestartPolicy {
    /// The actor never restarts.
    Never,
    /// The actor restarts unless it ended normally.
    #[default]
    OnFailure,
    /// The actor always restarts.
    Always,
}

impl RestartPolicy {
    /// Whether an actor with this policy restarts after `exit`, within its limit.
    #[must_use]
    pub fn restarts(self, exit: &Exit) -> bool {
        match self {
            Self::Never => false,
            Self::OnFailure => exit.is_abnormal(),
            Self::Always => true,
        }
    }
}

/// The maximum number of restarts (*intensity* and *period* in OTP).
///
/// | `max_restarts` | `window`  | meaning                                        |
/// |----------------|-----------|------------------------------------------------|
/// | `None`         | any       | unlimited (Ray's `max_restarts = -1`)          |
/// | `Some(n)`      | `None`    | `n` in the whole life (Ray's `max_restarts`)   |
/// | `Some(n)`      | `Some(w)` | `n` within any period `w` (OTP's intensity)    |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RestartLimit {
    /// The maximum number of restarts. `None` for no limit.
    pub max_restarts: Option<u32>,
    /// The period in which restarts are counted. `None` for the whole life.
    pub window: Option<Duration>,
}

impl RestartLimit {
    /// No limit.
    pub const UNLIMITED: Self = Self { max_restarts: None, window: None };

    /// At most `max_restarts` in the whole life.
    #[must_use]
    pub const fn in_all(max_restarts: u32) -> Self {
        Self { max_restarts: Some(max_restarts), window: None }
    }

    /// At most `max_restarts` within any `window`.
    #[must_use]
    pub const fn within(max_restarts: u32, window: Duration) -> Self {
        Self { max_restarts: Some(max_restarts), window: Some(window) }
    }
}

impl Default for RestartLimit {
    /// Five restarts within ten seconds.
    fn default() -> Self {
        Self::within(5, Duration::from_secs(10))
    }
}

/// Exponential back-off with jitter.
///
/// The `n`-th consecutive restart (from 0) waits `min(first · factorⁿ, max) · (1 − jitter · u)`, with a pseudo-random `u` in
/// `[0, 1)`. So no wait exceeds `max`. The wait returns to `first` after an actor has completed a call or message, or has run for `max`
/// or for ten times its last wait.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Backoff {
    /// The wait before the first restart. Zero restarts at once.
    pub first: Duration,
    /// The growth of each further wait. Values below 1 count as 1.
    pub factor: f32,
    /// The maximum wait.
    pub max: Duration,
    /// The random part of a wait, from 0 to 1.
    pub jitter: f32,
}

impl Backoff {
    /// No wait.
    pub const NONE: Self = Self { first: Duration::ZERO, factor: 1.0, max: Duration::ZERO, jitter: 0.0 };

    /// The wait before restart number `attempt` (from 0). `salt` identifies the actor or supervisor.
    #[must_use]
    pub fn delay(&self, attempt: u32, seed: u64, salt: u128) -> Duration {
        let max = self.max.as_secs_f64();
        let factor = if self.factor > 1.0 { f64::from(self.factor) } else { 1.0 };
        let mut wait = self.first.as_secs_f64();
        // After 1,024 doublings every wait has reached `max`. With a factor of 1 the wait never grows, so the loop needs this limit.
        for _ in 0..attempt.min(1_024) {
            if wait >= max {
                break;
            }
            wait *= factor;
        }
        let jitter = if self.jitter > 0.0 { f64::from(self.jitter.min(1.0)) } else { 0.0 };
        let salt_low = salt as u64;
        let salt_high = (salt >> 64) as u64;
        let folded = seed ^ salt_low ^ salt_high.rotate_left(32) ^ u64::from(attempt).rotate_left(17);
        // The upper 53 bits give a uniform `f64` in [0, 1).
        let chance = (split_mix(folded) >> 11) as f64 / (1_u64 << 53) as f64;
        let jittered_secs = wait.min(max) * (1.0 - jitter * chance);
        let delay = Duration::try_from_secs_f64(jittered_secs).unwrap_or(self.max);
        delay.min(self.max)
    }
}

/// The first output of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014) for this seed.
fn split_mix(seed: u64) -> u64 {
    let mut mixed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

impl Default for Backoff {
    /// 1 ms, doubling up to 30 s, with a jitter of a tenth.
    fn default() -> Self {
        Self { first: Duration::from_millis(1), factor: 2.0, max: Duration::from_secs(30), jitter: 0.1 }
    }
}

/// Which children of a supervisor restart when one fails (OTP, *Supervisor behaviour*, restart strategy).
///
/// | strategy     | stopped, in reverse start order | then restarted, in start order  |
/// |--------------|---------------------------------|---------------------------------|
/// | `OneForOne`  | none                            | the failed child                |
/// | `OneForAll`  | all its siblings                | all children                    |
/// | `RestForOne` | siblings started after it       | it and those started after it   |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Strategy {
    /// Only the failed child restarts.
    #[default]
    OneForOne,
    /// All children restart.
    OneForAll,
    /// The failed child restarts, and those that were started after it.
    RestForOne,
}

/// How an actor is supervised. The actors of a class share one spec, in an `Arc`.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ActorSpec {
    /// The kinds of end after which the actor restarts.
    pub policy: RestartPolicy,
    /// The limit of restarts for the actor's own failures. Beyond the limit the actor is dead, and its siblings continue.
    pub limit: RestartLimit,
    /// The wait before each restart.
    pub backoff: Backoff,
    /// Whether the actor is notified of a linked actor's failure instead of being stopped (OTP's `trap_exit`).
    pub trap_exits: bool,
    /// Whether other processes take part in the actor's supervision.
    pub role: Role,
}

/// The role of a process in the supervision of one of its actors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Role {
    /// No other process takes part.
    #[default]
    Alone,
    /// This process restarts the actor, and reports each failure for links to other processes.
    Reporting,
    /// This process reports each failure. A supervisor in another process decides what follows.
    Delegating,
}

impl ActorSpec {
    /// Converts Ray's `max_restarts`: a negative value means no limit, 0 never.
    #[must_use]
    pub fn of_max_restarts(max_restarts: i64) -> Self {
        let limit = match u32::try_from(max_restarts) {
            Ok(count) => RestartLimit::in_all(count),
            Err(_) if max_restarts < 0 => RestartLimit::UNLIMITED,
            Err(_) => RestartLimit::in_all(u32::MAX),
        };
        let policy = if max_restarts == 0 { RestartPolicy::Never } else { RestartPolicy::OnFailure };
        Self { policy, limit, ..Self::default() }
    }
}

/// How a supervisor treats its children, and how its parent restarts it.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct SupervisorSpec {
    /// Which children restart together with a failed one.
    pub strategy: Strategy,
    /// How many failures of its children the supervisor tolerates before it fails.
    pub limit: RestartLimit,
    /// The wait before its parent restarts this supervisor with all its children.
    pub backoff: Backoff,
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: u64 = 1;
    const SALT: u128 = 9;

    #[test]
    fn the_policy_table_holds() {
        let exits = [Exit::Normal, Exit::Failed(String::new()), Exit::Killed];
        let row = |policy: RestartPolicy| exits.clone().map(|exit| policy.restarts(&exit));
        assert_eq!(row(RestartPolicy::Never), [false, false, false]);
        assert_eq!(row(RestartPolicy::OnFailure), [false, true, true]);
        assert_eq!(row(RestartPolicy::Always), [true, true, true]);
    }

    #[test]
    fn back_off_grows_by_its_factor_up_to_its_maximum() {
        let backoff =
            Backoff { first: Duration::from_millis(1), factor: 2.0, max: Duration::from_millis(10), jitter: 0.0 };
        let waits: Vec<_> = (0..6).map(|attempt| backoff.delay(attempt, SEED, SALT).as_millis()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 10, 10]);
        assert_eq!(backoff.delay(u32::MAX, SEED, SALT), backoff.max);
        assert_eq!(Backoff::NONE.delay(3, SEED, SALT), Duration::ZERO);
    }

    #[test]
    fn jitter_only_shortens_a_wait_and_comes_from_the_seed() {
        let backoff = Backoff { jitter: 0.5, ..Backoff::default() };
        let without_jitter = Backoff { jitter: 0.0, ..Backoff::default() };
        for attempt in 0..40 {
            let wait = backoff.delay(attempt, SEED, SALT);
            let full = without_jitter.delay(attempt, SEED, SALT);
            assert!(wait <= full && wait >= full / 2 - Duration::from_nanos(2));
            assert_eq!(wait, backoff.delay(attempt, SEED, SALT));
        }
        assert_ne!(backoff.delay(3, SEED, SALT), backoff.delay(3, SEED + 1, SALT));
        assert_ne!(backoff.delay(3, SEED, SALT), backoff.delay(3, SEED, SALT + 1));
    }

    #[test]
    fn absurd_numbers_give_a_bounded_wait() {
        let absurd = Backoff { first: Duration::MAX, factor: f32::NAN, max: Duration::from_secs(1), jitter: f32::NAN };
        assert_eq!(absurd.delay(9, 0, 0), Duration::from_secs(1));
        let steep = Backoff { factor: f32::INFINITY, jitter: 7.0, ..Backoff::default() };
        assert!(steep.delay(9, 0, 0) <= steep.max);
    }

    #[test]
    fn rays_max_restarts_maps_onto_policy_and_limit() {
        assert_eq!(ActorSpec::of_max_restarts(0).policy, RestartPolicy::Never);
        assert_eq!(ActorSpec::of_max_restarts(-1).limit, RestartLimit::UNLIMITED);
        assert_eq!(ActorSpec::of_max_restarts(3).limit, RestartLimit::in_all(3));
        assert_eq!(ActorSpec::of_max_restarts(i64::MAX).limit, RestartLimit::in_all(u32::MAX));
    }
}
