//! Single decisions of the autoscaler's core.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use actinic_actors::state::demand::{NodeDemand, WaitingGroup};
use actinic_gcs::spec::{NodeSpec, SchedulingStrategy};

use super::*;

fn kind(max: usize, cpus: f64, gpus: f64) -> NodeKind {
    NodeKind { max, resources: resources(cpus, gpus), ..NodeKind::default() }
}

fn class(cpus: f64, gpus: f64) -> ClassSpec {
    ClassSpec { demand: resources(cpus, gpus), ..ClassSpec::default() }
}

fn node(id: u128, resources: ResourceSet, labels: BTreeMap<String, String>) -> NodeDemand {
    let spec = NodeSpec {
        id: NodeId(id),
        address: id.to_string(),
        hostname: String::new(),
        head: false,
        resources: resources.clone(),
        labels,
        object_store_bytes: 0,
        shared_memory: None,
    };
    let (waiting, groups, starting) = Default::default();
    NodeDemand { spec, free: resources, is_draining: false, is_busy: false, waiting, groups, starting }
}

/// A cluster with a head that has no resources. Drains begin when they are requested, and never end.
struct Bench {
    core: AutoscalerCore,
    kinds: BTreeMap<String, NodeKind>,
    cluster: ClusterDemand,
    now: Millis,
    /// The launches that have not joined.
    starting: Vec<Instance>,
    stopped: Vec<Instance>,
    warnings: Vec<String>,
}

impl Bench {
    fn new(kinds: &[(&str, NodeKind)]) -> Self {
        let kinds: BTreeMap<_, _> = kinds.iter().map(|(name, kind)| ((*name).to_owned(), kind.clone())).collect();
        let settings = AutoscalerSettings { kinds: kinds.clone(), idle_ms: 10_000, start_ms: 30_000, run: "a".into() };
        let nodes = vec![node(0, ResourceSet::new(), BTreeMap::new())];
        let cluster = ClusterDemand { nodes, is_complete: true, voters: BTreeMap::new() };
        let (now, starting, stopped, warnings) = Default::default();
        Self { core: AutoscalerCore::new(settings), kinds, cluster, now, starting, stopped, warnings }
    }

    fn usual() -> Self {
        Self::new(&[("big", kind(2, 16.0, 0.0)), ("gpu", kind(4, 8.0, 2.0)), ("small", kind(4, 2.0, 0.0))])
    }

    fn wait(&mut self, class: ClassSpec, count: u32) -> &mut Self {
        self.cluster.nodes[0].waiting.push((class, count));
        self
    }

    fn wait_for_group(&mut self, strategy: PlacementStrategy, missing: Vec<ResourceSet>) -> &mut Self {
        self.cluster.nodes[0].groups.push(WaitingGroup { strategy, missing, placed: Vec::new() });
        self
    }

    fn run(&mut self, ms: u64) -> &mut Self {
        for _ in 0..ms / 200 {
            self.now = self.now.after(200);
            let mut effects = Vec::new();
            self.core.on_answer(self.now, &self.cluster, &mut effects);
            for effect in effects {
                match effect {
                    AutoscalerEffect::Start(instance) => self.starting.push(instance),
                    AutoscalerEffect::Stop(instance, _) => {
                        self.core.on_stopped(self.now, &instance.name, Ok(()), &mut Vec::new());
                        self.starting.retain(|other| *other != instance);
                        self.stopped.push(instance);
                    }
                    AutoscalerEffect::Drain(id, is_on) => {
                        self.cluster.nodes.iter_mut().find(|node| node.spec.id == id).unwrap().is_draining = is_on;
                    }
                    AutoscalerEffect::Warn(text) => self.warnings.push(text),
                    AutoscalerEffect::Inform(_) => {}
                }
            }
        }
        self
    }

