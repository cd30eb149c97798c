//! Line plots as SVG. Both axes are linear and start at zero.

use std::fmt::Write as _;

const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 420.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 60.0;
const BOTTOM: f64 = 50.0;
const COLOURS: [&str; 3] = ["#c33", "#247", "#7a4"];
/// The horizontal distance between the names in the legend.
const LEGEND_STEP: f64 = 235.0;

pub(crate) struct Plot<'a> {
    pub(crate) title: &'a str,
    pub(crate) x_label: &'a str,
    /// Formats a value of the x axis as the text of a tick.
    pub(crate) x_tick: fn(f64) -> String,
    pub(crate) y_tick: fn(f64) -> String,
    /// Up to three lines, with their names.
    pub(crate) lines: Vec<(&'a str, Vec<(f64, f64)>)>,
}

impl Plot<'_> {
    pub(crate) fn svg(&self) -> String {
        let all_points = || self.lines.iter().flat_map(|(_, points)| points);
        let x_max = all_points().map(|(x, _)| *x).fold(1.0, f64::max);
        let y_max = all_points().map(|(_, y)| *y).fold(1.0, f64::max);
        let x_of = |x: f64| LEFT + x / x_max * (WIDTH - LEFT - RIGHT);
        let y_of = |y: f64| HEIGHT - BOTTOM - y / y_max * (HEIGHT - TOP - BOTTOM);
        let mut text = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{HEIGHT}' font-family='sans-serif' \
             font-size='12'><rect width='100%' height='100%' fill='white'/>\
             <text x='{LEFT}' y='18' font-size='14'>{}</text>",
            self.title
        );
        for step in 0..=4 {
            let part = f64::from(step) / 4.0;
            let x = x_of(x_max * part);
            let y = y_of(y_max * part);
            let _ = write!(text, "<line x1='{LEFT}' x2='{}' y1='{y}' y2='{y}' stroke='#ddd'/>", WIDTH - RIGHT);
            let y_tick = (self.y_tick)(y_max * part);
            let _ = write!(text, "<text x='8' y='{}'>{y_tick}</text>", y + 4.0);
            let x_tick = (self.x_tick)(x_max * part);
            let _ = write!(text, "<text x='{x}' y='{}' text-anchor='end'>{x_tick}</text>", HEIGHT - 28.0);
        }
        let _ = write!(text, "<text x='{}' y='{}'>{}</text>", WIDTH / 2.0, HEIGHT - 8.0, self.x_label);
        for (at, (line, colour)) in self.lines.iter().zip(COLOURS).enumerate() {
            let (name, values) = line;
            let coordinates: Vec<String> =
                values.iter().map(|(x, y)| format!("{:.1},{:.1}", x_of(*x), y_of(*y))).collect();
            let points = coordinates.join(" ");
            let _ = write!(text, "<polyline points='{points}' fill='none' stroke='{colour}' stroke-width='1.5'/>");
            let legend_x = LEFT + at as f64 * LEGEND_STEP;
            let _ = write!(text, "<text x='{legend_x}' y='38' fill='{colour}'>{name}</text>");
        }
        text + "</svg>\n"
    }
}
