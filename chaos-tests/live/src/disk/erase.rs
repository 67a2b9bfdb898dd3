//! Erases a file's content, so that a search of the whole disk for secrets no longer finds it.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// Bytes that are overwritten at a time.
const WINDOW_BYTES: usize = 1024 * 1024;

/// Overwrites a file in place.
pub fn zero_fill(path: &Path) -> anyhow::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let mut left = usize::try_from(file.metadata()?.len())?;
    let nothing = vec![0; WINDOW_BYTES];
    while left > 0 {
        let piece = left.min(nothing.len());
        file.write_all(&nothing[..piece])?;
        left -= piece;
    }
    Ok(file.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_log_is_overwritten_in_place() {
        let path = std::env::temp_dir().join(format!("conclave-chaos-audit-log-{}", std::process::id()));
        let length = WINDOW_BYTES + 5;
        std::fs::write(&path, vec![b'x'; length]).unwrap();
        zero_fill(&path).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), vec![0; length]);
        std::fs::remove_file(path).unwrap();
    }
}
