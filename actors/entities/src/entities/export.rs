//! The text of an export: its syntax, and the stored values of users within it.

pub mod json;
pub mod values;
