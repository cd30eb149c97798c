//! Resource demands and supplies in fixed point.
//!
//! A quantity is stored in ten-thousandths of a unit (as in Ray), so ten tasks of `0.1` GPU fill one GPU exactly. `memory` is in
//! bytes.
//!
//! Invariants: no quantity is negative; a quantity of zero is removed, so equal sets compare equal. An invalid number (negative,
//! infinite, NaN) is stored as a marker above all quantities, so no node can satisfy it. [`ResourceSet::check`] reports such a marker.

use std::{borrow::Cow, fmt};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::sorted::SortedMap;

/// A quantity of one resource, in ten-thousandths of a unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Quantity(pub u64);

impl Quantity {
    /// Ten-thousandths in one unit.
    pub const UNIT: u64 = 10_000;
    /// One whole unit.
    pub const ONE: Self = Self(Self::UNIT);

    const NOT_A_NUMBER: Self = Self(u64::MAX);
    const NEGATIVE: Self = Self(u64::MAX - 1);
    const TOO_LARGE: Self = Self(u64::MAX - 2);

    /// The nearest quantity to `units`, or a marker if `units` is negative, infinite or NaN: see [`ResourceSet::check`].
    #[must_use]
    pub fn of(units: f64) -> Self {
        let scaled = (units * Self::UNIT as f64).round();
        // The limit keeps every valid quantity below the markers.
        let scaled_max = (1_u64 << 50) as f64 * Self::UNIT as f64;
        if scaled.is_nan() {
            Self::NOT_A_NUMBER
        } else if units < 0.0 {
            Self::NEGATIVE
        } else if scaled > scaled_max {
            Self::TOO_LARGE
        } else {
            Self(scaled as u64)
        }
    }

    fn fault(self) -> Option<QuantityFault> {
        match self {
            Self::NOT_A_NUMBER => Some(QuantityFault::NotANumber),
            Self::NEGATIVE => Some(QuantityFault::Negative),
            Self::TOO_LARGE => Some(QuantityFault::TooLarge),
            _ => None,
        }
    }

    /// The quantity in units.
    #[must_use]
    pub fn units(self) -> f64 {
        self.0 as f64 / Self::UNIT as f64
    }

    /// Whether the quantity is zero.
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fault() {
            Some(fault) => write!(f, "{fault}"),
            None => write!(f, "{}", self.units()),
        }
    }
}

/// Why a number is not a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum QuantityFault {
    #[error("not a number")]
    NotANumber,
    #[error("negative")]
    Negative,
    /// Infinite, or more than 2^50 units.
    #[error("infinite or too large")]
    TooLarge,
}

/// A resource with an invalid quantity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the quantity of `{resource}` is {fault}")]
pub struct InvalidQuantity {
    /// The name of the resource.
    pub resource: String,
    /// Why the quantity is invalid.
    pub fault: QuantityFault,
}

/// Quantities by resource name: `CPU`, `GPU`, `memory` (bytes) and custom ones.
// A vector sorted by name. Each task with options has such a set, and a map would take over 400 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ResourceSet(Vec<(Cow<'static, str>, Quantity)>);

impl Serialize for ResourceSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for ResourceSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let sorted = SortedMap::<String, Quantity>::deserialize(deserializer)?;
        Ok(Self(sorted.into_iter().map(|(name, quantity)| (name.into(), quantity)).collect()))
    }
}

/// The name of the CPU resource.
pub const CPU: &str = "CPU";
/// The name of the GPU resource.
pub const GPU: &str = "GPU";
/// The name of the memory resource, which is counted in bytes.
pub const MEMORY: &str = "memory";

impl ResourceSet {
    /// An empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns this set with `units` of the resource `name`.
    #[must_use]
    pub fn with(mut self, name: &str, units: f64) -> Self {
        self.set(name, Quantity::of(units));
        self
    }

    /// Checks that all quantities are valid.
    ///
    /// # Errors
    /// The first resource with a quantity that is negative, infinite or NaN.
    pub fn check(&self) -> Result<(), InvalidQuantity> {
        for (name, quantity) in self.iter() {
            if let Some(fault) = quantity.fault() {
                return Err(InvalidQuantity { resource: name.to_owned(), fault });
            }
        }
        Ok(())
    }

    /// Sets the quantity of `name`. Zero removes the entry.
    pub fn set(&mut self, name: &str, quantity: Quantity) {
        match self.place_of(name) {
            Ok(at) if quantity.is_zero() => {
                self.0.remove(at);
            }
            Ok(at) => {
                let (_, stored) = &mut self.0[at];
                *stored = quantity;
            }
            Err(_) if quantity.is_zero() => {}
            Err(at) => {
                let name = match name {
                    CPU => Cow::Borrowed(CPU),
                    GPU => Cow::Borrowed(GPU),
                    MEMORY => Cow::Borrowed(MEMORY),
                    custom => Cow::Owned(custom.to_owned()),
                };
                self.0.insert(at, (name, quantity));
            }
        }
    }

