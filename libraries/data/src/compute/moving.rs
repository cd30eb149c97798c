//! Sums, means and deviations of floats over a moving window.
//!
//! DataFusion subtracts each value that leaves the window. So a NaN would stay in the sum, and a large value would round away later ones.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{DataType, Float64Type},
};
use datafusion::{
    common::{internal_err, ScalarValue},
    error::Result,
    logical_expr::{function::AccumulatorArgs, Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility},
};

#[derive(Clone, Copy, Debug, Default)]
struct Moments {
    count: f64,
    sum: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
}

impl Moments {
    fn of(value: f64) -> Self {
        Self { count: 1.0, sum: value, squares: if value.is_finite() { 0.0 } else { f64::NAN } }
    }

    fn merged(self, other: Self) -> Self {
        if self.count == 0.0 {
            return other;
        }
        if other.count == 0.0 {
            return self;
        }
        let count = self.count + other.count;
        let distance = self.sum / self.count - other.sum / other.count;
        let between = distance * distance * self.count * other.count / count;
        Self { count, sum: self.sum + other.sum, squares: self.squares + other.squares + between }
    }

    /// The variance with `count - correction` degrees of freedom: `correction` is 1 for a sample, and 0 for a population.
    fn variance(self, correction: f64) -> Option<f64> {
        if self.count > correction {
            Some(self.squares / (self.count - correction))
        } else {
            None
        }
    }
}

/// The name of a DataFusion function, and the formula that computes its value from the moments of the rows.
type Function = (&'static str, fn(Moments) -> Option<f64>);

const FUNCTIONS: [Function; 6] = [
    ("sum", |moments| Some(moments.sum)),
    ("avg", |moments| Some(moments.sum / moments.count)),
    ("var", |moments| moments.variance(1.0)),
    ("var_pop", |moments| moments.variance(0.0)),
    ("stddev", |moments| moments.variance(1.0).map(f64::sqrt)),
    ("stddev_pop", |moments| moments.variance(0.0).map(f64::sqrt)),
];

/// The replacement for DataFusion's function `name` in a window over `f64`, if there is one.
pub(super) fn moving(name: &str) -> Option<Arc<AggregateUDF>> {
    let function_index = FUNCTIONS.iter().position(|(candidate, _)| *candidate == name)?;
    Some(Arc::new(Moving { function_index, signature: Signature::any(1, Volatility::Immutable) }.into()))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Moving {
    function_index: usize,
    signature: Signature,
}

impl AggregateUDFImpl for Moving {
    fn name(&self) -> &str {
        let (name, _) = FUNCTIONS[self.function_index];
        name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Window { function_index: self.function_index, ..Window::default() }))
    }
}

/// A queue made of two stacks. Each value is added to the moments once per stack, and never subtracted.
#[derive(Debug, Default)]
struct Window {
    function_index: usize,
    newer: Vec<f64>,
    of_newer: Moments,
    /// One entry per older value, the oldest last. An entry has the moments of its value and of all later values outside `newer`.
    older: Vec<Moments>,
}

impl Accumulator for Window {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        for value in columns[0].as_primitive::<Float64Type>().iter().flatten() {
            self.newer.push(value);
            self.of_newer = self.of_newer.merged(Moments::of(value));
        }
        Ok(())
    }

    fn retract_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        let leaving = columns[0].len() - columns[0].null_count();
        for _ in 0..leaving {
            if self.older.is_empty() {
                self.of_newer = Moments::default();
                for value in self.newer.drain(..).rev() {
                    let after = self.older.last().copied().unwrap_or_default();
                    self.older.push(Moments::of(value).merged(after));
                }
            }
            self.older.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let of_older = self.older.last().copied().unwrap_or_default();
        let moments = of_older.merged(self.of_newer);
        let (_, formula) = FUNCTIONS[self.function_index];
        let value = if moments.count > 0.0 { formula(moments) } else { None };
        // `f64::NAN` is positive, which matters since Arrow orders a NaN by its sign.
        let value = value.map(|value| if value.is_nan() { f64::NAN } else { value });
        Ok(value.into())
    }

    fn size(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.newer[..]) + size_of_val(&self.older[..])
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window has no partial results")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a window has no partial results")
    }
}
