//! The threads of the HTTP proxy.
//!
//! On the node's runtime, a request moves between threads, which costs a sixth more CPU time, and
//! visitors and the controllers delay each other.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

const MAX_THREADS: usize = 8;

/// A runtime on half of the cores, which starts with the first route.
#[derive(Default)]
pub(super) struct ProxyThreads(Option<Runtime>);

impl ProxyThreads {
    pub(super) fn handle(&mut self) -> io::Result<&Handle> {
        let runtime = match self.0.take() {
            Some(runtime) => runtime,
            None => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from);
                Builder::new_multi_thread()
                    .worker_threads(cores.div_ceil(2).min(MAX_THREADS))
                    .max_blocking_threads(32)
                    .thread_name("smr-proxy")
                    .enable_all()
                    .build()?
            }
        };
        Ok(self.0.insert(runtime).handle())
    }
}

impl Drop for ProxyThreads {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which an async task must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
