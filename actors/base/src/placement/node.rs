//! The pool of resources of a node or a bundle, with numbered devices.
//!
//! Invariants: for each resource and each device, free and allocated quantities add up to the total; a device is never allocated
//! twice.

use actinic_gcs::{resources::GPU, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

use super::explain::{Infeasible, Refusal};
use crate::sorted::SortedMap;

/// A device of a resource, such as one GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The number of the device on its node.
    pub index: u32,
    /// The quantity that belongs to this pool: one, or a fraction in a bundle that requested a fraction.
    pub capacity: Quantity,
    /// The free part of `capacity`.
    pub free: Quantity,
}

/// A part of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceShare {
    /// The number of the device on its node.
    pub index: u32,
    pub share: Quantity,
}

/// An allocation from a pool. Return it once, with [`NodeResources::release`].
#[derive(Debug, PartialEq, Eq)]
#[must_use = "resources stay allocated until they are released"]
pub struct Allocation {
    demand: ResourceSet,
    devices: SortedMap<String, Vec<DeviceShare>>,
}

impl Allocation {
    #[must_use]
    pub fn demand(&self) -> &ResourceSet {
        &self.demand
    }

    /// The allocated devices of `resource`, ordered by number: the content of `CUDA_VISIBLE_DEVICES` and similar variables.
    #[must_use]
    pub fn devices(&self, resource: &str) -> &[DeviceShare] {
        self.devices.get(resource).map_or(&[], Vec::as_slice)
    }
}

/// A pool of resources.
///
/// A *fraction* of a device goes to the device with the least free capacity that suffices, so that whole devices stay free. In a tie,
/// the device with the lower number wins. A *whole number* takes that many free devices, the lowest numbers first.
///
/// ```
/// # use actinic_gcs::{resources::{CPU, GPU}, ResourceSet};
/// # use actinic_actors_base::placement::NodeResources;
/// let mut node = NodeResources::new(ResourceSet::new().with(CPU, 8.0).with(GPU, 2.0));
/// let half = node.try_allocate(&ResourceSet::new().with(CPU, 1.0).with(GPU, 0.5))?;
/// let whole = node.try_allocate(&ResourceSet::new().with(GPU, 1.0))?;
/// assert_eq!((half.devices(GPU)[0].index, whole.devices(GPU)[0].index), (0, 1));
/// node.release(half);
/// node.release(whole);
/// assert_eq!(node.free(), node.total());
/// # Ok::<_, actinic_actors_base::placement::Refusal>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeResources {
    total: ResourceSet,
    free: ResourceSet,
    devices: SortedMap<String, Vec<Device>>,
}

impl NodeResources {
    /// The maximum number of separate devices of one resource. A larger total is treated as a plain quantity.
    pub const DEVICES_MAX: u64 = 4_096;

    /// A pool without allocations, in which the resource `GPU` has devices.
    #[must_use]
    pub fn new(total: ResourceSet) -> Self {
        Self::with_devices(total, &[GPU])
    }

    /// A pool without allocations, in which each resource in `names` has devices, numbered from 0. A fraction in the total becomes a
    /// last, smaller device.
    #[must_use]
    pub fn with_devices(total: ResourceSet, names: &[&str]) -> Self {
        let mut devices = SortedMap::new();
        for name in names {
            let Quantity(amount) = total.of(name);
            let count = amount.div_ceil(Quantity::UNIT);
            if count == 0 || count > Self::DEVICES_MAX {
                continue;
            }
            let mut resource_devices = Vec::with_capacity(count as usize);
            for index in 0..count {
                let rest = amount - index * Quantity::UNIT;
                let capacity = Quantity(rest.min(Quantity::UNIT));
                resource_devices.push(Device { index: index as u32, capacity, free: capacity });
            }
            devices.insert((*name).to_owned(), resource_devices);
        }
        Self { free: total.clone(), total, devices }
    }

