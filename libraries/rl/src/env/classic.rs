//! Gymnasium's classic control problems, with the equations and constants of Gymnasium 1.
//!
//! Each state variable is one array over the instances. A step has no branches and calls no library, so the compiler vectorises it.

use std::{
    array,
    f32::consts::{FRAC_PI_2, PI, TAU},
    marker::PhantomData,
};

use fastrand::Rng;

use super::{write_observation, ActionSpace, Batch, EnvSpec, StepResults};

const UNIT: (f32, f32) = (-1.0, 1.0);

pub(super) static SPECS: [EnvSpec; 4] = [
    EnvSpec {
        name: "CartPole-v1",
        observation_ranges: &[(-2.4, 2.4), (-2.0, 2.0), (-0.21, 0.21), (-2.0, 2.0)],
        actions: ActionSpace::Discrete(2),
        steps_max: 500,
        create: Columns::<CartPole, 4, 4>::create,
    },
    EnvSpec {
        name: "Pendulum-v1",
        observation_ranges: &[UNIT, UNIT, (-8.0, 8.0)],
        actions: ActionSpace::Continuous { width: 1, limit: 2.0 },
        steps_max: 200,
        create: Columns::<Pendulum, 2, 3>::create,
    },
    EnvSpec {
        name: "Acrobot-v1",
        observation_ranges: &[UNIT, UNIT, UNIT, UNIT, (-6.0, 6.0), (-12.0, 12.0)],
        actions: ActionSpace::Discrete(3),
        steps_max: 500,
        create: Columns::<Acrobot, 4, 6>::create,
    },
    EnvSpec {
        name: "MountainCar-v0",
        observation_ranges: &[(-1.2, 0.6), (-0.07, 0.07)],
        actions: ActionSpace::Discrete(3),
        steps_max: 200,
        create: Columns::<MountainCar, 2, 2>::create,
    },
];

/// A system with `S` state variables, `O` observed numbers and one action.
trait Dynamics<const S: usize, const O: usize>: Send + Sync + 'static {
    /// The range of each variable in the uniformly random start state.
    const START: [(f32, f32); S];

    /// Returns the next state, the reward, and whether the state is terminal.
    fn step(state: [f32; S], action: f32) -> ([f32; S], f32, bool);
    fn observe(state: [f32; S]) -> [f32; O];
}

/// The number of instances that step as one block.
const LANES: usize = 32;

/// The states of `count` instances. A block has one column for each state variable, and one lane for each of its instances.
struct Columns<D, const S: usize, const O: usize> {
    blocks: Vec<[[f32; LANES]; S]>,
    count: usize,
    dynamics: PhantomData<D>,
}

impl<D: Dynamics<S, O>, const S: usize, const O: usize> Columns<D, S, O> {
    fn create(count: usize, _width: usize) -> Box<dyn Batch> {
        Box::new(Self { blocks: vec![[[0.0; LANES]; S]; count.div_ceil(LANES)], count, dynamics: PhantomData })
    }

    #[inline(always)]
    fn set(&mut self, index: usize, state: [f32; S], observations: &mut [f32]) {
        for (column, value) in self.blocks[index / LANES].iter_mut().zip(state) {
            column[index % LANES] = value;
        }
        write_observation(observations, self.count, index, &D::observe(state));
    }

    /// Steps the instances from `start` on, one for each action.
    #[inline(always)]
    fn step_block(&mut self, start: usize, actions: &[f32], results: &mut StepResults<'_>) {
        let block = &mut self.blocks[start / LANES];
        // No caller passes more than `LANES` actions. The `min` only makes that bound visible to the compiler.
        let lanes = actions.len().min(LANES);
        let mut observed = [[0.0; LANES]; O];
        let mut rewards = [0.0; LANES];
        let mut terminated = [false; LANES];
        for lane in 0..lanes {
            let state = array::from_fn(|variable| block[variable][lane]);
            let (state, reward, is_terminal) = D::step(state, actions[lane]);
            rewards[lane] = reward;
            terminated[lane] = is_terminal;
            let observation = D::observe(state);
            for variable in 0..S {
                block[variable][lane] = state[variable];
            }
            for feature in 0..O {
                observed[feature][lane] = observation[feature];
            }
        }
        for (feature, values) in observed.iter().enumerate() {
            results.observations[feature * self.count + start..][..lanes].copy_from_slice(&values[..lanes]);
        }
        results.rewards[start..][..lanes].copy_from_slice(&rewards[..lanes]);
        results.terminated[start..][..lanes].copy_from_slice(&terminated[..lanes]);
    }
}

