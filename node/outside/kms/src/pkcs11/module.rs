//! Runs each PKCS#11 module on its own thread. A module is a vendor's library that may block forever, which
//! then costs only this thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use zeroize::Zeroizing;

use crate::error::KmsError;

const WAITING_MAX: usize = 16;

type Work = Box<dyn FnOnce(&Pkcs11) -> Result<Vec<u8>, KmsError> + Send>;
type Job = (Work, oneshot::Sender<Result<Zeroizing<Vec<u8>>, KmsError>>);

/// The job queue of each module. A module has one state for the whole process, so all seals that name it
/// share its thread.
static THREADS: Mutex<BTreeMap<PathBuf, mpsc::Sender<Job>>> = Mutex::new(BTreeMap::new());

/// Runs `work` on the thread of the module at the path `library`.
pub async fn run(library: &str, work: Work) -> Result<Zeroizing<Vec<u8>>, KmsError> {
    // A name without a folder is for the system's loader to find.
    let library = tokio::fs::canonicalize(library).await.unwrap_or_else(|_| library.into());
    let (reply, answer) = oneshot::channel();
    let ended = || KmsError::new("the thread of the PKCS#11 module has ended: restart this node");
    job_queue(library)?.send((work, reply)).await.map_err(|_| ended())?;
    answer.await.map_err(|_| ended())?
}

/// Returns the job queue of a module, and starts its thread on first use.
fn job_queue(library: PathBuf) -> Result<mpsc::Sender<Job>, KmsError> {
    let mut threads = THREADS.lock();
    if let Some(sender) = threads.get(&library) {
        return Ok(sender.clone());
    }

    let (sender, jobs) = mpsc::channel(WAITING_MAX);
    let path = library.clone();
    let started = std::thread::Builder::new().name("pkcs11".to_owned()).spawn(move || serve(&path, jobs));
    started
        .map_err(|error| KmsError::new(format!("cannot start a thread for the PKCS#11 module: {error}")))?;
    threads.insert(library, sender.clone());
    Ok(sender)
}

fn serve(library: &Path, mut jobs: mpsc::Receiver<Job>) {
    // The module is never unloaded, because it may have started threads.
    let mut loaded = None;
    while let Some((work, reply)) = jobs.blocking_recv() {
        if reply.is_closed() {
            continue;
        }

        let result = initialize(library, &mut loaded).and_then(|module| work(&module));
        // Many modules find a token again, or reconnect to it, only when they are initialized. So a failure
        // finalizes the module, and the next job initializes it.
        if result.is_err()
            && let Some(module) = loaded.clone()
        {
            drop(module.finalize());
        }
        drop(reply.send(result.map(Zeroizing::new)));
    }
}

/// Loads the module unless it is `loaded`, and initializes it.
fn initialize(library: &Path, loaded: &mut Option<Pkcs11>) -> Result<Pkcs11, KmsError> {
    let unloadable = |error| KmsError::new(format!("cannot load the PKCS#11 module: {error}: check lib"));
    let module = match loaded.take() {
        Some(module) => module,
        None => Pkcs11::new(library).map_err(unloadable)?,
    };
    *loaded = Some(module.clone());

    match module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
        Ok(()) | Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok(module),
        Err(error) => {
            Err(KmsError::new(format!("{}: check the module's own configuration", to_kms_error(error))))
        }
    }
}

pub fn to_kms_error(error: Error) -> KmsError {
    KmsError::new(match error {
        // The library's own texts are whole paragraphs of the standard.
        Error::Pkcs11(code, function) => format!("the HSM failed in C_{function:?} with {code:?}"),
        error => format!("the PKCS#11 module failed: {error}"),
    })
}
