//! The result type of commands, and helpers to run them.

use std::{future::Future, time::Duration};

use crate::{
    error::{Error, exit},
    settings::Settings,
};

/// The result of a command: an exit code or an error.
pub type Outcome = Result<u8, Error>;

/// Success.
pub const DONE: u8 = exit::DONE;

/// Runs a future on a single-threaded runtime. Does not wait for threads that are blocked on input.
pub fn block_on<T>(future: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| Error::Terminal { what: "the network", source })?;
    let result = runtime.block_on(future);
    runtime.shutdown_background();
    result
}

/// Delay before a progress note is printed.
const PROGRESS_NOTE_DELAY: Duration = Duration::from_secs(1);

/// Awaits `future`, and prints `what` as a progress note if it takes longer than a second.
pub async fn with_progress_note<T>(
    settings: &Settings,
    what: &str,
    future: impl Future<Output = T>,
) -> T {
    let mut future = std::pin::pin!(future);
    match tokio::time::timeout(PROGRESS_NOTE_DELAY, &mut future).await {
        Ok(done) => done,
        Err(_) => {
            settings.printer.note(format_args!("{what} ..."));
            future.await
        }
    }
}
