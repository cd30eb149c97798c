//! Line plots as SVG, with labelled axes and a legend.
//!
//! Actinic uses this crate for its learning curves and the figures of its benchmarks. Fill in a [`Plot`], and call [`Plot::svg`]:
//!
//! ```
//! use actinic_plot::{Line, Plot};
//!
//! let loss = Line { name: "training".to_owned(), points: vec![(1.0, 0.9), (2.0, 0.4), (3.0, 0.25)] };
//! let plot = Plot { title: "Learning curve", x: "epoch", y: "loss", lines: vec![loss], log: false };
//!
//! let svg = plot.svg()?; // write it to a file, or put it into a web page
//! assert!(svg.starts_with("<svg"));
//! assert!(svg.contains("Learning curve"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::{error::Error, ops::Range};

use plotters::prelude::*;

/// One line of a plot.
pub struct Line {
    /// The name in the legend.
    pub name: String,
    /// The points, as `(x, y)`.
    pub points: Vec<(f64, f64)>,
}

/// A line plot: its texts, its lines and the scale of its axes. The [crate's page](crate) has an example.
pub struct Plot<'a> {
    /// The title.
    pub title: &'a str,
    /// The label of the horizontal axis.
    pub x: &'a str,
    /// The label of the vertical axis.
    pub y: &'a str,
    /// The lines.
    pub lines: Vec<Line>,
    /// Whether both axes are logarithmic.
    pub log: bool,
}

/// Writes a number briefly, for an axis or a table. From 10,000 on, it has the suffix `k`, `M` or `G`.
///
/// ```
/// use actinic_plot::short;
///
/// assert_eq!(short(0.12345), "0.123");
/// assert_eq!(short(1_234.0), "1234");
/// assert_eq!(short(12_345.0), "12.3 k");
/// assert_eq!(short(2_500_000.0), "2.50 M");
/// ```
#[must_use]
pub fn short(value: f64) -> String {
    match value.abs() {
        v if v >= 1e9 => format!("{:.2} G", value / 1e9),
        v if v >= 1e6 => format!("{:.2} M", value / 1e6),
        v if v >= 1e4 => format!("{:.1} k", value / 1e3),
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Writes a number on an axis. Whole numbers up to 100,000 are written in full, without decimals.
fn label(value: &f64) -> String {
    if value.fract() == 0.0 && value.abs() <= 1e5 {
        value.to_string()
    } else {
        short(*value)
    }
}

/// The range of a linear axis: it includes zero, and leaves a margin around the values.
fn from_zero(least: f64, most: f64) -> Range<f64> {
    let start = least.min(0.0) * 1.05;
    let end = (most * 1.08).max(1e-9);
    start..end
}

/// A line with more points than this has no marks at its points.
const MARKED_POINTS_MAX: usize = 30;

const COLOURS: [RGBColor; 7] = [
    RGBColor(34, 68, 119),
    RGBColor(204, 51, 51),
    RGBColor(51, 136, 85),
    RGBColor(187, 136, 34),
    RGBColor(119, 68, 153),
    RGBColor(102, 102, 102),
    RGBColor(34, 170, 187),
];

/// The scale of the horizontal axis, unless `Plot::log` makes both axes logarithmic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum XScale {
    Linear,
    Log,
}

impl Plot<'_> {
    /// Draws the plot, and returns the text of an SVG image of 900 by 420 pixels.
    ///
    /// Points that are not finite are left out. With [`Plot::log`], so are those with a coordinate of zero or less. A linear axis
    /// includes zero.
    ///
    /// # Errors
    /// The error of the plotter.
    pub fn svg(&self) -> Result<String, Box<dyn Error>> {
        self.draw(XScale::Linear)
    }

    /// As [`Plot::svg`], with a logarithmic horizontal axis, and the legend to the right of the lines. All `x` must be positive.
    ///
    /// # Errors
    /// The error of the plotter.
    pub fn svg_over_log_x(&self) -> Result<String, Box<dyn Error>> {
        self.draw(XScale::Log)
    }

    fn draw(&self, x_scale: XScale) -> Result<String, Box<dyn Error>> {
        let mut text = String::new();
        {
            let area = SVGBackend::with_string(&mut text, (900, 420)).into_drawing_area();
            area.fill(&WHITE)?;
            let (left, right) = self.range(|(x, _)| x);
            let (bottom, top) = self.range(|(_, y)| y);
            let mut builder = ChartBuilder::on(&area);
            builder.caption(self.title, ("sans-serif", 18)).margin(14).x_label_area_size(42).y_label_area_size(84);
            if self.log {
                let x = (left / 1.2..right * 1.2).log_scale();
                let y = (bottom / 1.5..top * 1.5).log_scale();
                let chart = builder.build_cartesian_2d(x, y)?;
                draw_lines(chart, self, SeriesLabelPosition::UpperLeft)?;
            } else if x_scale == XScale::Log {
                let room_for_legend = (right / left).powf(0.35);
                let x = (left / 1.2..right * 1.2 * room_for_legend).log_scale();
                let chart = builder.build_cartesian_2d(x, from_zero(bottom, top))?;
                draw_lines(chart, self, SeriesLabelPosition::LowerRight)?;
            } else {
                let chart = builder.build_cartesian_2d(from_zero(left, right), from_zero(bottom, top))?;
                draw_lines(chart, self, SeriesLabelPosition::UpperLeft)?;
            }
            area.present()?;
        }
        Ok(text)
    }

    fn points<'l>(&self, line: &'l Line) -> impl Iterator<Item = (f64, f64)> + 'l + use<'l> {
        let is_log = self.log;
        let is_shown = move |value: f64| value.is_finite() && (value > 0.0 || !is_log);
        line.points.iter().copied().filter(move |(x, y)| is_shown(*x) && is_shown(*y))
    }

    /// The smallest and the largest value on one axis.
    fn range(&self, axis: fn((f64, f64)) -> f64) -> (f64, f64) {
        let values = || self.lines.iter().flat_map(|line| self.points(line)).map(axis);
        let least = values().reduce(f64::min).unwrap_or(1.0);
        let most = values().reduce(f64::max).unwrap_or(1.0);
        (least, most)
    }
}

/// Draws the axes and the lines.
fn draw_lines<'a, X, Y>(
    mut chart: ChartContext<'a, SVGBackend<'a>, Cartesian2d<X, Y>>,
    plot: &Plot<'_>,
    legend: SeriesLabelPosition,
) -> Result<(), Box<dyn Error>>
where
    X: Ranged<ValueType = f64> + plotters::coord::ranged1d::ValueFormatter<f64>,
    Y: Ranged<ValueType = f64> + plotters::coord::ranged1d::ValueFormatter<f64>,
{
    chart
        .configure_mesh()
        .x_desc(plot.x)
        .y_desc(plot.y)
        .x_label_formatter(&label)
        .y_label_formatter(&label)
        .light_line_style(WHITE)
        .draw()?;
    for (at, line) in plot.lines.iter().enumerate() {
        let colour = COLOURS[at % COLOURS.len()];
        let series = chart.draw_series(LineSeries::new(plot.points(line), colour.stroke_width(2)))?;
        series.label(&line.name).legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], colour));
        if line.points.len() <= MARKED_POINTS_MAX {
            chart.draw_series(plot.points(line).map(|point| Circle::new(point, 3, colour.filled())))?;
        }
    }
    chart.configure_series_labels().position(legend).background_style(WHITE.mix(0.8)).border_style(BLACK).draw()?;
    Ok(())
}
