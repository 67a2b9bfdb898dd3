//! Stores backups in a folder. A file gets its final name only once it is complete, synced and verified.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use conclave_system::backup_schedule::file::Series;
use rustix::fs::{Advice, fadvise};
use tempfile::NamedTempFile;

use super::{Fill, Store};

/// The suffix of an unfinished file's name. Such a name also begins with a dot.
const PART: &str = ".part";

pub struct Folder {
    path: PathBuf,
    series: Series,
    /// The limit on the total size of all files with this schedule's file prefix, or 0 for no limit.
    max_bytes: u64,
    /// The unfinished file and its final name. Dropping it removes the file.
    part: Option<(NamedTempFile, String)>,
}

impl Folder {
    pub fn new(path: PathBuf, series: Series, max_bytes: u64) -> Self {
        Self { path, series, max_bytes, part: None }
    }

    /// Returns the name and size of each regular file in the folder.
    pub fn files(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(|error| self.explain("read", error))? {
            let entry = entry?;
            // A file that was deleted meanwhile takes no space.
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                files.push((name, metadata.len()));
            }
        }
        Ok(files)
    }

    /// Removes the unfinished files of this schedule that a crashed node left. Returns the total size of the
    /// other files with the schedule's file prefix.
    fn tidy(&self) -> io::Result<u64> {
        let mut bytes = 0;
        for (name, length) in self.files()? {
            let unfinished =
                name.strip_prefix('.').and_then(|name| name.strip_suffix(PART)?.rsplit_once('-'));
            if unfinished.is_some_and(|(name, _)| self.series.time_of(name).is_some()) {
                fs::remove_file(self.path.join(name))?;
            } else if name.starts_with(self.series.prefix()) {
                bytes += length;
            }
        }
        Ok(bytes)
    }

    fn explain(&self, doing: &str, error: io::Error) -> io::Error {
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => ": let the server's user write there",
            io::ErrorKind::StorageFull => ": free some space there, or keep fewer backups",
            _ => "",
        };
        io::Error::new(
            error.kind(),
            format!("cannot {doing} the folder {}: {error}{hint}", self.path.display()),
        )
    }
}

impl Store for Folder {
    fn write(&mut self, name: &str, fill: Fill<'_>) -> io::Result<u64> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        made.map_err(|error| self.explain("make", error))?;
        let used = self.tidy()?;

        // A temporary file is created readable by its owner only.
        let part = tempfile::Builder::new().prefix(&format!(".{name}-")).suffix(PART).tempfile_in(&self.path);
        let part = part.map_err(|error| self.explain("write to", error))?;

        let left = if self.max_bytes == 0 { u64::MAX } else { self.max_bytes.saturating_sub(used) };
        let mut out = BufWriter::new(LimitedFile { file: part.as_file(), left, max_bytes: self.max_bytes });
        let filled = fill(&mut out).and_then(|()| out.flush());
        drop(out);
        let filled = filled.and_then(|()| part.as_file().sync_all());
        filled.map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => self.explain("write to", error),
            _ => error,
        })?;

        let bytes = part.as_file().metadata()?.len();
        self.part = Some((part, name.to_owned()));
        Ok(bytes)
    }

    fn read_back(&mut self) -> io::Result<Box<dyn Read + '_>> {
        let (part, _) = self.part.as_ref().ok_or_else(nothing_written)?;
        let file = part.reopen()?;
        // Drop the file from the page cache, so that it is read from the disk.
        fadvise(&file, 0, None, Advice::DontNeed)?;
        Ok(Box::new(io::BufReader::new(file)))
    }

    fn keep(&mut self) -> io::Result<()> {
        let (part, name) = self.part.take().ok_or_else(nothing_written)?;
        part.persist_noclobber(self.path.join(name))
            .map_err(|error| self.explain("write to", error.error))?;
        File::open(&self.path)?.sync_all()
    }

    fn discard(&mut self) {
        self.part = None;
    }

    fn names(&mut self) -> io::Result<Vec<String>> {
        Ok(self.files()?.into_iter().map(|(name, _)| name).collect())
    }

    fn open_unverified(&mut self, _: &str) -> io::Result<Option<Box<dyn Read + '_>>> {
        Ok(None)
    }

    fn delete(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name)).map_err(|error| self.explain("delete from", error))
    }
}

