//! Writes rendered files: atomically, with their owner and mode, and only if they have changed.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Gid, Uid, fchown};
use tempfile::NamedTempFile;
use tokio::net::UnixListener;

const MODE_BITS: u32 = 0o7777;
const PRIVATE_MODE: u32 = 0o600;
const GROUP_MODE: u32 = 0o640;
/// The mode that Vault's agent gives a template's new file.
const VAULT_MODE: u32 = 0o644;
/// The bit of a folder's mode that lets all users reach its files.
const OTHERS_ENTER: u32 = 0o001;

/// A file, and how it is written.
pub struct Destination {
    pub path: PathBuf,
    pub creates_folders: bool,
    /// The file's mode. `None` keeps the mode of the existing file, or else uses the default. The same holds
    /// for `user` and `group`.
    pub mode: Option<u32>,
    pub user: Option<String>,
    pub group: Option<String>,
    pub keeps_backup: bool,
}

/// Returns the mode for a file whose configuration names none. An existing file keeps its own, and a new one is for its user
/// and its configured `group`. Under Vault's name a new file gets `vault_mode`, because the applications beside an injected
/// agent run as other users.
pub fn default_mode(path: &Path, group: Option<u32>, vault_mode: u32) -> u32 {
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => found.mode() & MODE_BITS,
        _ if conclave_toolkit::called_as().is_some() => vault_mode,
        _ if group.is_some() => GROUP_MODE,
        _ => PRIVATE_MODE,
    }
}

/// Replaces a file atomically and durably. `prepare` sets the owner and the mode before the rename.
pub fn replace(path: &Path, content: &[u8], prepare: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    if is_null(path) {
        return Ok(());
    }
    let folder = parent_folder(path);
    if folder == Path::new("/dev") {
        return Err(io::Error::other("it would replace a device: name a file, or /dev/null"));
    }

    // A temporary file has mode 0600, so the secret is not exposed before `prepare`.
    let mut temporary = NamedTempFile::with_prefix_in(".agent-", folder)?;
    temporary.write_all(content)?;
    prepare(temporary.as_file())?;
    temporary.as_file().sync_all()?;
    temporary.persist(path)?;

    // The rename is durable only once the folder is synced.
    File::open(folder)?.sync_all()
}

/// Returns the folder of a file, which is `.` for a bare name.
pub fn parent_folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether this is `/dev/null`, the usual destination of a template that only calls `writeToFile`.
pub fn is_null(path: &Path) -> bool {
    // The device number of `/dev/null` differs between systems.
    let is_null_device = |number| std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == number);
    path.symlink_metadata()
        .is_ok_and(|found| found.file_type().is_char_device() && is_null_device(found.rdev()))
}

/// Listens on a Unix socket. A stale socket at the path is replaced; any other file is not.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    // A socket that accepts connections belongs to a running process.
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

