//! Sizes in binary units.

/// A number of bytes in a unit that keeps it short.
pub fn size(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut size = bytes as f64 / 1024.0;
    for unit in ["KiB", "MiB", "GiB", "TiB"] {
        if size < 1024.0 {
            return format!("{size:.1} {unit}");
        }
        size /= 1024.0;
    }
    format!("{size:.1} PiB")
}

/// A size without decimals, as limits are configured: `208 KiB`.
pub fn integer_size(bytes: u64) -> String {
    for (shift, unit) in [(30, "GiB"), (20, "MiB")] {
        let count = bytes >> shift;
        if count >= 10 || count > 0 && bytes == count << shift {
            return format!("{count} {unit}");
        }
    }
    format!("{} KiB", bytes >> 10)
}
