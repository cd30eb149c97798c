//! The NVIDIA GPUs that this process may use, and what uses them.
//!
//! NVML, the management library of NVIDIA's driver, lists the devices. It is loaded at the first use of this module, and only with the
//! feature `nvml`. CUDA is never started here, since it would take memory on a device.
//!
//! NVML numbers devices in the order of their PCI addresses, and CUDA puts the fastest first. So a number means the same to both only if
//! all devices are of one model, or if `CUDA_DEVICE_ORDER` asks for NVML's order. Otherwise devices are named by their UUIDs.

#[cfg(feature = "nvml")]
mod nvml;

#[cfg(not(feature = "nvml"))]
mod nvml {
    pub(super) fn cards() -> Option<&'static [super::Card]> {
        None
    }

    pub(super) fn usage(_uuid: &str) -> super::GpuUsage {
        super::GpuUsage::default()
    }
}

use std::{env, sync::LazyLock};

/// The variable by which CUDA hides GPUs from a process. CUDA reads it once, at its start.
pub const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";

/// The GPUs of this process, in the order of their indices. Without NVML, they are the unchecked entries of [`VISIBLE_DEVICES`]. These
/// do not [`count`], but name the GPUs that a user declares.
pub static DEVICES: LazyLock<Vec<Gpu>> = LazyLock::new(detect);

/// A GPU, or an instance of a GPU that is split by MIG.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gpu {
    /// Its entry in [`VISIBLE_DEVICES`].
    pub name: String,
    /// `None` if NVML cannot tell which device CUDA means by `name`.
    pub identity: Option<GpuIdentity>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GpuIdentity {
    pub uuid: String,
    /// The name of the product, with hyphens between its words, such as `NVIDIA-H200`.
    pub model: String,
}

/// A physical GPU that this process can open.
struct Card {
    whole: GpuIdentity,
    /// `Some` if MIG is enabled. CUDA then computes only on the instances.
    instances: Option<Vec<GpuIdentity>>,
}

/// What all processes of the machine use of a GPU. A figure is `None` if the driver does not report it, such as the load under MIG.
#[derive(Clone, Debug, Default)]
pub struct GpuUsage {
    pub memory_bytes: Option<u64>,
    pub memory_used_bytes: Option<u64>,
    /// The part of the last moment, of a second at most, in which a kernel has run.
    pub load_percent: Option<u32>,
    pub processes: Vec<ProcessGpuUsage>,
}

/// What one process uses of a GPU.
#[derive(Clone, Copy, Debug)]
pub struct ProcessGpuUsage {
    pub pid: u32,
    pub memory_bytes: Option<u64>,
    pub load_percent: Option<u32>,
}

impl GpuIdentity {
    /// Asks the driver, which can block.
    #[must_use]
    pub fn usage(&self) -> GpuUsage {
        nvml::usage(&self.uuid)
    }
}

/// The number of GPUs that a runtime or node offers by default.
#[must_use]
pub fn count() -> usize {
    // Slurm lists the GPUs of a job in the variable. Without cgroups, a job without GPUs can still open those of other jobs.
    let is_job_without_gpus = env::var_os("SLURM_JOB_ID").is_some() && env::var_os(VISIBLE_DEVICES).is_none();
    if is_job_without_gpus || DEVICES.is_empty() || nvml::cards().is_none() {
        0
    } else {
        DEVICES.len()
    }
}

/// The GPUs behind `units` of the resource `GPU`. There are fewer if some of the units are only logical.
#[must_use]
pub fn offered(units: f64) -> &'static [Gpu] {
    if units <= 0.0 {
        return &[];
    }
    &DEVICES[..DEVICES.len().min(units.ceil() as usize)]
}

/// The model of these GPUs, if all are known to have the same.
#[must_use]
pub fn common_model(gpus: &[Gpu]) -> Option<&str> {
    let mut models = gpus.iter().map(|gpu| gpu.identity.as_ref().map(|identity| identity.model.as_str()));
    let first = models.next()??;
    models.all(|model| model == Some(first)).then_some(first)
}