    /// The pool of a bundle that reserved `allocation`. The pool has the devices of that allocation.
    #[must_use]
    pub fn of_allocation(allocation: &Allocation) -> Self {
        let mut devices = SortedMap::new();
        for (name, shares) in &allocation.devices {
            let resource_devices =
                shares.iter().map(|taken| Device { index: taken.index, capacity: taken.share, free: taken.share });
            devices.insert(name.clone(), resource_devices.collect());
        }
        Self { total: allocation.demand.clone(), free: allocation.demand.clone(), devices }
    }

    #[must_use]
    pub fn total(&self) -> &ResourceSet {
        &self.total
    }

    #[must_use]
    pub fn free(&self) -> &ResourceSet {
        &self.free
    }

    /// The devices of `resource`. Empty if it has none.
    #[must_use]
    pub fn devices(&self, resource: &str) -> &[Device] {
        self.devices.get(resource).map_or(&[], Vec::as_slice)
    }

    fn devices_mut(&mut self, resource: &str) -> &mut [Device] {
        self.devices.get_mut(resource).map_or(&mut [], Vec::as_mut_slice)
    }

    /// The largest demand for the devices of `resource` that fits now. `None` if the resource has no devices.
    #[must_use]
    pub fn largest_free(&self, resource: &str) -> Option<Quantity> {
        let devices = self.devices(resource);
        let on_one_device = devices.iter().map(|device| device.free).max()?;
        let whole_devices = devices.iter().filter(|device| device.free == Quantity::ONE).count() as u64;
        let on_whole_devices = Quantity(whole_devices * Quantity::UNIT);
        Some(on_one_device.max(on_whole_devices))
    }

    /// This pool without any allocations.
    #[must_use]
    pub fn emptied(&self) -> Self {
        let mut empty = self.clone();
        empty.free = empty.total.clone();
        for device in empty.devices.values_mut().flatten() {
            device.free = device.capacity;
        }
        empty
    }

    /// Allocates `demand`.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if too little is free now, [`Refusal::Infeasible`] if the demand can never be satisfied.
    pub fn try_allocate(&mut self, demand: &ResourceSet) -> Result<Allocation, Refusal> {
        let devices = self.choose_devices(demand)?;
        let result = self.free.take(demand);
        if result.is_err() {
            return Err(self.refusal(demand));
        }
        for (name, shares) in &devices {
            for device in self.devices_mut(name) {
                if let Some(taken) = shares.iter().find(|taken| taken.index == device.index) {
                    device.free.0 -= taken.share.0;
                }
            }
        }
        Ok(Allocation { demand: demand.clone(), devices })
    }

    /// Whether `demand` could be allocated now.
    #[must_use]
    pub fn fits(&self, demand: &ResourceSet) -> bool {
        self.free.covers(demand) && self.choose_devices(demand).is_ok()
    }

    /// Gives an allocation back to the pool.
    ///
    /// # Panics
    /// If the allocation does not belong to this pool.
    pub fn release(&mut self, allocation: Allocation) {
        self.free.add(&allocation.demand);
        assert!(self.total.covers(&self.free), "more was released than was allocated");
        for (name, shares) in &allocation.devices {
            for taken in shares {
                let device = self.devices_mut(name).iter_mut().find(|device| device.index == taken.index);
                let device = device.expect("a released device does not belong to this pool");
                device.free.0 += taken.share.0;
                assert!(device.free <= device.capacity, "more of a device was released than was allocated");
            }
        }
    }

    /// Checks whether `demand` could be allocated from the empty pool.
    ///
    /// # Errors
    /// The first resource that does not suffice.
    pub fn can_ever_fit(&self, demand: &ResourceSet) -> Result<(), Infeasible> {
        for (name, asked) in demand.iter() {
            let total = match self.devices.get(name) {
                None => self.total.of(name),
                Some(_) if !is_fraction_or_whole(asked) => {
                    return Err(Infeasible::NotWhole { resource: name.to_owned(), asked });
                }
                Some(devices) if asked < Quantity::ONE => {
                    devices.iter().map(|device| device.capacity).max().unwrap_or_default()
                }
                Some(devices) => {
                    let whole_devices = devices.iter().filter(|device| device.capacity == Quantity::ONE).count() as u64;
                    Quantity(whole_devices * Quantity::UNIT)
                }
            };
            if total < asked {
                return Err(Infeasible::Total { resource: name.to_owned(), asked, total });
            }
        }
        Ok(())
    }

