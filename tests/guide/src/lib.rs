//! Each Rust block of the manual is a doctest of this crate. It has only the dependencies that a reader of the manual has.
//!
//! The blocks share one executable. A block with an entity class needs the fence `rust,standalone_crate`, since each runtime of its
//! executable hosts that class.
#![cfg(doctest)]

#[doc = include_str!("../../../README.md")]
mod readme {}

#[doc = include_str!("../../../README.zh-CN.md")]
mod readme_in_chinese {}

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

#[doc = include_str!("../../../docs/guide/operating.md")]
mod operating {}

#[doc = include_str!("../../../docs/guide/patterns.md")]
mod patterns {}

#[doc = include_str!("../../../docs/guide/services.md")]
mod services {}

#[doc = include_str!("../../../docs/guide/durable-state.md")]
mod durable_state {}

#[doc = include_str!("../../../docs/guide/messages.md")]
mod messages {}

#[doc = include_str!("../../../docs/guide/outside-calls.md")]
mod outside_calls {}

#[doc = include_str!("../../../docs/guide/workflows.md")]
mod workflows {}

#[doc = include_str!("../../../docs/how-to/query-entities.md")]
mod queries {}

#[doc = include_str!("../../../docs/guide/topics.md")]
mod topics {}

#[doc = include_str!("../../../docs/guide/long-work.md")]
mod long_work {}

#[doc = include_str!("../../../docs/guide/replicas.md")]
mod replicas {}

#[doc = include_str!("../../../docs/guide/simulation.md")]
mod simulation {}

#[doc = include_str!("../../../docs/guide/learning.md")]
mod learning {}

#[doc = include_str!("../../../docs/guide/training.md")]
mod training {}

#[doc = include_str!("../../../docs/guide/python.md")]
mod python {}

#[doc = include_str!("../../../docs/guide/tuning.md")]
mod tuning {}

#[doc = include_str!("../../../docs/guide/serving.md")]
mod serving {}

#[doc = include_str!("../../../docs/guide/data.md")]
mod data {}

#[doc = include_str!("../../../docs/how-to/files.md")]
mod files {}

#[doc = include_str!("../../../docs/guide/from-ray.md")]
mod from_ray {}

#[doc = include_str!("../../../docs/guide/from-actix.md")]
mod from_actix {}

#[doc = include_str!("../../../docs/how-to/actix-actors.md")]
mod actix_actors {}

#[doc = include_str!("../../../docs/how-to/hooks-and-timers.md")]
mod hooks_and_timers {}

#[doc = include_str!("../../../docs/how-to/stop-stuck-work.md")]
mod stop_stuck_work {}

#[doc = include_str!("../../../docs/how-to/share-a-cluster.md")]
mod share_a_cluster {}

#[doc = include_str!("../../../docs/reference/tasks.md")]
mod rules_of_tasks {}

#[doc = include_str!("../../../docs/reference/actors.md")]
mod rules_of_actors {}

#[doc = include_str!("../../../docs/reference/objects.md")]
mod rules_of_objects {}

#[doc = include_str!("../../../docs/reference/faults.md")]
mod rules_of_faults {}

#[doc = include_str!("../../../docs/how-to/traces.md")]
mod traces {}

#[doc = include_str!("../../../docs/how-to/web.md")]
mod web {}

#[doc = include_str!("../../../docs/how-to/gpus.md")]
mod gpus {}