/// The value of [`VISIBLE_DEVICES`] for these indices. `None` if `indices` is empty, or names a logical GPU that has no device.
#[must_use]
pub fn visible(indices: &[u32], devices: &[Gpu]) -> Option<String> {
    if indices.is_empty() {
        return None;
    }
    let mut names = Vec::new();
    for index in indices {
        let gpu = devices.get(*index as usize)?;
        names.push(gpu.name.as_str());
    }
    Some(names.join(","))
}

fn detect() -> Vec<Gpu> {
    let variable = env::var(VISIBLE_DEVICES).ok();
    let names = variable.as_deref().map(entries);
    if names.as_ref().is_some_and(Vec::is_empty) {
        return Vec::new();
    }
    let Some(cards) = nvml::cards() else {
        return names.into_iter().flatten().map(|name| Gpu { name: name.to_owned(), identity: None }).collect();
    };
    let is_in_pci_order = env::var("CUDA_DEVICE_ORDER").is_ok_and(|order| order == "PCI_BUS_ID");
    let machine = Machine::new(cards, is_in_pci_order);
    let Some(names) = names else { return machine.all() };
    let gpus = machine.named(&names);
    if gpus.len() < names.len() {
        tracing::warn!(
            listed = names.join(","),
            usable = gpus.len(),
            "CUDA_VISIBLE_DEVICES names a GPU that does not exist, or names one twice; correct that variable"
        );
    }
    gpus
}

/// The entries of [`VISIBLE_DEVICES`]. CUDA ignores the list from its first invalid entry on, such as -1.
fn entries(variable: &str) -> Vec<&str> {
    let is_valid = |name: &&str| name.parse::<u32>().is_ok() || name.starts_with("GPU-") || name.starts_with("MIG-");
    variable.split(',').map(str::trim).take_while(is_valid).collect()
}

/// The cards of a machine, as CUDA names them.
struct Machine<'a> {
    cards: &'a [Card],
    /// Whether CUDA gives each card the number that it has in `cards`.
    has_same_numbers: bool,
}

impl<'a> Machine<'a> {
    fn new(cards: &'a [Card], is_in_pci_order: bool) -> Self {
        let has_one_model = cards.iter().all(|card| card.whole.model == cards[0].whole.model);
        let has_mig = cards.iter().any(|card| card.instances.is_some());
        Self { cards, has_same_numbers: !has_mig && (has_one_model || is_in_pci_order) }
    }

    /// Each card that is not split, and each instance. Numbers are preferred as names, since some libraries accept no UUIDs.
    fn all(&self) -> Vec<Gpu> {
        let mut gpus = Vec::new();
        for card in self.cards {
            for identity in card.instances.as_deref().unwrap_or(std::slice::from_ref(&card.whole)) {
                let name = if self.has_same_numbers { gpus.len().to_string() } else { identity.uuid.clone() };
                gpus.push(Gpu { name, identity: Some(identity.clone()) });
            }
        }
        gpus
    }

    /// The GPUs with these names. As in CUDA, the list ends before a name without a device, and a repeated device hides all.
    fn named(&self, names: &[&str]) -> Vec<Gpu> {
        let mut gpus: Vec<Gpu> = Vec::new();
        for name in names {
            let Some(gpu) = self.find(name) else { break };
            let is_same =
                |other: &Gpu| other.name == gpu.name || (gpu.identity.is_some() && other.identity == gpu.identity);
            if gpus.iter().any(is_same) {
                return Vec::new();
            }
            gpus.push(gpu);
        }
        gpus
    }

    fn find(&self, name: &str) -> Option<Gpu> {
        let identity = if let Ok(number) = name.parse::<usize>() {
            let card = self.cards.get(number)?;
            self.has_same_numbers.then_some(&card.whole)
        } else if let Some((card, _instance)) = name.strip_prefix("MIG-").and_then(|path| path.split_once('/')) {
            // The older name of an instance is `MIG-GPU-uuid/1/0`.
            self.with_prefix(card)?;
            None
        } else {
            Some(self.with_prefix(name)?)
        };
        Some(Gpu { name: name.to_owned(), identity: identity.cloned() })
    }

