//! The NVIDIA GPUs that this process may use.

use std::{path::Path, sync::LazyLock};

/// The variable by which CUDA hides GPUs from a process. It is read once, when CUDA starts.
pub const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";

/// Their names for [`VISIBLE_DEVICES`], in the order of their indices.
pub static DEVICES: LazyLock<Vec<String>> =
    LazyLock::new(|| detect(std::env::var(VISIBLE_DEVICES).ok().as_deref(), Path::new("/dev")));

/// Without the variable, there is a file `nvidiaN` for each GPU. A container has only those of its own, and CUDA numbers them from 0.
fn detect(visible: Option<&str>, folder: &Path) -> Vec<String> {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    if let Some(visible) = visible {
        // CUDA ignores the list from its first invalid entry on, such as -1.
        let is_valid = |name: &&str| is_number(name) || name.starts_with("GPU-") || name.starts_with("MIG-");
        return visible.split(',').map(str::trim).take_while(is_valid).map(str::to_owned).collect();
    }
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let gpus = files.filter(|file| file.file_name().to_string_lossy().strip_prefix("nvidia").is_some_and(is_number));
    (0..gpus.count()).map(|index| index.to_string()).collect()
}

/// The value of [`VISIBLE_DEVICES`] for these indices. `None` if there are none, or if they are only logical.
#[must_use]
pub fn visible(indices: &[u32], devices: &[String]) -> Option<String> {
    let names: Option<Vec<&str>> = indices.iter().map(|index| Some(devices.get(*index as usize)?.as_str())).collect();
    names.filter(|names| !names.is_empty()).map(|names| names.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_comes_before_the_files_of_devices() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["nvidia3", "nvidia5", "nvidiactl", "nvidia-uvm"] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        assert_eq!(detect(None, folder.path()), ["0", "1"]);
        assert_eq!(detect(Some("2, GPU-8f,-1,0"), folder.path()), ["2", "GPU-8f"]);
        assert!(detect(Some(""), folder.path()).is_empty());
        assert!(detect(Some("NoDevFiles"), folder.path()).is_empty());
    }
}
