//! Search spaces.
//!
//! A space is a tree of *parts*: the root, and each space that [`Space::when`] has added. A configuration always *uses* the root. It uses
//! another part if it uses that part's parent, and the part's condition holds. Searches work in the unit cube of each part.

mod dimension;
mod grid;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use self::dimension::Dimension;
use crate::{Config, Error, Result, Value};

/// The numbers of the branches that lead from the root to a part.
pub(crate) type PartPath = Vec<usize>;

/// What a space holds under the name of a hyperparameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Entry {
    When(Vec<Value>, Space),
    #[serde(untagged)]
    Range(Dimension),
}

/// A part with its condition: the hyperparameter `name` has one of the `values`.
#[derive(Clone, Copy)]
struct Branch<'a> {
    name: &'a str,
    values: &'a [Value],
    part: &'a Space,
}

impl Branch<'_> {
    fn holds(&self, config: &Config) -> bool {
        config.0.get(self.name).is_some_and(|value| self.values.contains(value))
    }

    fn excludes(&self, other: &Self) -> bool {
        self.name == other.name && !self.values.iter().any(|value| other.values.contains(value))
    }
}

/// The hyperparameters of a search, with their ranges. All bounds are included.
///
/// [`Tuner::run`](crate::Tuner::run) checks the space, and returns an error for an empty range or a repeated name.
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{function, Config, Space, Tuner};
///
/// #[remote]
/// fn constant_loss(_config: Config) -> f64 {
///     0.0
/// }
///
/// let space = Space::new()
///     .log_uniform("rate", 1e-5, 0.1)
///     .uniform("dropout", 0.0, 0.5)
///     .int("layers", 1, 4)
///     .choice("optimizer", ["adam", "sgd"]);
///
/// let _rt = Runtime::init()?;
/// let results = Tuner::minimize(space).trials(10).run(function(|config| constant_loss.remote(config)))?;
/// for trial in &results.trials {
///     assert!((1e-5..=0.1).contains(&trial.config.float("rate")));
///     assert!(["adam", "sgd"].contains(&trial.config.text("optimizer")));
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[must_use]
pub struct Space(Vec<(String, Entry)>);

impl Space {
    /// A space without hyperparameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// The names of the entries that differ between the two spaces, or that only one space has.
    pub(crate) fn differences(&self, other: &Self) -> String {
        let only_in_self = self.0.iter().filter(|entry| !other.0.contains(entry));
        let only_in_other = other.0.iter().filter(|entry| !self.0.contains(entry));
        let names: BTreeSet<_> = only_in_self.chain(only_in_other).map(|(name, _)| format!("`{name}`")).collect();
        if names.is_empty() {
            return "the order of its hyperparameters".to_owned();
        }
        Vec::from_iter(names).join(", ")
    }

    fn with(mut self, name: &str, dimension: Dimension) -> Self {
        self.0.push((name.to_owned(), Entry::Range(dimension)));
        self
    }

    /// Adds a real number.
    pub fn uniform(self, name: &str, low: f64, high: f64) -> Self {
        self.with(name, Dimension::Uniform(low, high))
    }

    /// Adds a positive number with a uniform logarithm, such as a learning rate.
    pub fn log_uniform(self, name: &str, low: f64, high: f64) -> Self {
        self.with(name, Dimension::LogUniform(low, high))
    }

    /// Adds an integer.
    pub fn int(self, name: &str, low: i64, high: i64) -> Self {
        self.with(name, Dimension::Int(low, high))
    }

    /// Adds one of these values, which have no order. They can be lists: `choice("hidden", [vec![64], vec![64, 32]])`.
    pub fn choice(self, name: &str, values: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        self.with(name, Dimension::Choice(values.into_iter().map(Into::into).collect()))
    }

    /// Adds the hyperparameters of `space` to the trials in which `name` has one of these values. `name` is a `choice` or an `int` of
    /// this space. `space` can have conditions on its own hyperparameters. Two added spaces can share a name if their conditions exclude
    /// each other.
    ///
    /// TPE tunes each such part with its own trials, and takes half of its decisions between parts at random. So it also finds a family
    /// of models that is good only after tuning.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_tune::{function, Config, Search, Space, Tuner};
    /// # #[remote]
    /// # fn model_loss(_config: Config) -> f64 { 0.0 }
    /// # let _rt = Runtime::init()?;
    /// let space = Space::new()
    ///     .choice("model", ["forest", "network"])
    ///     .when("model", ["forest"], Space::new().choice("trees", [10, 100, 500]))
    ///     .when("model", ["network"], Space::new().choice("rate", [0.001, 0.01]));
    ///
    /// let results = Tuner::minimize(space).search(Search::Grid).run(function(|config| model_loss.remote(config)))?;
    /// assert_eq!(results.trials.len(), 3 + 2); // three forests and two networks
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn when(mut self, name: &str, values: impl IntoIterator<Item = impl Into<Value>>, space: Self) -> Self {
        let values = values.into_iter().map(Into::into).collect();
        self.0.push((name.to_owned(), Entry::When(values, space)));
        self
    }

