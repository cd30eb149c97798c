//! Sections about serving.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
