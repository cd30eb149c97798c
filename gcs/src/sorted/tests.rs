//! Compares the sorted collections with those of the standard library.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use fastrand::Rng;

use super::*;

/// Large, so that a few entries fill a block.
type Value = [u64; 16];

fn change(rng: &mut Rng, key: u32, ours: &mut SortedMap<u32, Value>, model: &mut BTreeMap<u32, Value>) {
    match rng.u8(..100) {
        0..10 => assert_eq!(ours.pop_first(), model.pop_first()),
        10..20 => assert_eq!(ours.pop_last(), model.pop_last()),
        31 => assert!(ours.split_off(&key).into_iter().eq(model.split_off(&key))),
        32..40 => assert!(ours.range_mut(key / 2..key).eq(model.range_mut(key / 2..key))),
        20..30 => {
            ours.entry(key).and_modify(|value| value[1] += 1).or_default()[0] += 1;
            model.entry(key).and_modify(|value| value[1] += 1).or_default()[0] += 1;
        }
        30 => {
            let spared = rng.u32(1..20);
            ours.retain(|other, _| other % spared == 0 || *other > key);
            model.retain(|other, _| other % spared == 0 || *other > key);
        }
        _ => assert_eq!(ours.remove(&key), model.remove(&key)),
    }
}

#[test]
fn a_map_agrees_with_a_b_tree_while_it_grows_and_shrinks() {
    for seed in 0..40 {
        let rng = &mut Rng::with_seed(seed);
        let mut ours = SortedMap::new();
        let mut model = BTreeMap::new();
        let keys = 1 << (seed % 10);
        for step in 0..3_000 {
            let key = rng.u32(..keys);
            if step / 500 % 2 == 0 && rng.u8(..4) > 0 {
                assert_eq!(ours.insert(key, [step; 16]), model.insert(key, [step; 16]));
            } else {
                change(rng, key, &mut ours, &mut model);
            }
            assert_eq!((ours.len(), ours.get(&key)), (model.len(), model.get(&key)), "seed {seed}");
            assert!(ours.blocks().len() == 1 || ours.blocks().iter().all(|block| !block.is_empty()));

            let [start, end] = [key, rng.u32(key + 1..=keys)]
                .map(|key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][rng.usize(..3)]);
            let mut range = ours.range((start, end));
            let mut expected = model.range((start, end));
            for _ in 0..=expected.clone().count() {
                match rng.bool() {
                    true => assert_eq!(range.next(), expected.next(), "seed {seed}"),
                    false => assert_eq!(range.next_back(), expected.next_back(), "seed {seed}"),
                }
            }
            if step % 100 == 0 {
                assert!(ours.iter_mut().eq(&mut model) && ours.clone().into_iter().eq(model.clone()));
            }
        }
    }
}

#[test]
fn the_encoding_is_that_of_the_standard_collections() {
    let model: BTreeMap<u32, BTreeSet<u32>> = (0..300).map(|key| (key * 7 % 300, (0..key).collect())).collect();
    let bytes = rmp_serde::to_vec(&model).unwrap();
    let ours: SortedMap<u32, SortedSet<u32>> = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(rmp_serde::to_vec(&ours).unwrap(), bytes);
    assert_eq!(format!("{ours:?}"), format!("{model:?}"));
}

#[test]
fn relations_of_sets_agree_with_a_b_tree() {
    let items = |bits: u8| (0..4).filter(move |bit| bits >> bit & 1 == 1);
    for both in 0..=u8::MAX {
        let [left, right] = [both, both >> 4].map(items).map(SortedSet::from_iter);
        let [one, other] = [both, both >> 4].map(items).map(BTreeSet::from_iter);
        assert!(left.difference(&right).eq(one.difference(&other)));
        assert!(left.intersection(&right).eq(one.intersection(&other)));
        assert_eq!(
            (left.is_subset(&right), left.is_disjoint(&right)),
            (one.is_subset(&other), one.is_disjoint(&other))
        );
    }
}

#[test]
fn blocks_stay_small_and_follow_the_size_of_the_map() {
    for factor in [1, u64::MAX, 0x9e37_79b9_7f4a_7c15] {
        let mut map: SortedMap<u64, u64> = (0..1_000_000).map(|number| (factor.wrapping_mul(number), number)).collect();
        for spared in [1, 10, 1_000] {
            map.retain(|_, number| *number % spared == 0);
            assert!(map.blocks().iter().all(|block| block.len() <= 256));
            assert!(map.blocks().iter().map(Vec::capacity).sum::<usize>() <= 16 * map.len());
        }
    }
}

#[test]
fn ordering_agrees_with_a_stable_sort() {
    let mut rng = Rng::with_seed(1);
    for len in 0..300 {
        let mut ours: Vec<(u8, usize)> = (0..len).map(|at| (rng.u8(..20), at)).collect();
        let mut model = ours.clone();
        ours.order_by_key(|(key, _)| *key);
        model.sort_by_key(|(key, _)| *key);
        assert_eq!(ours, model);
    }
}
