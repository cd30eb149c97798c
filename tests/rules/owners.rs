//! Ownership and recovery of objects.