    /// The hyperparameters of this part, without the hyperparameters of its branches.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &Dimension)> {
        self.0.iter().filter_map(|(name, entry)| match entry {
            Entry::Range(dimension) => Some((name.as_str(), dimension)),
            Entry::When(..) => None,
        })
    }

    pub(crate) fn dimensions(&self) -> impl Iterator<Item = &Dimension> {
        self.parameters().map(|(_, dimension)| dimension)
    }

    fn dimension(&self, name: &str) -> Option<&Dimension> {
        self.parameters().find(|(other, _)| *other == name).map(|(_, dimension)| dimension)
    }

    fn branches(&self) -> impl Iterator<Item = Branch<'_>> {
        self.0.iter().filter_map(|(name, entry)| match entry {
            Entry::When(values, part) => Some(Branch { name, values, part }),
            Entry::Range(_) => None,
        })
    }

    pub(crate) fn has_condition_on(&self, name: &str) -> bool {
        self.branches().any(|branch| branch.name == name)
    }

    /// The hyperparameters of all parts.
    fn all_parameters(&self) -> Vec<(&str, &Dimension)> {
        let in_branches = self.branches().flat_map(|branch| branch.part.all_parameters());
        self.parameters().chain(in_branches).collect()
    }

    /// The names of the hyperparameters of all parts, without duplicates.
    pub(crate) fn names(&self) -> Vec<&str> {
        let mut known = BTreeSet::new();
        let mut names = Vec::new();
        for (name, _) in self.all_parameters() {
            let is_new = known.insert(name);
            if is_new {
                names.push(name);
            }
        }
        names
    }

    /// The children of this part that a configuration uses. `path` leads to this part.
    fn parts_under<'a>(&'a self, path: &[usize], config: &Config) -> Vec<(PartPath, &'a Self)> {
        let used = self.branches().enumerate().filter(|(_, branch)| branch.holds(config));
        used.map(|(at, branch)| ([path, &[at]].concat(), branch.part)).collect()
    }

    /// The parts that a configuration uses.
    pub(crate) fn parts(&self, config: &Config) -> Vec<(PartPath, &Self)> {
        let mut parts = vec![(PartPath::new(), self)];
        let mut next = 0;
        while let Some((path, part)) = parts.get(next) {
            let children = part.parts_under(path, config);
            parts.extend(children);
            next += 1;
        }
        parts
    }

    /// Adds the values that a configuration lacks. `choose` gives a point for each part that the completed configuration uses.
    pub(crate) fn complete(&self, mut config: Config, mut choose: impl FnMut(&[usize], &Self) -> Vec<f64>) -> Config {
        let mut open = vec![(PartPath::new(), self)];
        while let Some((path, part)) = open.pop() {
            let point = choose(&path, part);
            for ((name, dimension), unit) in part.parameters().zip(point) {
                config.0.entry(name.to_owned()).or_insert_with(|| dimension.value(unit));
            }
            open.extend(part.parts_under(&path, &config));
        }
        config
    }

    /// The coordinates of a configuration in this part.
    pub(crate) fn point(&self, config: &Config) -> Vec<f64> {
        let mut point = Vec::new();
        for (name, dimension) in self.parameters() {
            let unit = config.0.get(name).map_or(0.5, |value| dimension.unit(value));
            point.push(unit);
        }
        point
    }

    /// The indices of a configuration's values, which distinguish it from all other configurations. `None` if it has a continuous value.
    pub(crate) fn key(&self, config: &Config) -> Option<Vec<usize>> {
        let mut key = Vec::new();
        for (name, dimension) in self.parameters() {
            let value = config.0.get(name)?;
            let index = dimension.index(value)?;
            key.push(index);
        }
        for branch in self.branches().filter(|branch| branch.holds(config)) {
            let key_of_branch = branch.part.key(config)?;
            key.extend(key_of_branch);
        }
        Some(key)
    }

    pub(crate) fn check(&self) -> Result<()> {
        let invalid = |name: &str, fault: &str| Err(Error::Invalid(format!("`{name}` {fault}")));
        let mut own_names = BTreeSet::new();
        for (name, dimension) in self.parameters() {
            if let Some(fault) = dimension.fault() {
                return invalid(name, fault);
            }
            let is_new = own_names.insert(name);
            if !is_new {
                return invalid(name, "is in the space twice");
            }
        }
        for (at, branch) in self.branches().enumerate() {
            let Some(dimension) = self.dimension(branch.name).filter(|dimension| dimension.count().is_some()) else {
                return invalid(branch.name, "has a `when`, so it must be a `choice` or an `int` of the same space");
            };
            if branch.values.is_empty() {
                return invalid(branch.name, "has a `when` without values");
            }
            if let Some(value) = branch.values.iter().find(|value| !dimension.contains(value)) {
                return invalid(branch.name, &format!("has a `when` for {value:?}, which is none of its values"));
            }
            branch.part.check()?;
            let coexisting_branches = self.branches().take(at).filter(|other| !other.excludes(&branch));
            let taken: BTreeSet<&str> = coexisting_branches.flat_map(|other| other.part.names()).collect();
            let names = branch.part.names();
            if let Some(name) = names.iter().find(|name| own_names.contains(*name) || taken.contains(*name)) {
                return invalid(name, "is in the space twice");
            }
        }
        Ok(())
    }

    /// Checks the values of a configuration from `try_first`. Some values may be missing.
    pub(crate) fn check_first(&self, config: &Config) -> Result<()> {
        let parts = self.parts(config);
        for (name, value) in &config.0 {
            let fault = match parts.iter().find_map(|(_, part)| part.dimension(name)) {
                Some(dimension) if dimension.contains(value) => continue,
                Some(dimension) => format!("is not in {dimension:?}"),
                None => "is not in the space, or the point does not meet its condition".to_owned(),
            };
            return Err(Error::Invalid(format!("`{name}` = {value:?} of a first point {fault}")));
        }
        Ok(())
    }
}
