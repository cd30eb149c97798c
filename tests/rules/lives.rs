//! The life of each kind of actor.
