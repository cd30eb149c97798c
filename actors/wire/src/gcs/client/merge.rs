//! Merges the answers of several shards to one request.
//!
//! Invariants:
//!
//! - If a row exists during the whole of a paged listing, the listing contains it exactly once. So a merged page does not extend
//!   beyond the lowest key at which a shard with more rows has stopped.
//! - The answer for each id is at the place of the id in the request.

use actinic_actors_base::sorted::OrderBy;
use actinic_gcs::tables::{keys, EventRead, FunctionRead, KeyValueRead, ObjectRead, Page, PageRequest, Read, Reply};
use bytes::Bytes;

use super::GcsError;

/// The request that was split.
#[derive(Debug)]
pub(super) enum Whole {
    /// A write. All parts have the same answer.
    Done,
    /// A listing.
    Pages(Read),
    /// A read of several ids, with the places of each part's answers.
    Places(Vec<Vec<usize>>),
}

/// Merges the answers of all shards into one.
pub(super) fn merge(whole: &Whole, replies: Vec<Reply>) -> Result<Reply, GcsError> {
    let read = match whole {
        Whole::Done => return Ok(replies.into_iter().last().unwrap_or(Reply::Done)),
        Whole::Places(places) => return merge_places(places, replies),
        Whole::Pages(read) => read,
    };
    match read {
        Read::KeyValue(KeyValueRead::List { namespace, page, .. }) => {
            let pages = pages(replies, "keys", keys_of)?;
            Ok(Reply::Keys(merge_pages(pages, page, |key| keys::scoped(namespace, key))))
        }
        Read::Function(FunctionRead::List(page)) => {
            let pages = pages(replies, "functions", functions_of)?;
            Ok(Reply::Functions(merge_pages(pages, page, |function| keys::wide(function.id.0))))
        }
        Read::Object(ObjectRead::List(page)) => {
            let pages = pages(replies, "objects", objects_of)?;
            Ok(Reply::ObjectPage(merge_pages(pages, page, |object| keys::object(object.id))))
        }
        Read::Event(EventRead::List(page)) => {
            let pages = pages(replies, "events", events_of)?;
            Ok(Reply::Events(merge_pages(pages, page, |(number, _)| keys::number(*number))))
        }
        _ => Err(GcsError::UnexpectedReply { asked: "a read of every shard" }),
    }
}

/// Defines functions that each extract one kind of page from a reply.
macro_rules! page_of {
    ($($name:ident: $variant:ident($item:ty)),+ $(,)?) => {
        $(fn $name(reply: Reply) -> Option<Page<$item>> {
            match reply {
                Reply::$variant(page) => Some(page),
                _ => None,
            }
        })+
    };
}

page_of! {
    keys_of: Keys(Bytes),
    functions_of: Functions(actinic_gcs::spec::FunctionInfo),
    objects_of: ObjectPage(actinic_gcs::spec::ObjectInfo),
    events_of: Events((u64, actinic_gcs::spec::Event)),
}

fn pages<T>(
    replies: Vec<Reply>,
    asked: &'static str,
    page_of: impl Fn(Reply) -> Option<Page<T>>,
) -> Result<Vec<Page<T>>, GcsError> {
    replies.into_iter().map(|reply| page_of(reply).ok_or(GcsError::UnexpectedReply { asked })).collect()
}

/// Puts the answers for several ids at their places.
fn merge_places(places: &[Vec<usize>], replies: Vec<Reply>) -> Result<Reply, GcsError> {
    let mut tasks = Vec::new();
    let mut objects = Vec::new();
    for reply in replies {
        match reply {
            Reply::Tasks(part) => tasks.push(part),
            Reply::Objects(part) => objects.push(part),
            _ => return Err(GcsError::UnexpectedReply { asked: "a read of several ids" }),
        }
    }
    let merged = if objects.is_empty() {
        arrange(places, tasks).map(Reply::Tasks)
    } else {
        arrange(places, objects).map(Reply::Objects)
    };
    merged.ok_or(GcsError::UnexpectedReply { asked: "a read of several ids" })
}

/// Joins the answers of all parts, each at its place. Returns `None` if the number of answers is wrong.
fn arrange<T>(places: &[Vec<usize>], parts: Vec<Vec<T>>) -> Option<Vec<T>> {
    let count = places.iter().map(Vec::len).sum();
    let mut whole: Vec<Option<T>> = std::iter::repeat_with(|| None).take(count).collect();
    if parts.len() != places.len() {
        return None;
    }
    for (part_places, part) in places.iter().zip(parts) {
        if part_places.len() != part.len() {
            return None;
        }
        for (place, answer) in part_places.iter().zip(part) {
            let slot = whole.get_mut(*place)?;
            *slot = Some(answer);
        }
    }
    whole.into_iter().collect()
}

/// Merges one page of each shard. Rows with the same key (events) stay on one page, so a page can be slightly longer than requested.
pub(super) fn merge_pages<T>(pages: Vec<Page<T>>, asked: &PageRequest, key_of: impl Fn(&T) -> Bytes) -> Page<T> {
    // The horizon is the lowest key at which a shard with more rows has stopped.
    let horizon = pages.iter().filter_map(|page| page.next.clone()).min();
    let mut rows: Vec<(Bytes, T)> =
        pages.into_iter().flat_map(|page| page.items).map(|item| (key_of(&item), item)).collect();
    rows.order_by(|(one, _), (other, _)| one.cmp(other));
    let within_horizon = match &horizon {
        Some(last) => rows.partition_point(|(key, _)| key <= last),
        None => rows.len(),
    };
    let key_at = |index: usize| &rows[index].0;
    let limit = asked.limit.max(1) as usize;
    let mut len = within_horizon.min(limit);
    while len > 0 && len < within_horizon && key_at(len) == key_at(len - 1) {
        len += 1;
    }
    let has_more = horizon.is_some() || len < rows.len();
    let next = if !has_more {
        None
    } else if len == 0 {
        horizon
    } else {
        Some(key_at(len - 1).clone())
    };
    rows.truncate(len);
    Page { items: rows.into_iter().map(|(_, item)| item).collect(), next }
}
