//! The calls of NVML. The library is loaded once, and stays loaded.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use nvml_wrapper::{enums::device::UsedGpuMemory, error::NvmlError, Device, Nvml};
use parking_lot::Mutex;

use super::{Card, GpuIdentity, GpuUsage, ProcessGpuUsage};

/// The load of a process is taken from the driver's samples of this time.
const LOAD_TIME: Duration = Duration::from_secs(1);
/// A broken device can block a call for ever. Further measurements give up after this time, so that their threads do not pile up.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

static LIBRARY: LazyLock<Option<Nvml>> = LazyLock::new(|| match Nvml::init() {
    Ok(library) => Some(library),
    Err(NvmlError::LibloadingError(_) | NvmlError::LibraryNotFound | NvmlError::DriverNotLoaded) => None,
    Err(error) => {
        tracing::warn!(%error, "cannot start NVML, so no GPUs are detected; check the driver with nvidia-smi");
        None
    }
});

/// The cards in the order of their PCI addresses. `None` without a working library.
pub(super) fn cards() -> Option<&'static [Card]> {
    static CARDS: LazyLock<Option<Vec<Card>>> = LazyLock::new(|| LIBRARY.as_ref().map(list));
    CARDS.as_deref()
}

fn list(library: &Nvml) -> Vec<Card> {
    let mut cards = Vec::new();
    for index in 0..library.device_count().unwrap_or(0) {
        match library.device_by_index(index).and_then(|device| card(&device)) {
            Ok(card) => cards.push(card),
            // A container or cgroup hides the device. CUDA gives it no number either.
            Err(NvmlError::NoPermission) => {}
            Err(error) => {
                tracing::warn!(%error, index, "cannot open a GPU, which is left out; check it with nvidia-smi")
            }
        }
    }
    cards
}

fn card(device: &Device<'_>) -> Result<Card, NvmlError> {
    let whole = identity(device)?;
    if !device.mig_mode().is_ok_and(|mode| mode.current != 0) {
        return Ok(Card { whole, instances: None });
    }
    // The count is that of the possible instances, so some indices have none.
    let instances = (0..device.mig_device_count()?).filter_map(|index| device.mig_device_by_index(index).ok());
    let instances = instances.filter_map(|instance| identity(&instance).ok()).collect();
    Ok(Card { whole, instances: Some(instances) })
}

fn identity(device: &Device<'_>) -> Result<GpuIdentity, NvmlError> {
    let name = device.name()?;
    // Label selectors give a meaning to commas and parentheses.
    let words: Vec<&str> = name.split([' ', ',', '(', ')']).filter(|word| !word.is_empty()).collect();
    Ok(GpuIdentity { uuid: device.uuid()?, model: words.join("-") })
}

pub(super) fn usage(uuid: &str) -> GpuUsage {
    static TURN: Mutex<()> = Mutex::new(());
    let Some(_turn) = TURN.try_lock_for(TURN_WAIT_MAX) else { return GpuUsage::default() };
    let Some(Ok(device)) = LIBRARY.as_ref().map(|library| library.device_by_uuid(uuid)) else {
        return GpuUsage::default();
    };
    let memory = device.memory_info().ok();
    GpuUsage {
        memory_bytes: memory.as_ref().map(|memory| memory.total),
        memory_used_bytes: memory.as_ref().map(|memory| memory.used),
        load_percent: device.utilization_rates().ok().map(|rates| rates.gpu),
        processes: processes(&device),
    }
}

fn processes(device: &Device<'_>) -> Vec<ProcessGpuUsage> {
    let running = device.running_compute_processes().unwrap_or_default();
    if running.is_empty() {
        return Vec::new();
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(LOAD_TIME);
    let samples = match device.process_utilization_stats(since.as_micros() as u64) {
        Ok(samples) => Some(samples),
        // No process has computed in that time.
        Err(NvmlError::NotFound) => Some(Vec::new()),
        Err(_) => None,
    };
    let mut processes = Vec::new();
    for process in running {
        let memory_bytes = match process.used_gpu_memory {
            UsedGpuMemory::Used(bytes) => Some(bytes),
            UsedGpuMemory::Unavailable => None,
        };
        let load_percent = samples.as_ref().map(|samples| {
            let own = samples.iter().filter(|sample| sample.pid == process.pid);
            own.max_by_key(|sample| sample.timestamp).map_or(0, |latest| latest.sm_util)
        });
        processes.push(ProcessGpuUsage { pid: process.pid, memory_bytes, load_percent });
    }
    processes
}
