//! Atari's Pong in simulator actors. Each actor steps its games in a Python process, and gets their screens as bytes.
//!
//! `ACTINIC_PYTHON=$(scripts/python.sh) cargo run --release -p actinic-rl --features gymnasium --example pong`

use actinic::prelude::*;
use actinic_rl::env::{Envs, Observations};

const WIDTH: usize = 160;
const HEIGHT: usize = 210;

/// The mean row of the pixels with this shade of grey, within the field.
fn row_of(screen: &[u8], shade: u8) -> Option<usize> {
    let rows: Vec<usize> = (34..194).filter(|row| screen[row * WIDTH..][..WIDTH].contains(&shade)).collect();
    rows.iter().sum::<usize>().checked_div(rows.len())
}

/// Moves the paddle toward the ball.
fn action(screen: &[u8]) -> f32 {
    match (row_of(screen, 236), row_of(screen, 147)) {
        (Some(ball), Some(paddle)) if ball + 4 < paddle => 2.0,
        (Some(ball), Some(paddle)) if ball > paddle + 4 => 3.0,
        _ => 0.0,
    }
}

#[remote(max_restarts = 3, max_task_retries = 3)]
struct Simulator {
    games: Envs,
}

#[remote]
impl Simulator {
    fn new(seed: u64) -> actinic_rl::Result<Self> {
        Ok(Self { games: Envs::new(r#"gymnasium:ALE/Pong-v5{"obs_type":"grayscale","frameskip":2}"#, 2, seed)? })
    }

    /// Returns the points won and lost.
    fn play(&mut self, steps: usize) -> actinic_rl::Result<[usize; 2]> {
        let mut points = [0, 0];
        for _ in 0..steps {
            let actions: Vec<f32> = self.screens().as_slice().chunks(HEIGHT * WIDTH).map(action).collect();
            for reward in self.games.step(&actions)?.rewards.iter().filter(|reward| **reward != 0.0) {
                points[usize::from(*reward < 0.0)] += 1;
            }
        }
        Ok(points)
    }

    fn screens(&self) -> Tensor<u8> {
        let Observations::Bytes(bytes) = self.games.observations() else { unreachable!("a screen has bytes") };
        Tensor::from(bytes.clone())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let simulators = [0_u64, 100].map(Simulator::remote);
    for [won, lost] in rt.get(simulators.each_ref().map(|simulator| simulator.play(600)))? {
        println!("two games of 600 steps: {won} points won, {lost} lost");
    }
    let screens = rt.get(simulators[0].screens())?.reshape([2, HEIGHT, WIDTH])?;
    let paddle = row_of(screens.row(0), 147).ok_or("the screen should show the paddle")?;
    println!("{} bytes of screens; the first paddle is in row {paddle}", screens.size_bytes());
    Ok(())
}
