//! A cache of folders' entries, for clients that list them page by page. The state has names in no useful
//! order, so each page would otherwise need a read of the whole folder.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kernel::Error;
use conclave_kernel::view::{Folder, ReadFolder};
use conclave_storage::{PrefixWatch, StateView};
use parking_lot::Mutex;

/// How many folders are cached, and for how long after their last use.
const KEPT_MAX: usize = 8;
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Folders with more names are not cached, and are read again for each page.
const NAMES_MAX: usize = 250_000;

/// The cached folders. They are dropped when the node is sealed.
#[derive(Default)]
pub struct Folders(Mutex<Vec<CachedFolder>>);

struct CachedFolder {
    /// The stored key under which the folder's records lie.
    stored_key: Vec<u8>,
    /// Shows whether a record of the folder has changed since the folder was read.
    watch: Arc<PrefixWatch>,
    folder: Arc<Folder>,
    last_used: Instant,
}

impl Folders {
    /// Returns the folder at `stored_key` as `view` shows it, or a newer version from the cache. Calls `read`
    /// if it is not cached.
    pub fn read(
        &self,
        view: &StateView<'_>,
        stored_key: Vec<u8>,
        read: &mut ReadFolder<'_>,
    ) -> Result<Arc<Folder>, Error> {
        if let Some(folder) = self.find(view, &stored_key) {
            return Ok(folder);
        }

        let watch = view.watch(&stored_key);
        let folder = Arc::new(read()?);
        if let Some(watch) = watch
            && !folder.expires
            && folder.names.len() <= NAMES_MAX
        {
            let mut kept = self.0.lock();
            if kept.len() == KEPT_MAX {
                kept.remove(0);
            }
            kept.push(CachedFolder {
                stored_key,
                watch,
                folder: Arc::clone(&folder),
                last_used: Instant::now(),
            });
        }
        Ok(folder)
    }

    fn find(&self, view: &StateView<'_>, stored_key: &[u8]) -> Option<Arc<Folder>> {
        let mut kept = self.0.lock();
        kept.retain(|kept| kept.last_used.elapsed() < KEPT_FOR && view.is_unchanged(&kept.watch));
        let found = kept.iter_mut().find(|kept| kept.stored_key == stored_key)?;
        found.last_used = Instant::now();
        Some(Arc::clone(&found.folder))
    }
}
