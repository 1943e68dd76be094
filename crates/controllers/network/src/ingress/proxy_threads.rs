//! The threads of the HTTP proxy.
//!
//! On the node's runtime, a request moves between threads, which costs a sixth more CPU time, and
//! visitors and the controllers delay each other.

use std::{io, thread};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

const MAX_THREADS: usize = 8;
const THREAD_NAME: &str = "smr-proxy";

/// A runtime on half of the cores, which starts with the first route. It ends when the sender is dropped.
#[derive(Default)]
pub(super) struct ProxyThreads(Option<(Handle, oneshot::Sender<()>)>);

impl ProxyThreads {
    pub(super) fn handle(&mut self) -> io::Result<&Handle> {
        let running = self.0.take().map_or_else(start, Ok)?;
        Ok(&self.0.insert(running).0)
    }
}

fn start() -> io::Result<(Handle, oneshot::Sender<()>)> {
    let threads = thread::available_parallelism().map_or(1, usize::from).div_ceil(2);
    // A single thread has nobody to share tasks with, and the scheduler for that takes less CPU time.
    let mut builder =
        if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    let runtime = builder
        .worker_threads(threads.min(MAX_THREADS))
        .max_blocking_threads(32)
        .thread_name(THREAD_NAME)
        .enable_all()
        .build()?;

    let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
    thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || {
        let _ = runtime.block_on(stopped);
        runtime.shutdown_background();
    })?;
    Ok((handle, stop))
}
