//! Medians and percentiles.
//!
//! [`median`] and [`upper_median`] differ for an even number of figures. All medians panic if there is no figure.

pub fn sorted(mut figures: Vec<f64>) -> Vec<f64> {
    figures.sort_by(f64::total_cmp);
    figures
}

/// The middle figure, or the mean of the two middle ones.
pub fn median(figures: Vec<f64>) -> f64 {
    let figures = sorted(figures);
    let middle = figures.len() / 2;
    if figures.len() % 2 == 1 {
        figures[middle]
    } else {
        (figures[middle - 1] + figures[middle]) / 2.0
    }
}

/// The middle figure, or the larger of the two middle ones.
pub fn upper_median(figures: Vec<f64>) -> f64 {
    let figures = sorted(figures);
    figures[figures.len() / 2]
}

/// An [upper median](upper_median) with the bounds of its 95 % confidence interval.
#[derive(Debug, PartialEq)]
pub struct Interval {
    pub low: f64,
    pub median: f64,
    pub high: f64,
}

impl Interval {
    /// The figures must be independent. The interval comes from order statistics (Le Boudec, *Performance Evaluation of Computer and
    /// Communication Systems*, theorem 2.1).
    pub fn of(figures: Vec<f64>) -> Self {
        let figures = sorted(figures);
        let middle = figures.len() / 2;
        // The rank of the median is binomial: its standard deviation is half the root of the number of figures.
        let rank_deviation = (figures.len() as f64).sqrt() / 2.0;
        // 95 % of a normal distribution lie within 1.96 standard deviations of its mean.
        let margin = (1.96 * rank_deviation).ceil() as usize;
        let low = middle.saturating_sub(margin);
        let high = (middle + margin).min(figures.len() - 1);
        Self { low: figures[low], median: figures[middle], high: figures[high] }
    }
}

/// The value that is preceded by `percent` percent of the sorted values. `None` if there is no value, or for 100 percent.
pub fn percentile<T: Copy>(sorted: &[T], percent: usize) -> Option<T> {
    sorted.get(sorted.len() * percent / 100).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_medians_differ_only_for_an_even_count() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(upper_median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(upper_median(vec![4.0, 1.0, 2.0, 3.0]), 3.0);
    }

    #[test]
    fn an_interval_stays_within_its_figures() {
        assert_eq!(Interval::of(vec![7.0]), Interval { low: 7.0, median: 7.0, high: 7.0 });
        let figures = (0..21).map(f64::from).collect();
        assert_eq!(Interval::of(figures), Interval { low: 5.0, median: 10.0, high: 15.0 });
    }

    #[test]
    fn a_percentile_is_one_of_the_values() {
        assert_eq!(percentile(&[1, 2, 3, 4], 50), Some(3));
        assert_eq!(percentile(&[1, 2, 3, 4], 99), Some(4));
        assert_eq!(percentile::<u8>(&[], 50), None);
    }
}
