//! Sections about resources.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
