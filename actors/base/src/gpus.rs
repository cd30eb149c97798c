//! The NVIDIA GPUs that this process may use.

use std::{path::Path, process::Command, sync::LazyLock};

/// The variable by which CUDA hides GPUs from a process. CUDA reads it once, at its start.
pub const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";

/// The names of this process's GPUs for [`VISIBLE_DEVICES`], in the order of their indices.
pub static DEVICES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let visible = std::env::var(VISIBLE_DEVICES).ok();
    detect(visible.as_deref(), Path::new("/dev"), Path::new(WSL_LISTER))
});

/// The program with which WSL 2 lists its GPUs. In WSL 2, the single device file `dxg` stands for all GPUs.
const WSL_LISTER: &str = "/usr/lib/wsl/lib/nvidia-smi";

/// The names of the GPUs in `visible`, the value of `CUDA_VISIBLE_DEVICES`. If the variable is unset, the device files `nvidiaN` are
/// counted. A container has only the files of its own GPUs, and CUDA numbers those GPUs from 0.
fn detect(visible: Option<&str>, folder: &Path, wsl_lister: &Path) -> Vec<String> {
    if let Some(visible) = visible {
        // CUDA ignores the list from its first invalid entry on, such as -1.
        let is_valid = |name: &&str| is_number(name) || name.starts_with("GPU-") || name.starts_with("MIG-");
        return visible.split(',').map(str::trim).take_while(is_valid).map(str::to_owned).collect();
    }
    let wsl_count = if folder.join("dxg").exists() { count_wsl_gpus(wsl_lister) } else { 0 };
    let count = count_device_files(folder).max(wsl_count);
    (0..count).map(|index| index.to_string()).collect()
}

fn is_number(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

fn count_device_files(folder: &Path) -> usize {
    let Ok(files) = std::fs::read_dir(folder) else { return 0 };
    files.flatten().filter(|file| is_device_file(&file.file_name().to_string_lossy())).count()
}

fn is_device_file(name: &str) -> bool {
    name.strip_prefix("nvidia").is_some_and(is_number)
}

fn count_wsl_gpus(lister: &Path) -> usize {
    let Ok(output) = Command::new(lister).arg("-L").output() else { return 0 };
    let lines = output.stdout.split(|byte| *byte == b'\n');
    lines.filter(|line| line.starts_with(b"GPU ")).count()
}

/// The value of [`VISIBLE_DEVICES`] for these indices. `None` if `indices` is empty, or names a logical GPU that has no device.
#[must_use]
pub fn visible(indices: &[u32], devices: &[String]) -> Option<String> {
    if indices.is_empty() {
        return None;
    }
    let mut names = Vec::new();
    for index in indices {
        let name = devices.get(*index as usize)?;
        names.push(name.as_str());
    }
    Some(names.join(","))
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
        let detect_with = |visible| detect(visible, folder.path(), WSL_LISTER.as_ref());
        assert_eq!(detect_with(None), ["0", "1"]);
        assert_eq!(detect_with(Some("2, GPU-8f,-1,0")), ["2", "GPU-8f"]);
        assert!(detect_with(Some("")).is_empty());
        assert!(detect_with(Some("NoDevFiles")).is_empty());
    }

    #[test]
    fn the_gpus_of_wsl_are_those_that_its_program_lists() {
        let folder = tempfile::tempdir().unwrap();
        let lister = folder.path().join("nvidia-smi");
        // A shell writes the script, since a file cannot be run while any process has it open for writing.
        let write =
            r#"printf '#!/bin/sh\necho "GPU 0: A (UUID: GPU-1)"; echo "GPU 1: B (UUID: GPU-2)"' >"$0"; chmod +x "$0""#;
        assert!(Command::new("sh").args(["-c", write]).arg(&lister).status().unwrap().success());
        assert!(detect(None, folder.path(), &lister).is_empty());
        std::fs::write(folder.path().join("dxg"), "").unwrap();
        assert_eq!(detect(None, folder.path(), &lister), ["0", "1"]);
        assert!(detect(None, folder.path(), &folder.path().join("missing")).is_empty());
    }
}
