//! The text of an export: its syntax, and how it represents the values that users have stored.

pub mod invalid;
pub mod json;
pub mod values;
