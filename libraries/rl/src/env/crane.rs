//! `Crane-v0`: a trolley must bring a load on a rope to the middle of its rail, without swinging.
//!
//! The rope is a chain of masses, simulated by position-based dynamics with small steps (Macklin et al., *Small Steps in Physics
//! Simulation*, 2019). So a step takes tens of microseconds, as in a physics engine. The reward is the negative distance of the load
//! from the middle. An episode terminates, with a penalty, when the trolley leaves the rail.

use fastrand::Rng;

use super::{ActionSpace, Env, EnvSpec};

const MASSES: usize = 32;
// The indices of the first and the last mass.
const TROLLEY: usize = 0;
const LOAD: usize = MASSES - 1;
// The indices of the horizontal and the vertical axis.
const X: usize = 0;
const Y: usize = 1;
/// The distance between two neighbouring masses, in metres.
const LINK: f64 = 1.0 / (MASSES - 1) as f64;
/// The distance from the middle of the rail to each of its ends, in metres.
const RAIL: f64 = 2.0;
const GRAVITY: f64 = 9.8;
const ACCELERATION_MAX: f64 = 4.0;
const SUBSTEPS: usize = 100;
const SUBSTEP_SECONDS: f64 = 0.05 / SUBSTEPS as f64;
const STEPS_MAX: u32 = 100;

pub(super) static SPEC: EnvSpec =
    EnvSpec::of::<Crane>("Crane-v0", &[(-2.0, 2.0); 4], ActionSpace::Continuous { width: 1, limit: 1.0 }, STEPS_MAX);

/// The first mass is the trolley, and the last one is the load.
#[derive(Default)]
struct Crane {
    positions: [[f64; 2]; MASSES],
    velocities: [[f64; 2]; MASSES],
}

fn inverse_mass(index: usize) -> f64 {
    match index {
        TROLLEY => 0.0,
        LOAD => 0.1,
        _ => 1.0,
    }
}

impl Crane {
    fn substep(&mut self, acceleration: f64) {
        let before = self.positions;
        self.velocities[TROLLEY][X] += acceleration * SUBSTEP_SECONDS;
        for velocity in &mut self.velocities[1..] {
            velocity[Y] -= GRAVITY * SUBSTEP_SECONDS;
        }
        for (position, velocity) in self.positions.as_flattened_mut().iter_mut().zip(self.velocities.as_flattened()) {
            *position += velocity * SUBSTEP_SECONDS;
        }
        for lower in 1..MASSES {
            let upper = lower - 1;
            let link = [X, Y].map(|axis| self.positions[lower][axis] - self.positions[upper][axis]);
            let length = (link[X] * link[X] + link[Y] * link[Y]).sqrt().max(1e-9);
            let correction = (1.0 - LINK / length) / (inverse_mass(upper) + inverse_mass(lower));
            for (axis, extent) in link.into_iter().enumerate() {
                self.positions[upper][axis] += inverse_mass(upper) * correction * extent;
                self.positions[lower][axis] -= inverse_mass(lower) * correction * extent;
            }
        }
        let moves = self.positions.as_flattened().iter().zip(before.as_flattened());
        for (velocity, (now, before)) in self.velocities.as_flattened_mut().iter_mut().zip(moves) {
            *velocity = (now - before) / SUBSTEP_SECONDS;
        }
    }
}

impl Env for Crane {
    fn reset(&mut self, rng: &mut Rng) {
        let x = 2.0 * rng.f64() - 1.0;
        *self = Self { positions: std::array::from_fn(|index| [x, -LINK * index as f64]), ..Self::default() };
    }

    fn step(&mut self, action: &[f32], _: &mut Rng) -> (f32, bool) {
        let acceleration = ACCELERATION_MAX * f64::from(action[0].clamp(-1.0, 1.0));
        for _ in 0..SUBSTEPS {
            self.substep(acceleration);
        }
        let has_left_rail = self.positions[TROLLEY][X].abs() > RAIL;
        let cost = if has_left_rail { f64::from(STEPS_MAX) * RAIL } else { self.positions[LOAD][X].abs() };
        (-cost as f32, has_left_rail)
    }

    fn observe(&self, observation: &mut [f32]) {
        let trolley = [self.positions[TROLLEY][X] as f32, self.velocities[TROLLEY][X] as f32];
        let load = [self.positions[LOAD][X] as f32, self.velocities[LOAD][X] as f32];
        observation.copy_from_slice([trolley, load].as_flattened());
    }
}