impl<D: Dynamics<S, O>, const S: usize, const O: usize> Batch for Columns<D, S, O> {
    fn reset(&mut self, index: usize, rng: &mut Rng, observations: &mut [f32]) {
        let state = D::START.map(|(low, high)| {
            // 24 random bits give a number from 0 to just below 1.
            let uniform = (rng.u32(..) >> 8) as f32 / (1 << 24) as f32;
            low + (high - low) * uniform
        });
        self.set(index, state, observations);
    }

    fn step(&mut self, actions: &[f32], _: &mut Rng, mut results: StepResults<'_>) {
        let (full, rest) = actions.as_chunks::<LANES>();
        for (block, actions) in full.iter().enumerate() {
            self.step_block(block * LANES, actions, &mut results);
        }
        if !rest.is_empty() {
            self.step_block(full.len() * LANES, rest, &mut results);
        }
    }

    fn set_state(&mut self, index: usize, state: &[f32], observations: &mut [f32]) -> bool {
        let Ok(state) = state.try_into() else { return false };
        self.set(index, state, observations);
        true
    }
}

/// The equivalent angle between −π and π.
#[inline(always)]
fn wrap(angle: f32) -> f32 {
    // An `f32` of this size has no fractional bits, so adding and subtracting the constant rounds to a whole number.
    const ROUNDER: f32 = 12_582_912.0;
    let whole_turns = (angle * (1.0 / TAU) + ROUNDER) - ROUNDER;
    angle - TAU * whole_turns
}

/// The Taylor series of the sine up to x¹¹. From −π/2 to π/2, its error is below 10⁻⁷.
#[inline(always)]
fn sine_series(x: f32) -> f32 {
    let terms = [-1.0 / 6.0, 1.0 / 120.0, -1.0 / 5_040.0, 1.0 / 362_880.0, -1.0 / 39_916_800.0];
    let square = x * x;
    x + x * square * (terms[0] + square * (terms[1] + square * (terms[2] + square * (terms[3] + square * terms[4]))))
}

#[inline(always)]
fn sin(angle: f32) -> f32 {
    let angle = wrap(angle);
    let mirrored = if angle.abs() > FRAC_PI_2 { PI.copysign(angle) - angle } else { angle };
    sine_series(mirrored)
}

#[inline(always)]
fn cos(angle: f32) -> f32 {
    sine_series(FRAC_PI_2 - wrap(angle).abs())
}

struct CartPole;

impl Dynamics<4, 4> for CartPole {
    const START: [(f32, f32); 4] = [(-0.05, 0.05); 4];

    #[inline(always)]
    fn step([x, velocity, angle, spin]: [f32; 4], action: f32) -> ([f32; 4], f32, bool) {
        const GRAVITY: f32 = 9.8;
        const FORCE: f32 = 10.0;
        const TOTAL_MASS: f32 = 1.1;
        const POLE_MASS_SHARE: f32 = 0.1 / TOTAL_MASS;
        const HALF_LENGTH: f32 = 0.5;
        const SECONDS: f32 = 0.02;
        // An episode ends at 12°, so the angle is within the range of the series.
        let sin = sine_series(angle);
        let cos = sine_series(FRAC_PI_2 - angle.abs());
        let motor_push = if action > 0.5 { FORCE / TOTAL_MASS } else { -FORCE / TOTAL_MASS };
        let push = motor_push + POLE_MASS_SHARE * HALF_LENGTH * spin * spin * sin;
        let angular_acceleration =
            (GRAVITY * sin - cos * push) / (HALF_LENGTH * (4.0 / 3.0 - POLE_MASS_SHARE * cos * cos));
        let acceleration = push - POLE_MASS_SHARE * HALF_LENGTH * angular_acceleration * cos;
        let next_x = x + SECONDS * velocity;
        let next_velocity = velocity + SECONDS * acceleration;
        let next_angle = angle + SECONDS * spin;
        let next_spin = spin + SECONDS * angular_acceleration;
        let has_left_track = next_x.abs() > 2.4;
        let has_fallen = next_angle.abs() > 12.0 * PI / 180.0;
        ([next_x, next_velocity, next_angle, next_spin], 1.0, has_left_track | has_fallen)
    }

    #[inline(always)]
    fn observe(state: [f32; 4]) -> [f32; 4] {
        state
    }
}

struct Pendulum;

impl Dynamics<2, 3> for Pendulum {
    const START: [(f32, f32); 2] = [(-PI, PI), UNIT];

