//! Sections about inference.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
