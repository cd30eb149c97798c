//! Atari's Pong in simulator actors. Each actor steps its games in a Python process, and gets their screens as bytes.
//!
//! `ACTINIC_PYTHON=$(scripts/python.sh) cargo run --release -p actinic-rl --features gymnasium --example pong`

use std::ops::Range;

use actinic::prelude::*;
use actinic_rl::env::{Envs, Observations};

const WIDTH: usize = 160;
const HEIGHT: usize = 210;
const BALL_SHADE: u8 = 236;
const PADDLE_SHADE: u8 = 147;
/// The rows of the screen between the upper and the lower wall.
const FIELD_ROWS: Range<usize> = 34..194;
/// The paddle stays still if the ball is at most this many rows away.
const TOLERANCE: usize = 4;

// The indices of the game's actions.
const STAY: f32 = 0.0;
const UP: f32 = 2.0;
const DOWN: f32 = 3.0;

/// The mean row of the pixels with this shade of grey, within the field.
fn row_of(screen: &[u8], shade: u8) -> Option<usize> {
    let rows: Vec<usize> = FIELD_ROWS.filter(|row| screen[row * WIDTH..][..WIDTH].contains(&shade)).collect();
    if rows.is_empty() {
        return None;
    }
    Some(rows.iter().sum::<usize>() / rows.len())
}

/// Moves the paddle toward the ball.
fn action(screen: &[u8]) -> f32 {
    let Some(ball) = row_of(screen, BALL_SHADE) else { return STAY };
    let Some(paddle) = row_of(screen, PADDLE_SHADE) else { return STAY };
    if ball + TOLERANCE < paddle {
        UP
    } else if ball > paddle + TOLERANCE {
        DOWN
    } else {
        STAY
    }
}

#[remote(max_restarts = 3, max_task_retries = 3)]
struct Simulator {
    games: Envs,
}

#[remote]
impl Simulator {
    fn new(seed: u64) -> actinic_rl::Result<Self> {
        let games = Envs::new(r#"gymnasium:ALE/Pong-v5{"obs_type":"grayscale","frameskip":2}"#, 2, seed)?;
        Ok(Self { games })
    }

    /// Returns the points won and lost.
    fn play(&mut self, steps: usize) -> actinic_rl::Result<[usize; 2]> {
        let mut won = 0;
        let mut lost = 0;
        for _ in 0..steps {
            let actions: Vec<f32> = self.screens().as_slice().chunks(HEIGHT * WIDTH).map(action).collect();
            let step = self.games.step(&actions)?;
            for &reward in &step.rewards {
                if reward < 0.0 {
                    lost += 1;
                } else if reward > 0.0 {
                    won += 1;
                }
            }
        }
        Ok([won, lost])
    }

    fn screens(&self) -> Tensor<u8> {
        let Observations::Bytes(bytes) = self.games.observations() else { unreachable!("a screen has bytes") };
        Tensor::from(bytes.clone())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let seeds = [0_u64, 100];
    let simulators = seeds.map(Simulator::remote);
    let scores = rt.get(simulators.each_ref().map(|simulator| simulator.play(600)))?;
    for [won, lost] in scores {
        println!("two games of 600 steps: {won} points won, {lost} lost");
    }
    let screens = rt.get(simulators[0].screens())?.reshape([2, HEIGHT, WIDTH])?;
    let paddle = row_of(screens.row(0), PADDLE_SHADE).ok_or("the screen should show the paddle")?;
    println!("{} bytes of screens; the first paddle is in row {paddle}", screens.size_bytes());
    Ok(())
}