    #[inline(always)]
    fn step([angle, spin]: [f32; 2], action: f32) -> ([f32; 2], f32, bool) {
        const SECONDS: f32 = 0.05;
        let angle = wrap(angle);
        let torque = action.clamp(-2.0, 2.0);
        let cost = angle * angle + 0.1 * spin * spin + 0.001 * torque * torque;
        let spin = (spin + (15.0 * sin(angle) + 3.0 * torque) * SECONDS).clamp(-8.0, 8.0);
        ([angle + spin * SECONDS, spin], -cost, false)
    }

    #[inline(always)]
    fn observe([angle, spin]: [f32; 2]) -> [f32; 3] {
        [cos(angle), sin(angle), spin]
    }
}

struct Acrobot;

impl Acrobot {
    /// The derivative of the state (Sutton and Barto, 1998, section 11.3), for links with mass, length and inertia 1.
    #[inline(always)]
    fn derivative([upper, lower, upper_spin, lower_spin]: [f32; 4], torque: f32) -> [f32; 4] {
        let sin_lower = sin(lower);
        let cos_lower = cos(lower);
        let d1 = 3.5 + cos_lower;
        let d2 = 1.25 + 0.5 * cos_lower;
        let phi2 = 4.9 * sin(upper + lower);
        let phi1 = -(0.5 * lower_spin + upper_spin) * lower_spin * sin_lower + 14.7 * sin(upper) + phi2;
        let lower_acceleration =
            (torque + d2 / d1 * phi1 - 0.5 * upper_spin * upper_spin * sin_lower - phi2) / (1.25 - d2 * d2 / d1);
        let upper_acceleration = -(d2 * lower_acceleration + phi1) / d1;
        [upper_spin, lower_spin, upper_acceleration, lower_acceleration]
    }
}

impl Dynamics<4, 6> for Acrobot {
    const START: [(f32, f32); 4] = [(-0.1, 0.1); 4];

    /// One step of the classical Runge–Kutta method.
    #[inline(always)]
    fn step(state: [f32; 4], action: f32) -> ([f32; 4], f32, bool) {
        const SECONDS: f32 = 0.2;
        let after = |slope: [f32; 4], seconds: f32| array::from_fn(|at| state[at] + seconds * slope[at]);
        let torque = action.clamp(0.0, 2.0) - 1.0;
        let k1 = Self::derivative(state, torque);
        let k2 = Self::derivative(after(k1, SECONDS / 2.0), torque);
        let k3 = Self::derivative(after(k2, SECONDS / 2.0), torque);
        let k4 = Self::derivative(after(k3, SECONDS), torque);
        let weighted_slope = array::from_fn(|at| k1[at] + 2.0 * (k2[at] + k3[at]) + k4[at]);
        let [upper, lower, upper_spin, lower_spin]: [f32; 4] = after(weighted_slope, SECONDS / 6.0);
        let next =
            [wrap(upper), wrap(lower), upper_spin.clamp(-4.0 * PI, 4.0 * PI), lower_spin.clamp(-9.0 * PI, 9.0 * PI)];
        let tip_height = -cos(upper) - cos(upper + lower);
        let has_reached_goal = tip_height > 1.0;
        let reward = if has_reached_goal { 0.0 } else { -1.0 };
        (next, reward, has_reached_goal)
    }

    #[inline(always)]
    fn observe([upper, lower, upper_spin, lower_spin]: [f32; 4]) -> [f32; 6] {
        [cos(upper), sin(upper), cos(lower), sin(lower), upper_spin, lower_spin]
    }
}

struct MountainCar;

impl Dynamics<2, 2> for MountainCar {
    const START: [(f32, f32); 2] = [(-0.6, -0.4), (0.0, 0.0)];

    #[inline(always)]
    fn step([position, velocity]: [f32; 2], action: f32) -> ([f32; 2], f32, bool) {
        let push = (action.clamp(0.0, 2.0) - 1.0) * 0.001;
        let velocity = (velocity + push - 0.0025 * cos(3.0 * position)).clamp(-0.07, 0.07);
        let position = (position + velocity).clamp(-1.2, 0.6);
        let hits_wall = (position <= -1.2) & (velocity < 0.0);
        let velocity = if hits_wall { 0.0 } else { velocity };
        let has_reached_goal = (position >= 0.5) & (velocity >= 0.0);
        ([position, velocity], -1.0, has_reached_goal)
    }

    #[inline(always)]
    fn observe(state: [f32; 2]) -> [f32; 2] {
        state
    }
}