    /// Why `demand` cannot be allocated now. The caller must know that `demand` does not fit, so that one resource is lacking.
    pub(super) fn refusal(&self, demand: &ResourceSet) -> Refusal {
        if let Err(never) = self.can_ever_fit(demand) {
            return Refusal::Infeasible(never);
        }
        let lacking = demand.iter().find(|(name, asked)| self.lacks(name, *asked));
        let (name, asked) = lacking.unwrap_or_default();
        Refusal::Busy { resource: name.to_owned(), asked, free: self.free.of(name) }
    }

    /// Whether too little of a resource is free, in total or on its devices.
    fn lacks(&self, name: &str, asked: Quantity) -> bool {
        self.free.of(name) < asked || self.shares_for(name, asked).is_none()
    }

    fn choose_devices(&self, demand: &ResourceSet) -> Result<SortedMap<String, Vec<DeviceShare>>, Refusal> {
        let mut chosen = SortedMap::new();
        for name in self.devices.keys() {
            let asked = demand.of(name);
            if asked.is_zero() {
                continue;
            }
            let Some(shares) = self.shares_for(name, asked) else {
                return Err(self.refusal(demand));
            };
            chosen.insert(name.clone(), shares);
        }
        Ok(chosen)
    }

    /// The devices for `asked` units of a resource. Empty if the resource has no devices, `None` if too few are free.
    fn shares_for(&self, name: &str, asked: Quantity) -> Option<Vec<DeviceShare>> {
        let Some(devices) = self.devices.get(name) else {
            return Some(Vec::new());
        };
        if asked < Quantity::ONE {
            let roomy = devices.iter().filter(|device| device.free >= asked);
            let best = roomy.min_by_key(|device| (device.free, device.index))?;
            return Some(vec![DeviceShare { index: best.index, share: asked }]);
        }
        if !is_fraction_or_whole(asked) {
            return None;
        }
        let wanted = (asked.0 / Quantity::UNIT) as usize;
        let unused = devices.iter().filter(|device| device.free == Quantity::ONE).take(wanted);
        let shares: Vec<_> = unused.map(|device| DeviceShare { index: device.index, share: Quantity::ONE }).collect();
        if shares.len() < wanted {
            return None;
        }
        Some(shares)
    }

    /// Checks that devices and sums agree.
    ///
    /// # Panics
    /// If they do not.
    pub fn sanity_check(&self) {
        assert!(self.total.covers(&self.free));
        for (name, devices) in &self.devices {
            assert!(devices.iter().all(|device| device.free <= device.capacity && device.capacity <= Quantity::ONE));
            assert_eq!(devices.iter().map(|device| device.free.0).sum::<u64>(), self.free.of(name).0);
            assert_eq!(devices.iter().map(|device| device.capacity.0).sum::<u64>(), self.total.of(name).0);
        }
    }
}

/// Checks a rule that holds for every node: more than one GPU must be a whole number.
///
/// # Errors
/// [`Infeasible::NotWhole`].
pub fn check_demand(demand: &ResourceSet) -> Result<(), Infeasible> {
    let asked = demand.of(GPU);
    if !is_fraction_or_whole(asked) {
        return Err(Infeasible::NotWhole { resource: GPU.to_owned(), asked });
    }
    Ok(())
}

/// Whether this quantity can be allocated on devices: a fraction of one, or a whole number.
fn is_fraction_or_whole(asked: Quantity) -> bool {
    asked < Quantity::ONE || asked.0.is_multiple_of(Quantity::UNIT)
}
