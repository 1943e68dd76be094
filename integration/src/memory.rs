//! An engine that speaks Docker's API but starts no processes, so that a container costs almost
//! nothing. It works with any binary of `smr`, also a released one.
//!
//! Networks are real bridges, because nodes listen on them, and volumes are real directories. A
//! request that it does not know fails the test, so it never silently pretends.

mod containers;
mod files;
mod images;
mod networks;
mod program;
mod routes;
mod server;
mod volumes;

use std::{
    collections::BTreeMap,
    fs,
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::PathBuf,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use self::{containers::Container, images::Image};
pub use self::{
    images::Catalog,
    program::{CONFIG_PATH, DATA_PATH, SECRET_PATH},
};
use crate::Lab;

/// The engine of one host. It loses power when it is dropped.
pub(crate) struct MemoryEngine(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Notified after every change of `state`.
    changed: Condvar,
    socket: PathBuf,
}

#[derive(Default)]
struct State {
    /// The directory of volumes and of the containers' files.
    dir: PathBuf,
    /// The PID that holds the host's network namespace.
    namespace: u32,
    catalog: Arc<Catalog>,
    /// Counts starts and stops, so that the threads of an earlier run end.
    run: u64,
    connections: BTreeMap<u64, UnixStream>,
    containers: BTreeMap<String, Container>,
    images: BTreeMap<String, Image>,
    /// Image ids by `REPOSITORY:TAG`.
    tags: BTreeMap<String, String>,
    networks: Vec<Value>,
    volumes: BTreeMap<String, Value>,
    /// The exit code and output of commands, by exec id.
    execs: BTreeMap<String, (i64, String)>,
    events: Vec<Value>,
    last_number: u64,
    unknown_requests: Vec<String>,
}

impl MemoryEngine {
    /// Starts an engine on the socket of a host that has none.
    pub(crate) fn start(host: &Lab, catalog: Arc<Catalog>) -> Result<Self> {
        let (dir, namespace) = (host.dir().join("engine"), host.namespace());
        let mut state = State { dir, namespace, catalog, ..State::default() };
        state.create_default_networks()?;
        let socket = host.docker().socket().to_owned();
        let shared = Shared { state: Mutex::new(state), changed: Condvar::new(), socket };
        let engine = Self(Arc::new(shared));
        engine.resume()?;
        Ok(engine)
    }

    /// Starts the engine again. Its containers stay stopped.
    pub(crate) fn resume(&self) -> Result<()> {
        let listener = UnixListener::bind(&self.0.socket)?;
        let run = self.0.lock().run;
        let (server, timers) = (Arc::clone(&self.0), Arc::clone(&self.0));
        thread::spawn(move || server::accept(&server, &listener, run));
        thread::spawn(move || timers.run_timers(run));
        Ok(())
    }

    /// Stops the containers and then the engine, as a service manager would.
    pub(crate) fn stop(&self) {
        // Like dockerd, it accepts no connection while it shuts down.
        let closed = self.0.socket.with_extension("closed");
        let _ = fs::rename(&self.0.socket, &closed);
        let mut state = self.0.lock();
        for id in state.running_ids() {
            state.signal(&id, "15");
        }
        self.0.changed.notify_all();
        let is_stopping = |state: &mut State| state.containers.values().any(Container::is_stopping);
        drop(self.0.changed.wait_while(state, is_stopping));
        let _ = fs::rename(&closed, &self.0.socket);
        self.power_off();
    }

    /// Ends the containers and all connections without a word.
    pub(crate) fn power_off(&self) {
        let mut state = self.0.lock();
        state.run += 1;
        for id in state.running_ids() {
            state.exit(&id, 255);
        }
        state.events.clear();
        for connection in std::mem::take(&mut state.connections).values() {
            let _ = connection.shutdown(Shutdown::Both);
        }
        drop(state);
        self.0.changed.notify_all();
        // Wakes the thread that accepts connections.
        let _ = UnixStream::connect(&self.0.socket);
        let _ = fs::remove_file(&self.0.socket);
    }

    /// Adds an image that is in no registry, as `docker import` does.
    pub(crate) fn import(&self, name: &str) {
        self.0.lock().import(name);
    }

    /// Returns the requests that this engine does not implement.
    pub(crate) fn take_unknown_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unknown_requests)
    }
}

impl Drop for MemoryEngine {
    fn drop(&mut self) {
        self.power_off();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the containers' programs take their next step when it is due.
    fn run_timers(&self, run: u64) {
        let mut state = self.lock();
        while state.run == run {
            if state.advance(Instant::now()) {
                self.changed.notify_all();
            }
            let next = state.containers.values().filter_map(|it| it.next.map(|(at, _)| at)).min();
            let pause = next.map_or(Duration::from_mins(1), |at| at - Instant::now());
            let woken = self.changed.wait_timeout(state, pause);
            state = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl State {
    /// Returns 64 hexadecimal digits that no engine has used.
    fn new_id(&mut self) -> String {
        self.last_number += 1;
        hex::encode(Sha256::digest(format!("{} {}", self.dir.display(), self.last_number)))
    }

    fn record(&mut self, kind: &str, action: &str, id: &str, attributes: Value) {
        let now = Timestamp::now();
        self.events.push(json!({
            "Type": kind, "Action": action, "Actor": {"ID": id, "Attributes": attributes},
            "scope": "local", "time": now.as_second(), "timeNano": now.as_nanosecond() as i64,
        }));
    }
}

/// Returns a JSON string, or an empty one for any other value.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the elements of a JSON array, or none for any other value.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns a JSON object, or an empty one for any other value.
fn object(value: &Value) -> Value {
    value.as_object().cloned().unwrap_or_default().into()
}
