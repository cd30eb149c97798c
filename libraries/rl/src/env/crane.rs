//! `Crane-v0`: a trolley must bring a load on a rope to the middle of its rail, without swinging.
//!
//! The rope is a chain of masses, simulated by position-based dynamics with small steps (Macklin et al., *Small Steps in Physics
//! Simulation*, 2019). So a step takes tens of microseconds, as in a physics engine. The reward is the negative distance of the load
//! from the middle. An episode terminates, with a penalty, when the trolley leaves the rail.

use fastrand::Rng;

use super::{ActionSpace, Env, EnvSpec};

const MASSES: usize = 32;
/// Lengths are in metres.
const LINK: f64 = 1.0 / (MASSES - 1) as f64;
const RAIL: f64 = 2.0;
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

fn inverse_mass(mass: usize) -> f64 {
    match mass {
        0 => 0.0,
        _ if mass == MASSES - 1 => 0.1,
        _ => 1.0,
    }
}

impl Crane {
    fn substep(&mut self, acceleration: f64) {
        let before = self.positions;
        self.velocities[0][0] += acceleration * SUBSTEP_SECONDS;
        for velocity in &mut self.velocities[1..] {
            velocity[1] -= 9.8 * SUBSTEP_SECONDS;
        }
        for (position, velocity) in self.positions.as_flattened_mut().iter_mut().zip(self.velocities.as_flattened()) {
            *position += velocity * SUBSTEP_SECONDS;
        }
        for lower in 1..MASSES {
            let link = [0, 1].map(|axis| self.positions[lower][axis] - self.positions[lower - 1][axis]);
            let length = (link[0] * link[0] + link[1] * link[1]).sqrt().max(1e-9);
            let correction = (1.0 - LINK / length) / (inverse_mass(lower - 1) + inverse_mass(lower));
            for (axis, extent) in link.into_iter().enumerate() {
                self.positions[lower - 1][axis] += inverse_mass(lower - 1) * correction * extent;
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
        *self = Self { positions: std::array::from_fn(|mass| [x, -LINK * mass as f64]), ..Self::default() };
    }

    fn step(&mut self, action: &[f32], _: &mut Rng) -> (f32, bool) {
        for _ in 0..SUBSTEPS {
            self.substep(4.0 * f64::from(action[0].clamp(-1.0, 1.0)));
        }
        let has_left_rail = self.positions[0][0].abs() > RAIL;
        let cost = if has_left_rail { f64::from(STEPS_MAX) * RAIL } else { self.positions[MASSES - 1][0].abs() };
        (-cost as f32, has_left_rail)
    }

    fn observe(&self, observation: &mut [f32]) {
        let trolley = [self.positions[0][0] as f32, self.velocities[0][0] as f32];
        let load = [self.positions[MASSES - 1][0] as f32, self.velocities[MASSES - 1][0] as f32];
        observation.copy_from_slice([trolley, load].as_flattened());
    }
}
