//! A dry run has two passes. The first imports into a throwaway node and keeps the results of its writes. The
//! second writes nothing, and uses those results instead.

use super::Importer;
use crate::error::{Cause, ImportError};
use crate::refusals::Refused;

impl Importer {
    /// Whether requests that change the source are allowed. Neither pass of a dry run allows them.
    pub fn may_change_source(&self) -> bool {
        self.refusals.is_none()
    }

    /// Handles the result of a write. The first pass of a dry run keeps a failure of the throwaway node, and
    /// the second pass returns that failure. A real import gets `result` back.
    pub fn rehearse_result<T>(
        &mut self,
        path: &str,
        item: &str,
        result: Result<T, ImportError>,
    ) -> Result<T, ImportError> {
        let refused = Refused::Request(path.to_owned(), item.to_owned());
        if let Err(ImportError::Item(cause)) = &result {
            self.keep_cause(refused, || cause.clone());
            return result;
        }

        let written = result?;
        match self.take_refusal(&refused) {
            Some(Cause::Untried) => {
                self.note_untried(item, "the cluster checks it with another system");
                Ok(written)
            }
            Some(cause) => Err(ImportError::Item(cause)),
            None => Ok(written),
        }
    }

    /// Passes a yes-or-no observation from the first pass of a dry run to the second. The first pass and a real
    /// import get `is_seen` back. The second pass gets what the first has seen at the throwaway node.
    pub fn observe(&mut self, refused: Refused, is_seen: bool) -> bool {
        if self.is_dry_run {
            return self.take_refusal(&refused).is_some();
        }
        if is_seen {
            self.keep_refusal(refused, "");
        }
        is_seen
    }

    pub fn note_untried(&mut self, item: &str, cause: &str) {
        self.note(format!("{item}: it was not tried, and may be refused, because {cause}"));
    }

    /// Keeps a refusal of the throwaway node for the dry run.
    pub fn keep_refusal(&mut self, refused: Refused, message: &str) {
        self.keep_cause(refused, || Cause::Message(message.to_owned()));
    }

    fn keep_cause(&mut self, refused: Refused, cause: impl FnOnce() -> Cause) {
        if !self.is_dry_run
            && let Some(refusals) = &mut self.refusals
        {
            refusals.entry(refused).or_insert_with(cause);
        }
    }

    /// In the second pass of a dry run, returns and forgets a refusal of the throwaway node.
    pub fn take_refusal(&mut self, refused: &Refused) -> Option<Cause> {
        if !self.is_dry_run {
            return None;
        }
        self.refusals.as_mut()?.remove(refused)
    }
}
