//! Sections about training.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
