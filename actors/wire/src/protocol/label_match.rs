//! Label constraints of a scheduling class: the nodes on which its tasks may run.

use std::{collections::BTreeMap, fmt};

use actinic_actors_base::options::{RunSettings, SchedulingStrategy};

use super::ClassSpec;

impl ClassSpec {
    /// Whether tasks of this class may run on a node with these labels.
    #[must_use]
    pub fn admits(&self, labels: &BTreeMap<String, String>) -> bool {
        let fits_strategy = match &self.strategy {
            SchedulingStrategy::NodeLabel { hard, .. } => hard.fits(labels),
            _ => true,
        };
        fits_strategy && self.labels.fits(labels)
    }

    /// Whether the class has soft label constraints.
    #[must_use]
    pub fn has_preference(&self) -> bool {
        matches!(&self.strategy, SchedulingStrategy::NodeLabel { soft, .. } if !soft.is_empty())
    }

    /// Whether a node with these labels meets the soft constraints.
    #[must_use]
    pub fn prefers(&self, labels: &BTreeMap<String, String>) -> bool {
        matches!(&self.strategy, SchedulingStrategy::NodeLabel { soft, .. } if soft.fits(labels))
    }
}

impl fmt::Display for ClassSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.demand)?;
        if let SchedulingStrategy::NodeLabel { hard, .. } = &self.strategy {
            write!(f, " where {hard}")?;
        }
        let conditions = RunSettings::conditions(&self.labels);
        if !conditions.is_empty() {
            write!(f, " where {conditions}")?;
        }
        if let SchedulingStrategy::LabelFallback(fallbacks) = &self.strategy {
            for labels in fallbacks {
                if labels.is_empty() {
                    write!(f, ", or else anywhere")?;
                } else {
                    write!(f, ", or else where {labels}")?;
                }
            }
        }
        Ok(())
    }
}