    /// The card or instance with this beginning of its UUID, if there is exactly one.
    fn with_prefix(&self, prefix: &str) -> Option<&'a GpuIdentity> {
        let all = self.cards.iter().flat_map(|card| card.instances.iter().flatten().chain([&card.whole]));
        let mut matches = all.filter(|identity| identity.uuid.starts_with(prefix));
        let first = matches.next()?;
        matches.next().is_none().then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(uuid: &str, model: &str) -> GpuIdentity {
        GpuIdentity { uuid: uuid.to_owned(), model: model.to_owned() }
    }

    fn card(uuid: &str, model: &str) -> Card {
        Card { whole: identity(uuid, model), instances: None }
    }

    /// The GPUs as `NAME=UUID`, with `?` for an unknown device.
    fn found(machine: &Machine<'_>, variable: Option<&str>) -> String {
        let gpus = variable.map_or_else(|| machine.all(), |variable| machine.named(&entries(variable)));
        let text = |gpu: &Gpu| format!("{}={}", gpu.name, gpu.identity.as_ref().map_or("?", |known| &known.uuid));
        gpus.iter().map(text).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_variable_selects_only_devices_that_exist() {
        let cards = [card("GPU-a1", "H"), card("GPU-a2", "H"), card("GPU-b3", "H")];
        let is_in_pci_order = false;
        let machine = Machine::new(&cards, is_in_pci_order);
        assert_eq!(found(&machine, None), "0=GPU-a1 1=GPU-a2 2=GPU-b3");
        for (variable, gpus) in [
            ("2, 0", "2=GPU-b3 0=GPU-a1"),
            ("1,3,0", "1=GPU-a2"),
            ("1,-1,0", "1=GPU-a2"),
            ("GPU-b,GPU-a2,GPU-c", "GPU-b=GPU-b3 GPU-a2=GPU-a2"),
            ("GPU-a", ""),
            ("0,1,0", ""),
            ("GPU-b,GPU-b3", ""),
            ("NoDevFiles", ""),
            ("", ""),
        ] {
            assert_eq!(found(&machine, Some(variable)), gpus, "{variable}");
        }
        assert_eq!(common_model(&machine.all()), Some("H"));
    }

    #[test]
    fn numbers_identify_mixed_models_only_in_pci_order() {
        let cards = [card("GPU-a", "slow"), card("GPU-b", "fast")];
        let [by_speed, by_address] = [false, true].map(|is_in_pci_order| Machine::new(&cards, is_in_pci_order));
        assert_eq!(found(&by_speed, None), "GPU-a=GPU-a GPU-b=GPU-b");
        assert_eq!(found(&by_speed, Some("0,1,2")), "0=? 1=?");
        assert_eq!(found(&by_address, Some("1")), "1=GPU-b");
        assert_eq!(common_model(&by_speed.all()), None);
        assert_eq!(common_model(&by_speed.named(&["0"])), None);
        assert_eq!(common_model(&by_speed.named(&["GPU-b"])), Some("fast"));
    }

    #[test]
    fn each_instance_of_mig_is_a_gpu() {
        let instances = Some(vec![identity("MIG-x", "H-1g"), identity("MIG-y", "H-1g")]);
        let cards = [
            Card { instances, ..card("GPU-a", "H") },
            Card { instances: Some(Vec::new()), ..card("GPU-b", "H") },
            card("GPU-c", "H"),
        ];
        let is_in_pci_order = true;
        let machine = Machine::new(&cards, is_in_pci_order);
        assert_eq!(found(&machine, None), "MIG-x=MIG-x MIG-y=MIG-y GPU-c=GPU-c");
        assert_eq!(found(&machine, Some("MIG-y,MIG-z")), "MIG-y=MIG-y");
        assert_eq!(found(&machine, Some("MIG-GPU-a/1/0,MIG-GPU-d/1/0")), "MIG-GPU-a/1/0=?");
    }
}
