//! Writes rendered files: whole, with their owner and mode, and only if they changed.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::fs::{Gid, Uid, fchown};
use tempfile::NamedTempFile;
use tokio::net::UnixListener;

use super::config::{Destination, Template};
use crate::huge_pages;

const MODE_BITS: u32 = 0o7777;
/// Of a new file.
const MODE: u32 = 0o644;

/// Puts a file in the place of another, once all of it is on disk. `prepare` sets what belongs to it.
pub fn replace(path: &Path, content: &[u8], prepare: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Readable by its owner alone until it has its mode.
    let mut fresh = NamedTempFile::with_prefix_in(".agent-", folder)?;
    fresh.write_all(content)?;
    prepare(fresh.as_file())?;
    fresh.as_file().sync_all()?;
    fresh.persist(path)?;
    File::open(folder)?.sync_all()
}

/// Listens on a socket at this path, also if a program that has ended left one behind. Any other file stays.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

/// Writes what a template gave, and returns whether the file was changed.
pub fn write(destination: &Destination, text: &str) -> io::Result<bool> {
    let path = &destination.path;
    let owner = owner(destination.user.as_deref(), destination.group.as_deref())?;
    let present = match path.symlink_metadata() {
        Ok(found) if found.is_file() => Some((std::fs::read(path)?, found)),
        Ok(found) if found.is_symlink() => None,
        Ok(_) => return Err(io::Error::other("what is there is no file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let present_mode = present.as_ref().map(|(_, metadata)| metadata.permissions().mode() & MODE_BITS);
    let mode = destination.mode.or(present_mode).unwrap_or(MODE);
    if let Some((content, metadata)) = &present {
        let is_owned = |wanted: Option<u32>, is: u32| wanted.is_none_or(|wanted| wanted == is);
        if content == text.as_bytes()
            && present_mode == Some(mode)
            && is_owned(owner.0, metadata.uid())
            && is_owned(owner.1, metadata.gid())
        {
            return Ok(false);
        }
        if destination.keeps_backup {
            let mut name = path.as_os_str().to_owned();
            name.push(".bak");
            replace(&PathBuf::from(name), content, |file| {
                file.set_permissions(Permissions::from_mode(0o400))
            })?;
        }
    } else if destination.makes_folders
        && let Some(folder) = path.parent()
    {
        std::fs::create_dir_all(folder)?;
    }
    replace(path, text.as_bytes(), |file| {
        if owner != (None, None) {
            fchown(file, owner.0.map(Uid::from_raw), owner.1.map(Gid::from_raw))?;
        }
        file.set_permissions(Permissions::from_mode(mode))
    })?;
    Ok(true)
}

/// The numbers of a user and a group, such as those that a file is to belong to.
pub fn owner(user: Option<&str>, group: Option<&str>) -> io::Result<(Option<u32>, Option<u32>)> {
    let find = |name: Option<&str>, list: &str| name.map(|name| number_of(name, list)).transpose();
    Ok((find(user, "/etc/passwd")?, find(group, "/etc/group")?))
}

/// A name in one of the system's lists, or a number itself.
fn number_of(name: &str, list: &str) -> io::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    let known = std::fs::read_to_string(list)?;
    let number = known.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok()).flatten()
    });
    number.ok_or_else(|| io::Error::other(format!("{list} has no {name:?}")))
}

/// Runs the command of a template, which has a time limit.
///
/// # Errors
/// What went wrong.
pub async fn run_command(template: &Template) -> Result<(), String> {
    let Some((command, limit)) = &template.command else { return Ok(()) };
    let mut process = match &command[..] {
        [line] => {
            let mut shell = tokio::process::Command::new("sh");
            shell.args(["-c", line]);
            shell
        }
        [program, arguments @ ..] => {
            let mut process = tokio::process::Command::new(program);
            process.args(arguments);
            process
        }
        [] => return Ok(()),
    };
    let running = async { huge_pages::spawn(process.stdin(Stdio::null()).kill_on_drop(true))?.wait().await };
    match tokio::time::timeout(*limit, running).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("its command ended with {status}")),
        Ok(Err(error)) => Err(format!("its command cannot be run: {error}")),
        Err(_) => Err(format!("its command was ended after {} s", limit.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::config::Content;
    use super::*;

    fn destination(path: PathBuf) -> Destination {
        Destination {
            path,
            makes_folders: true,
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
            write(&target, "a").unwrap() && !write(&target, "a").unwrap() && write(&target, "b").unwrap()
        );
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & MODE_BITS;
        assert_eq!((mode(&target.path), std::fs::read(&target.path).unwrap()), (0o600, b"b".to_vec()));
        assert_eq!(std::fs::read(folder.path().join("new/app.env.bak")).unwrap(), b"a");
        target.mode = Some(0o640);
        assert!(write(&target, "b").unwrap(), "its mode has changed");
        assert_eq!(std::fs::read_dir(folder.path().join("new")).unwrap().count(), 2, "nothing else is left");
        target.user = Some("nobody-by-this-name".to_owned());
        assert!(write(&target, "c").is_err());
        assert_eq!(std::fs::read(&target.path).unwrap(), b"b");
    }

    /// What it points to may be anything, and was put there by anybody.
    #[test]
    fn a_symbolic_link_is_replaced_and_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let (link, other) = (folder.path().join("link"), folder.path().join("other"));
        std::fs::write(&other, "mine").unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();
        assert!(write(&destination(link.clone()), "mine").unwrap());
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

    #[tokio::test]
    async fn a_command_that_fails_or_hangs_is_told() {
        let content = Content::new(String::new(), String::new());
        let mut template = Template { content, destination: destination(PathBuf::from("/x")), command: None };
        for (command, expected) in
            [(vec!["true"], None), (vec!["exit 3"], Some("3")), (vec!["sleep", "9"], Some("was ended"))]
        {
            template.command =
                Some((command.into_iter().map(str::to_owned).collect(), Duration::from_millis(300)));
            let outcome = run_command(&template).await.err();
            assert!(
                outcome.as_deref().unwrap_or_default().contains(expected.unwrap_or_default()),
                "{outcome:?}"
            );
            assert_eq!(outcome.is_some(), expected.is_some());
        }
    }
}