    fn place_of(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| (**other).cmp(name))
    }

    /// The quantity of `name`. Zero if it is absent.
    #[must_use]
    pub fn of(&self, name: &str) -> Quantity {
        let Ok(at) = self.place_of(name) else { return Quantity::default() };
        let (_, quantity) = self.0[at];
        quantity
    }

    /// All quantities, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Quantity)> {
        self.0.iter().map(|(name, quantity)| (&**name, *quantity))
    }

    /// Whether all quantities are zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `self` has at least `demand`.
    #[must_use]
    pub fn covers(&self, demand: &Self) -> bool {
        demand.0.iter().all(|(name, quantity)| self.of(name) >= *quantity)
    }

    /// Subtracts `demand`.
    ///
    /// # Errors
    /// The name of the first resource that does not suffice. The set is unchanged then.
    pub fn take(&mut self, demand: &Self) -> Result<(), String> {
        if let Some((name, _)) = demand.0.iter().find(|(name, quantity)| self.of(name) < *quantity) {
            return Err(name.to_string());
        }
        for (name, quantity) in &demand.0 {
            let left = self.of(name).0 - quantity.0;
            self.set(name, Quantity(left));
        }
        Ok(())
    }

    /// Lowers each quantity to the quantity in `other`, if `other` has less.
    pub fn min_with(&mut self, other: &Self) {
        self.0.retain_mut(|(name, quantity)| {
            *quantity = other.of(name).min(*quantity);
            !quantity.is_zero()
        });
    }

    /// Raises each quantity to the quantity in `other`, if `other` has more.
    pub fn max_with(&mut self, other: &Self) {
        for (name, quantity) in &other.0 {
            if self.of(name) < *quantity {
                self.set(name, *quantity);
            }
        }
    }

    /// Adds the quantities of `other`.
    pub fn add(&mut self, other: &Self) {
        for (name, quantity) in &other.0 {
            let sum = self.of(name).0.saturating_add(quantity.0);
            self.set(name, Quantity(sum).min(Quantity::TOO_LARGE));
        }
    }
}

impl fmt::Display for ResourceSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, (name, quantity)) in self.iter().enumerate() {
            let separator = if at == 0 { "" } else { ", " };
            if name == MEMORY {
                write!(f, "{separator}{name}: {} B", quantity.units())?;
            } else {
                write!(f, "{separator}{name}: {quantity}")?;
            }
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee: Fractions are exact: ten tenths of a GPU fill one GPU. Quantities are rounded to the nearest 0.0001, so six times `1.0
    // / 6.0` exceeds one.
    // Also tested by `fractions_fill_a_device_before_they_open_the_next`.
    #[test]
    fn ten_tenths_fill_one_unit_exactly() {
        let mut free = ResourceSet::new().with(GPU, 1.0);
        let tenth = ResourceSet::new().with(GPU, 0.1);
        for _ in 0..10 {
            free.take(&tenth).expect("a tenth is free");
        }
        assert!(free.is_empty());
        assert_eq!(free.take(&tenth), Err(GPU.to_owned()));
    }

    #[test]
    fn the_error_names_an_invalid_quantity() {
        let check =
            |units| ResourceSet::new().with(CPU, 1.0).with(GPU, units).check().map_err(|error| error.to_string());
        for units in [0.0, -0.0, 0.5, 1e15] {
            assert_eq!(check(units), Ok(()));
        }
        let refused = [
            (f64::NAN, "not a number"),
            (-1.0, "negative"),
            (-1e-9, "negative"),
            (f64::NEG_INFINITY, "negative"),
            (f64::INFINITY, "infinite or too large"),
            (1e300, "infinite or too large"),
        ];
        for (units, fault) in refused {
            assert_eq!(check(units), Err(format!("the quantity of `GPU` is {fault}")));
        }
    }

    #[test]
    fn a_sum_that_overflows_is_too_large() {
        let huge = ResourceSet::new().with(MEMORY, 1e15);
        let mut sum = huge.clone();
        sum.add(&huge);
        assert_eq!(sum.check().unwrap_err().fault, QuantityFault::TooLarge);
    }

    #[test]
    fn a_refused_take_changes_nothing() {
        let mut free = ResourceSet::new().with(CPU, 2.0).with(GPU, 1.0);
        let before = free.clone();
        assert!(free.take(&ResourceSet::new().with(CPU, 1.0).with(GPU, 2.0)).is_err());
        assert_eq!(free, before);
    }

    #[test]
    fn taken_resources_can_be_released() {
        let mut free = ResourceSet::new().with(CPU, 2.0).with("tpu", 4.0);
        let before = free.clone();
        let demand = ResourceSet::new().with(CPU, 0.5).with("tpu", 4.0);
        free.take(&demand).expect("enough is free");
        assert!(!free.covers(&demand));
        free.add(&demand);
        assert_eq!(free, before);
    }
}