/// Writes a template's output, and returns whether the file was changed.
pub fn write(destination: &Destination, text: &[u8]) -> io::Result<bool> {
    let path = &destination.path;
    let (uid, gid) = owner(destination.user.as_deref(), destination.group.as_deref())?;
    let present = match path.symlink_metadata() {
        Ok(found) if found.is_file() => Some((std::fs::read(path)?, found)),
        // A symbolic link is replaced, not followed, because it may point anywhere.
        Ok(found) if found.is_symlink() => None,
        Ok(_) if is_null(path) => return Ok(false),
        Ok(_) => return Err(io::Error::other("the path exists, but is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };

    let present_mode = present.as_ref().map(|(_, metadata)| metadata.permissions().mode() & MODE_BITS);
    let mode = destination.mode.unwrap_or_else(|| default_mode(path, gid, VAULT_MODE));

    if let Some((content, metadata)) = &present {
        let has_owner = uid.is_none_or(|uid| uid == metadata.uid());
        let has_group = gid.is_none_or(|gid| gid == metadata.gid());
        if content == text && present_mode == Some(mode) && has_owner && has_group {
            return Ok(false);
        }

        if destination.keeps_backup {
            let mut name = path.as_os_str().to_owned();
            name.push(".bak");
            replace(&PathBuf::from(name), content, |file| {
                file.set_permissions(Permissions::from_mode(0o400))
            })?;
        }
    } else if destination.creates_folders
        && let Some(folder) = path.parent()
    {
        std::fs::create_dir_all(folder)?;
    }

    replace(path, text, |file| {
        if let Some((_, before)) = &present {
            // Keep the previous owner and group unless others are configured. Only root may change the owner,
            // and other users may choose only their own groups. The new content is written even if that
            // fails.
            let loses_group = gid.is_none() && fchown(file, None, Some(Gid::from_raw(before.gid()))).is_err();
            let loses_owner = uid.is_none() && fchown(file, Some(Uid::from_raw(before.uid())), None).is_err();
            if loses_group || loses_owner {
                warn!(
                    "{} cannot keep its owner and group: the agent lacks the permission to set them",
                    path.display()
                );
            }
        }

        if uid.is_some() || gid.is_some() {
            fchown(file, uid.map(Uid::from_raw), gid.map(Gid::from_raw))?;
        }
        file.set_permissions(Permissions::from_mode(mode))
    })?;

    if destination.mode.is_none()
        && present.is_none()
        && mode == VAULT_MODE
        && is_open_to_all(parent_folder(path))
    {
        warn!(
            "Warning: all users of this machine can read {}: set perms in its template, such as perms = \"0600\"",
            path.display()
        );
    }
    Ok(true)
}

/// Whether all users may reach the files in this folder. False only if the folder, or one above it, is known
/// to keep other users out.
fn is_open_to_all(folder: &Path) -> bool {
    let is_closed = |folder: &Path| folder.metadata().is_ok_and(|found| found.mode() & OTHERS_ENTER == 0);
    !folder.canonicalize().is_ok_and(|whole| whole.ancestors().any(is_closed))
}

/// Returns the IDs of a user and a group, each given by name or by number.
pub fn owner(user: Option<&str>, group: Option<&str>) -> io::Result<(Option<u32>, Option<u32>)> {
    let find = |name: Option<&str>, list: &str| name.map(|name| look_up_id(name, list)).transpose();
    Ok((find(user, "/etc/passwd")?, find(group, "/etc/group")?))
}

/// Looks a name up in `/etc/passwd` or `/etc/group`.
fn look_up_id(name: &str, list: &str) -> io::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }

    let known = std::fs::read_to_string(list)?;
    let number = known.lines().find_map(|line| {
        let mut fields = line.split(':');
        if fields.next() != Some(name) {
            return None;
        }
        // A line begins with `NAME:PASSWORD:ID`.
        fields.nth(1)?.parse().ok()
    });
    number.ok_or_else(|| io::Error::other(format!("{list} has no {name:?}: give its number instead")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn destination(path: PathBuf) -> Destination {
        Destination {
            path,
            creates_folders: true,
            mode: Some(0o600),
            user: None,
            group: None,
            keeps_backup: true,
        }
    }

    #[test]
    fn a_file_is_written_whole_with_its_mode_and_not_again() {
        let folder = tempfile::tempdir().unwrap();
        let mut target = destination(folder.path().join("new/app.env"));
        assert!(
            write(&target, b"a").unwrap() && !write(&target, b"a").unwrap() && write(&target, b"b").unwrap()
        );
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & MODE_BITS;
        assert_eq!((mode(&target.path), std::fs::read(&target.path).unwrap()), (0o600, b"b".to_vec()));
        assert_eq!(std::fs::read(folder.path().join("new/app.env.bak")).unwrap(), b"a");
        target.mode = Some(0o640);
        assert!(write(&target, b"b").unwrap(), "its mode has changed");
        assert_eq!(std::fs::read_dir(folder.path().join("new")).unwrap().count(), 2, "nothing else is left");
        target.user = Some("nobody-by-this-name".to_owned());
        assert!(write(&target, b"c").is_err());
        assert_eq!(std::fs::read(&target.path).unwrap(), b"b");
    }

    /// Another user may have planted the link, to have any file overwritten.
    #[test]
    fn a_symbolic_link_is_replaced_and_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let (link, other) = (folder.path().join("link"), folder.path().join("other"));
        std::fs::write(&other, "mine").unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();
        assert!(write(&destination(link.clone()), b"mine").unwrap());
        assert!(link.symlink_metadata().unwrap().is_file());
        std::fs::write(&other, "still mine").unwrap();
        assert_eq!(std::fs::read(&link).unwrap(), b"mine");
    }

    #[tokio::test]
    async fn a_socket_that_was_left_behind_is_replaced_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        drop(listen(&path).unwrap());
        let listener = listen(&path).unwrap();
        assert!(listen(&path).is_err(), "somebody listens");
        drop(listener);
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "a file").unwrap();
        assert!(listen(&path).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"a file");
    }
}
