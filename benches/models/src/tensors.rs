//! Sections about tensors.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
