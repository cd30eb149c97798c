//! Sections about ppo.

use crate::section::Section;

pub(crate) const SECTIONS: &[Section] = &[];
