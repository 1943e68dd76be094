//! Carries the stream of a pass over a socket, if the node can reach it.
//!
//! The engine's streams go through two more processes in pieces of 32 KiB, which is the largest
//! cost of a pass. A node in a container does not see the engine's volumes, and has only those.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net::UnixListener,
    },
    path::Path,
};

/// The first byte of standard output: the copier has tried to listen on [`Task::socket`](crate::Task).
pub const LISTENING: u8 = 0;
/// The first byte of standard input, if the node has connected. Any other selects the standard streams.
pub const CONNECTED: u8 = 1;

/// Returns the input and the output of a task.
pub(crate) fn streams(socket: Option<&Path>) -> io::Result<(File, File)> {
    // `Stdout` would search the data for line ends.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let Some(path) = socket else { return Ok((input, output)) };
    let (listener, mut answer) = (UnixListener::bind(path), [0]);
    let answered = output.write_all(&[LISTENING]).and_then(|()| input.read_exact(&mut answer));
    crate::remove(path)?;
    answered?;
    if answer != [CONNECTED] {
        return Ok((input, output));
    }
    let socket = File::from(OwnedFd::from(listener?.accept()?.0));
    Ok((socket.try_clone()?, socket))
}
