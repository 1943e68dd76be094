//! Copies trees to others on the same node, with a sender and a receiver in one process.

use std::{
    fs,
    io::{self, BufReader, BufWriter},
};

use crate::{
    BUFFER_BYTES, Root, Task, receiver, remove, sender,
    space::{self, Measure},
    tree,
};

/// Makes the second half of a task's trees equal to the first half.
pub(crate) fn duplicate(task: &Task, measure: Measure<'_>) -> io::Result<()> {
    let (originals, targets) = task.roots.split_at(task.roots.len() / 2);
    let end = |name: &str, roots: &[Root]| {
        let state = task.state.join(name);
        remove(&state)?;
        fs::create_dir(&state)?;
        io::Result::Ok(Task { roots: roots.to_vec(), state, ..task.clone() })
    };
    let (from, to) = (end("from", originals)?, end("to", targets)?);
    receiver::clear(&to)?;

    // The services on this disk need room too, and so do the updates of the standby that follows.
    let needed = tree::scan(originals, &mut drop)?.bytes;
    let allowed = space::spare_bytes(targets, measure)? / 2;
    if needed > allowed {
        let (needed, allowed) = (needed.div_ceil(1_000_000), allowed / 1_000_000);
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!(
                "it has {needed} MB, and Docker's disk can spare {allowed} MB; free some space"
            ),
        ));
    }

    let mut listing = Vec::new();
    receiver::list(&to, measure, "none", false, &mut listing, &mut drop)?;
    sender::learn(&from, measure, &mut listing.as_slice())?;

    let (input, output) = io::pipe()?;
    std::thread::scope(|scope| {
        let sent = scope.spawn(|| {
            let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
            sender::send(&from, &space::measure, Some("local"), false, &mut output, &mut drop)
        });
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let received = receiver::receive(&to, measure, false, &mut input, &mut drop);
        drop(input);

        // When one end fails, the other sees only a closed pipe.
        match sent.join().map_err(|_| io::Error::other("the sender has crashed"))? {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            sent => received.and(sent),
        }
    })
}