fn nothing_written() -> io::Error {
    io::Error::other("no backup was written")
}

/// A file that stops accepting data at the folder's size limit.
struct LimitedFile<'f> {
    file: &'f File,
    left: u64,
    max_bytes: u64,
}

impl Write for LimitedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.left = self.left.checked_sub(bytes.len() as u64).ok_or_else(|| {
            io::Error::other(format!(
                "the backups would take more than the {} bytes of local_max_space: raise it, or keep fewer of them",
                self.max_bytes
            ))
        })?;
        self.file.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD_MS: u64 = 1_700_000_000_000;

    fn series() -> Series {
        Series::new("snap", "1a2b3c4d", "a")
    }

    fn names(path: &std::path::Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    fn write(folder: &mut Folder, name: &str, content: &[u8]) -> io::Result<u64> {
        folder.write(name, &mut |out| out.write_all(content))
    }

    #[test]
    fn a_file_has_its_name_once_it_is_kept() {
        let outer = tempfile::tempdir().unwrap();
        let path = outer.path().join("new/folder");
        let mut folder = Folder::new(path.clone(), series(), 0);
        let name = series().name_at(OLD_MS);
        assert_eq!(write(&mut folder, &name, b"content").unwrap(), 7);
        assert!(names(&path).iter().all(|found| found.starts_with('.')));
        let mut read = Vec::new();
        folder.read_back().unwrap().read_to_end(&mut read).unwrap();
        assert_eq!(read, b"content");
        folder.keep().unwrap();
        assert_eq!(names(&path), [name.as_str()]);
        // One that is no good leaves nothing, nor does one that cannot be written.
        write(&mut folder, "other", b"x").unwrap();
        folder.discard();
        folder.write("other", &mut |_| Err(io::Error::other("no"))).unwrap_err();
        assert_eq!(names(&path), [name.as_str()]);
        folder.delete(&name).unwrap();
        assert_eq!(names(&path), Vec::<String>::new());
    }

    #[test]
    fn what_a_crash_left_is_removed_and_nothing_else() {
        let path = tempfile::tempdir().unwrap();
        let own = format!(".{}-Xy12{PART}", series().name_at(OLD_MS));
        let others = [
            format!(".{}-Xy12{PART}", Series::new("snap", "1a2b3c4d", "b").name_at(OLD_MS)),
            ".x.part".to_owned(),
        ];
        for name in others.iter().chain([&own]) {
            fs::write(path.path().join(name), "half").unwrap();
        }
        let mut folder = Folder::new(path.path().to_owned(), series(), 0);
        write(&mut folder, "new", b"x").unwrap();
        folder.keep().unwrap();
        let mut expected = others.to_vec();
        expected.push("new".to_owned());
        expected.sort();
        assert_eq!(names(path.path()), expected);
    }

    #[test]
    fn the_limit_is_for_all_files_together() {
        let path = tempfile::tempdir().unwrap();
        fs::write(path.path().join("snap-other"), [0; 60]).unwrap();
        fs::write(path.path().join("else"), [0; 1_000]).unwrap();
        let mut folder = Folder::new(path.path().to_owned(), series(), 100);
        let refusal = write(&mut folder, "snap-new", &[0; 41]).unwrap_err().to_string();
        assert!(refusal.contains("local_max_space"), "{refusal}");
        write(&mut folder, "snap-new", &[0; 40]).unwrap();
    }

    #[test]
    fn a_folder_that_cannot_be_written_to_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut folder = Folder::new(file.path().join("x"), series(), 0);
        let refusal = write(&mut folder, "a", b"x").unwrap_err().to_string();
        assert!(refusal.contains(file.path().to_str().unwrap()), "{refusal}");
    }
}
