//! Each Rust block of the guide is a doctest of this crate. It has only the dependencies that a reader of the guide has.
#![cfg(doctest)]

#[doc = include_str!("../../../docs/guide/start.md")]
mod start {}

#[doc = include_str!("../../../docs/guide/start.zh-CN.md")]
mod start_in_chinese {}

#[doc = include_str!("../../../docs/guide/tasks.md")]
mod tasks {}

#[doc = include_str!("../../../docs/guide/actors.md")]
mod actors {}

#[doc = include_str!("../../../docs/guide/objects.md")]
mod objects {}

#[doc = include_str!("../../../docs/guide/clusters.md")]
mod clusters {}

#[doc = include_str!("../../../docs/guide/faults.md")]
mod faults {}

#[doc = include_str!("../../../docs/guide/learning.md")]
mod learning {}

#[doc = include_str!("../../../docs/guide/tuning.md")]
mod tuning {}

#[doc = include_str!("../../../docs/guide/serving.md")]
mod serving {}

#[doc = include_str!("../../../docs/guide/data.md")]
mod data {}

#[doc = include_str!("../../../docs/guide/operating.md")]
mod operating {}

#[doc = include_str!("../../../docs/guide/patterns.md")]
mod patterns {}
