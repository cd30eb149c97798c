//! The cores, memory, files and ports of this machine.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
};

/// The number of cores that this process may use, or one if that is unknown.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The resident memory of this process. `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    status_bytes(&status, "VmRSS")
}

/// The bytes of a field such as `VmRSS` in the text of `/proc/PID/status`.
pub fn status_bytes(status: &str, field: &str) -> Option<u64> {
    let mut fields = status.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(name, _)| *name == field)?;
    let digits = value.trim().strip_suffix(" kB")?;
    let kib: u64 = digits.parse().ok()?;
    Some(kib * 1_024)
}

/// The size of the files in a folder and below it. Files that vanish meanwhile do not count.
pub fn bytes_in(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { bytes_in(&entry.path()) } else { metadata.len() };
    }
    bytes
}

/// An address on loopback whose port is free at this moment.
pub fn free_address() -> io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_of_the_status_is_read_in_bytes() {
        let status = "Name:\tnode\nVmHWM:\t    2048 kB\nVmRSS:\t       3 kB\n";
        assert_eq!(status_bytes(status, "VmRSS"), Some(3_072));
        assert_eq!(status_bytes(status, "Name"), None);
        assert_eq!(status_bytes(status, "RssAnon"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_memory_of_this_process_is_measured() {
        assert!(resident_bytes().expect("there is a /proc") > 4096);
    }
}
