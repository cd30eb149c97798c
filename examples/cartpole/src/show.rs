//! Draws on the terminal.

use std::{io::IsTerminal, time::Duration};

const WIDTH: usize = 61;
const BAR_WIDTH: usize = 30;
/// The distance from the middle of the track to each end, in metres.
const HALF_TRACK: f32 = 2.4;
const POLE_ROWS: usize = 7;
/// The factor by which the drawn angle is enlarged, since a good policy keeps the angle below one degree.
const ANGLE_SCALE: f32 = 6.0;
/// The simulated time of one step.
const STEP: Duration = Duration::from_millis(20);
/// Without a terminal, only this step is drawn.
const STEP_SHOWN: usize = 250;

/// A bar for a share from 0 to 1.
pub(crate) fn bar(share: f32) -> String {
    let filled = (share.clamp(0.0, 1.0) * BAR_WIDTH as f32).round() as usize;
    "█".repeat(filled) + &"·".repeat(BAR_WIDTH - filled)
}

/// A line with `text` at this column of the track.
fn line_at(column: f32, text: &str) -> String {
    let indent = 3 + column.round().clamp(0.0, WIDTH as f32) as usize;
    format!("{}{text}", " ".repeat(indent))
}

#[derive(Default)]
pub(crate) struct Screen {
    steps: usize,
}

impl Screen {
    /// On a terminal, replaces the previous picture, and waits for the time of a step.
    pub(crate) fn draw(&mut self, observation: &[f32], action: f32) {
        self.steps += 1;
        let is_live = std::io::stdout().is_terminal();
        if !is_live && self.steps != STEP_SHOWN {
            return;
        }
        let position = observation[0];
        let angle = observation[2];
        let cart_column = (WIDTH / 2) as f32 * (1.0 + position / HALF_TRACK);
        let drawn_angle = (ANGLE_SCALE * angle).clamp(-1.2, 1.2);
        // A character is about twice as high as wide.
        let slope = 2.0 * drawn_angle.tan();
        let stick = if slope.abs() < 0.4 {
            "│"
        } else if slope > 0.0 {
            "╱"
        } else {
            "╲"
        };
        let mut lines = Vec::new();
        for row in (1..=POLE_ROWS).rev() {
            let piece = if row == POLE_ROWS { "●" } else { stick };
            lines.push(line_at(cart_column + slope * row as f32, piece));
        }
        let pushed_cart = if action > 0.5 { "→ ▐███▌" } else { "  ▐███▌ ←" };
        lines.push(line_at(cart_column - 4.0, pushed_cart));
        lines.push(line_at(0.0, &"▔".repeat(WIDTH)));
        let status =
            format!("step {:>3}   position {position:>5.2} m   angle {:>5.1}°", self.steps, angle.to_degrees());
        lines.push(line_at(0.0, &status));
        if !is_live {
            println!("{}", lines.join("\n"));
            return;
        }
        let cursor_up = if self.steps > 1 { format!("\x1b[{}A", lines.len()) } else { String::new() };
        // `\x1b[K` clears the rest of a line.
        println!("{cursor_up}{}\x1b[K", lines.join("\x1b[K\n"));
        std::thread::sleep(STEP);
    }
}