    /// The kinds of the launches under way, after a while.
    fn launches(&mut self) -> String {
        self.run(2_000).starting.iter().map(|instance| instance.kind.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// All launches join, with 1 GB of memory.
    fn join(&mut self) -> &mut Self {
        for instance in std::mem::take(&mut self.starting) {
            let NodeKind { resources, mut labels, .. } = self.kinds[&instance.kind].clone();
            labels.extend(instance.labels().map(|(key, value)| (key.to_owned(), value.to_owned())));
            labels.insert("host".into(), "one".into());
            self.cluster.nodes.push(node(self.cluster.nodes.len() as u128, resources.with(MEMORY, 1e9), labels));
        }
        self
    }

    fn with_idle_nodes(count: u32) -> Self {
        let mut bench = Self::new(&[("cpu", kind(4, 1.0, 0.0))]);
        bench.wait(class(1.0, 0.0), count).run(1_000).join().cluster.nodes[0].waiting.clear();
        bench
    }

    fn draining(&self) -> Vec<u128> {
        self.cluster.nodes.iter().filter(|node| node.is_draining).map(|node| node.spec.id.0).collect()
    }
}

#[test]
fn tasks_get_the_most_frugal_kinds() {
    for (cpus, gpus, count, expected) in [
        (1.0, 0.0, 1, "small"),
        (1.0, 0.0, 18, "big small"),
        (4.0, 0.0, 1, "big"),
        (1.0, 0.0, 1_000_000, "big big small small small small"),
        (0.0, 0.5, 4, "gpu"),
        // Three of these add up to less than two GPUs, but need three.
        (0.0, 0.6, 3, "gpu gpu"),
        (0.0, 0.0, 100, ""),
    ] {
        assert_eq!(Bench::usual().wait(class(cpus, gpus), count).launches(), expected, "{count} of {cpus}, {gpus}");
    }
    assert_eq!(Bench::usual().wait(class(1.0, 0.0), 7).wait(class(1.0, 1.0), 1).launches(), "gpu");
}

#[test]
fn groups_get_nodes_for_all_bundles_or_for_none() {
    use PlacementStrategy::{Pack, Spread, StrictPack, StrictSpread};
    for (strategy, count, expected) in [
        (StrictSpread, 3, "small small small"),
        (StrictSpread, 7, "big big gpu small small small small"),
        (StrictSpread, 11, ""),
        (StrictPack, 3, "big"),
        (StrictPack, 17, ""),
        (Pack, 3, "small small"),
        (Spread, 2, "small"),
    ] {
        let mut bench = Bench::usual();
        assert_eq!(bench.wait_for_group(strategy, vec![resources(1.0, 0.0); count]).launches(), expected);
        assert_eq!(bench.join().launches(), "");
        assert_eq!(bench.warnings.len(), usize::from(expected.is_empty()), "{:?}", bench.warnings);
    }
    let mixed = vec![resources(1.0, 0.0), resources(1.0, 1.0)];
    assert_eq!(Bench::usual().wait_for_group(StrictSpread, mixed).launches(), "gpu small");
}

#[test]
fn a_lost_bundle_avoids_the_nodes_of_its_strict_spread() {
    let mut bench = Bench::with_idle_nodes(1);
    bench.wait_for_group(PlacementStrategy::StrictSpread, vec![resources(0.5, 0.0)]);
    assert_eq!(bench.launches(), "");
    bench.cluster.nodes[0].groups[0].placed.push(NodeId(1));
    assert_eq!(bench.launches(), "cpu");
}

#[test]
fn labels_and_their_fallbacks_select_the_kind() {
    let zone = |name| LabelSelector::default().with("zone", name);
    let in_zone = |name: &str| NodeKind { labels: [("zone".into(), name.into())].into(), ..kind(1, 1.0, 0.0) };
    let fallback = SchedulingStrategy::LabelFallback(vec![zone("d"), zone("b"), zone("a")]);
    for (labels, strategy, expected) in [
        (zone("b"), SchedulingStrategy::Default, "b"),
        (zone("c"), SchedulingStrategy::Default, ""),
        (zone("c"), fallback.clone(), "b"),
        (zone("a"), fallback, "a"),
        (zone("!c"), SchedulingStrategy::NodeLabel { hard: zone("!d"), soft: zone("b") }, "b"),
        (zone("!c"), SchedulingStrategy::NodeAffinity { node: NodeId(9), soft: false }, ""),
    ] {
        let mut bench = Bench::new(&[("a", in_zone("a")), ("b", in_zone("b"))]);
        assert_eq!(bench.wait(ClassSpec { labels, strategy, ..class(1.0, 0.0) }, 1).launches(), expected);
    }
}

#[test]
fn demand_of_a_moment_launches_nothing() {
    let mut bench = Bench::usual();
    for _ in 0..10 {
        bench.wait(class(1.0, 0.0), 5).run(400).cluster.nodes[0].waiting.clear();
        bench.run(200);
    }
    assert_eq!(bench.launches(), "");
}

#[test]
fn a_node_corrects_what_was_assumed_of_its_kind() {
    let much_memory = ClassSpec { demand: resources(1.0, 0.0).with(MEMORY, 2e9), ..ClassSpec::default() };
    let elsewhere = ClassSpec { labels: LabelSelector::default().with("host", "!one"), ..class(1.0, 0.0) };
    for (class, launches) in [(much_memory, 1), (elsewhere, 2)] {
        let mut bench = Bench::new(&[("cpu", kind(9, 1.0, 0.0))]);
        bench.wait(class, 1);
        for _ in 0..20 {
            let _ = bench.run(1_000).join();
        }
        assert_eq!((bench.cluster.nodes.len() - 1, bench.warnings.len()), (launches, 1), "{:?}", bench.warnings);
    }
}

#[test]
fn a_kind_that_does_not_start_gives_way_to_another() {
    let mut bench = Bench::usual();
    assert_eq!(bench.wait(class(1.0, 0.0), 1).launches(), "small");
    bench.core.on_ended(bench.now, bench.starting[0].clone(), "no quota", &mut Vec::new());
    assert_eq!(bench.launches(), "big");
    assert_eq!(bench.run(29_000).launches(), "small");
    assert_eq!(bench.stopped.len(), 2);
}

#[test]
fn a_drain_is_cancelled_when_needed_or_stuck() {
    let mut bench = Bench::with_idle_nodes(2);
    assert_eq!(bench.run(9_000).draining().len(), 0);
    assert_eq!(bench.run(2_000).draining(), [1, 2]);
    assert_eq!(bench.wait(class(1.0, 0.0), 1).launches(), "");
    assert_eq!(bench.draining(), [2]);
    assert_eq!(bench.run(60_000).draining().len(), 0);
    assert_eq!(bench.run(60_000).draining(), [2]);
    assert!(bench.stopped.is_empty());
}

#[test]
fn the_drain_of_an_operator_goes_on() {
    let mut bench = Bench::with_idle_nodes(1);
    bench.run(200).cluster.nodes[1].is_draining = true;
    assert_eq!(bench.wait(class(1.0, 0.0), 1).launches(), "cpu");
    assert_eq!(bench.run(100_000).draining(), [1]);
}

#[test]
fn an_incomplete_answer_removes_nothing() {
    let mut bench = Bench::with_idle_nodes(2);
    bench.run(200).cluster.is_complete = false;
    bench.cluster.nodes.pop();
    assert_eq!((bench.run(100_000).draining().len(), bench.stopped.len()), (0, 0));
    bench.cluster.is_complete = true;
    assert_eq!((bench.run(11_000).draining().len(), bench.stopped.len()), (1, 1));
}

#[test]
fn voters_are_drained_last_and_one_at_a_time() {
    let mut bench = Bench::with_idle_nodes(4);
    bench.cluster.voters = ["0", "1", "2"].map(|address| (address.to_owned(), true)).into();
    assert_eq!(bench.run(12_000).draining(), [3, 4]);
    bench.cluster.nodes.truncate(3);
    assert_eq!(bench.run(2_000).draining(), [1]);
    bench.cluster.nodes.remove(1);
    bench.cluster.voters.insert("1".into(), false);
    assert_eq!(bench.run(2_000).draining().len(), 0);
    bench.cluster.voters.remove("1");
    assert_eq!(bench.run(200).draining(), [2]);
}

#[test]
fn a_new_core_adopts_nodes_and_applies_its_bounds() {
    let cluster = Bench::with_idle_nodes(3).cluster;
    let mut smaller =
        Bench { cluster: cluster.clone(), ..Bench::new(&[("cpu", NodeKind { min: 1, ..kind(2, 1.0, 0.0) })]) };
    assert_eq!((smaller.launches().as_str(), smaller.draining().len()), ("", 1));
    assert_eq!(smaller.run(10_000).draining().len(), 2);
    let mut other = Bench { cluster, ..Bench::usual() };
    assert_eq!(other.run(20_000).draining().len(), 0);
}
