//! Copies directory trees between nodes, in passes that send only changed blocks. It runs in a helper
//! container whose [`Image`] is the running binary. Start at [`Task`].
//!
//! Out of scope: the transport, stopping the writers, and who may send (`smr-agent`).
//!
//! Invariants: the receiver writes nothing outside its trees, whatever it is sent. With a journal, its
//! trees are those of one complete update, once [`Command::Recover`] has succeeded.

mod frame;
mod hashes;
mod image;
mod local;
mod receiver;
mod sender;
mod socket;
mod space;
#[cfg(test)]
mod tests;
mod tree;
mod writer;

use std::{
    fmt,
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use serde::{Deserialize, Serialize};

use crate::space::Measure;
pub use crate::{
    frame::{failure_frame, whole_frames},
    image::Image,
    socket::{CONNECTED, LISTENING},
};

/// The first argument of the binary that makes it the copier. The second is a [`Task`] as JSON.
pub const ARGUMENT: &str = "__copier";
/// The size of the buffers around a stream.
const BUFFER_BYTES: usize = 256 << 10;

/// One run of the copier.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Task {
    /// What to do.
    pub command: Command,
    /// The trees, in the same order at both ends.
    pub roots: Vec<Root>,
    /// A directory that lasts from one run to the next.
    pub state: PathBuf,
    /// The name of a socket in that directory, which is offered in place of the standard streams.
    pub socket: Option<String>,
}

/// A tree to copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Root {
    /// Where it is mounted.
    pub path: PathBuf,
    /// Its name in messages.
    pub name: String,
    /// Set if the receiver may find someone else's files there. It then touches the tree only if that
    /// was empty when it first saw this value.
    pub claim: Option<String>,
}

/// The steps of an update, in their order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    /// Sender: prints the id of its last update, if it remembers one.
    LastUpdate,
    /// Receiver: prints the hashes of its trees, unless they are those of this update.
    List {
        /// The output of [`Command::LastUpdate`].
        update: String,
        /// Whether the trees must stay complete.
        journals: bool,
    },
    /// Sender: reads the output of [`Command::List`].
    Learn,
    /// Sender: prints what the receiver lacks.
    Send {
        /// The id of the update, if this is its last pass. Nothing may write to the trees then.
        commit: Option<String>,
        /// Whether to keep the output for [`Command::SendSpool`], so that a pause need not wait for the
        /// network.
        spools: bool,
    },
    /// Sender: prints what it has kept.
    SendSpool,
    /// Receiver: reads one pass.
    Receive {
        /// Whether the trees must stay complete.
        journals: bool,
    },
    /// Receiver: finishes a committed update, and fails unless its trees are complete.
    Recover,
    /// Receiver: takes its trees for complete, because [`Command::Recover`] has succeeded for a set that
    /// includes them.
    Adopt,
    /// Copies the first half of the trees over the second half, unless that takes more than half of the
    /// room on its disk.
    Duplicate,
    /// Receiver: empties its trees.
    Clear,
    /// Sender: reports how long a last pass would take.
    Estimate,
}

/// A line of standard error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// How far it has got.
    Progress(Progress),
    /// The result of [`Command::Estimate`].
    Estimate {
        /// The number of files.
        files: u64,
        /// Their size.
        bytes: u64,
        /// The time that a last pass would need at the sender.
        milliseconds: u64,
    },
    /// A device, which is not copied.
    Skipped(String),
    /// Why a committed update is not in the trees. Its journal stays, for another attempt.
    Unapplied(String),
    /// Why it gives up.
    Failed(String),
    /// Why a sender gives up, if the cause is at the receiver.
    ReceiverFailed(String),
}

/// An error of the sender whose cause is at the receiver.
#[derive(Debug)]
struct ReceiverError(String);

impl fmt::Display for ReceiverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ReceiverError {}

fn at_receiver(why: impl fmt::Display) -> io::Error {
    io::Error::other(ReceiverError(why.to_string()))
}

fn failure_report(error: io::Error) -> Report {
    match error.downcast::<ReceiverError>() {
        Ok(ReceiverError(why)) => Report::ReceiverFailed(why),
        Err(error) => Report::Failed(error.to_string()),
    }
}

/// The bytes of files in one pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Those that were read.
    pub read: u64,
    /// Those that had changed.
    pub sent: u64,
}

impl Task {
    /// Carries out the command.
    pub fn run(
        &self,
        input: &mut dyn Read,
        output: &mut dyn Write,
        report: &mut dyn FnMut(Report),
    ) -> io::Result<()> {
        self.run_on(&space::measure, input, output, report)
    }

    fn run_on(
        &self,
        measure: Measure<'_>,
        input: &mut dyn Read,
        output: &mut dyn Write,
        report: &mut dyn FnMut(Report),
    ) -> io::Result<()> {
        let lock = File::create(self.state.join("lock"))?;
        lock.try_lock().map_err(|_| io::Error::other("another pass is in progress"))?;
        match &self.command {
            Command::LastUpdate => sender::last_update(self, output),
            Command::List { update, journals } => {
                receiver::list(self, measure, update, *journals, output, report)
            }
            Command::Learn => sender::learn(self, measure, input),
            Command::Send { commit, spools } => {
                sender::send(self, measure, commit.as_deref(), *spools, output, report)
            }
            Command::SendSpool => sender::send_spool(self, output),
            Command::Receive { journals } => {
                receiver::receive(self, measure, *journals, input, report)
            }
            Command::Recover => receiver::recover(self, report),
            Command::Adopt => receiver::adopt(self),
            Command::Duplicate => local::duplicate(self, measure),
            Command::Clear => receiver::clear(self),
            Command::Estimate => sender::estimate(self, report),
        }?;
        output.flush()
    }

    /// Returns the state directory of one end, and deletes that of the other, which is outdated.
    fn directory(&self, own: &str, other: &str) -> io::Result<PathBuf> {
        remove(&self.state.join(other))?;
        fs::create_dir_all(self.state.join(own))?;
        Ok(self.state.join(own))
    }
}

/// Removes whatever is at a path, without following a link.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Runs a task on the standard streams. Without one it waits for ever, as the helper's main process.
pub fn main(task: Option<&str>) -> ExitCode {
    let Some(task) = task else {
        loop {
            std::thread::park();
        }
    };
    let mut report = |it: Report| {
        let line = serde_json::to_string(&it).unwrap_or_default() + "\n";
        let _ = io::stderr().write_all(line.as_bytes());
    };
    let mut run = || {
        let task = serde_json::from_str::<Task>(task)?;
        let socket = task.socket.as_ref().map(|name| task.state.join(name));
        let (input, output) = socket::streams(socket.as_deref())?;
        task.run(
            &mut BufReader::with_capacity(BUFFER_BYTES, input),
            &mut BufWriter::with_capacity(BUFFER_BYTES, output),
            &mut report,
        )
    };
    run().map_or_else(
        |error| {
            report(failure_report(error));
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
