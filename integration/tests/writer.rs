//! A stream of `smrctl apply` beside a test's faults, of which no acknowledged one may be lost.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::Duration,
};

use smr_integration::{Client, Cluster, Node};

const LIMIT: Duration = Duration::from_mins(1);
/// The pause between writes that no test waits for. Without one, a writer takes a whole core.
const PAUSE: Duration = Duration::from_millis(500);

/// Applies objects one at a time, through each node in turn.
pub(crate) struct Writer {
    /// Each message skips one pause. Dropping it ends the thread.
    hurry: mpsc::Sender<()>,
    acknowledged: mpsc::Receiver<()>,
    thread: JoinHandle<Vec<String>>,
}

impl Writer {
    pub(crate) fn start(nodes: &[Node<'_>]) -> Self {
        let clients: Vec<Client> = nodes.iter().map(|node| (**node).clone()).collect();
        let (hurry, hurried) = mpsc::channel();
        let (acknowledge, acknowledged) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut names = Vec::new();
            for (number, client) in clients.iter().cycle().enumerate() {
                if hurried.recv_timeout(PAUSE) == Err(RecvTimeoutError::Disconnected) {
                    break;
                }
                let yaml = format!(
                    "kind: configuration\nmeta: {{group: stream, name: c{number}}}\n\
                     spec: {{data: {{number: '{number}'}}}}\n"
                );
                let path = client.file("stream.yaml", &yaml).unwrap();
                if client.smrctl(&["apply", &path]).unwrap().code == 0 {
                    names.push(format!("stream/c{number}"));
                    let _ = acknowledge.send(());
                }
            }
            names
        });
        Self { hurry, acknowledged, thread }
    }

    /// Waits until `count` more writes are acknowledged. A few more follow without a pause, so
    /// that the test's next fault meets one in progress.
    pub(crate) fn wait_for(&self, count: usize) {
        self.acknowledged.try_iter().for_each(drop);
        (0..count + 3).for_each(|_| self.hurry.send(()).unwrap());
        (0..count).for_each(|_| self.acknowledged.recv_timeout(LIMIT).unwrap());
    }

    /// Stops writing, and asserts that each node has all acknowledged objects.
    pub(crate) fn assert_nothing_lost(self, nodes: &[Node<'_>]) {
        drop(self.hurry);
        let names = self.thread.join().unwrap();
        for node in nodes {
            let stored = node.ok(&["list", "configuration", "--output", "name"]).unwrap();
            let is_lost = |name: &&String| !stored.lines().any(|line| line.ends_with(*name));
            let lost: Vec<_> = names.iter().filter(is_lost).collect();
            assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), names.len());
        }
    }
}

/// Runs `faults` beside a writer, and asserts that nothing is lost.
pub(crate) fn under_load<'rig>(
    cluster: &mut Cluster<'rig>,
    faults: impl FnOnce(&mut Cluster<'rig>, &Writer),
) {
    let writer = Writer::start(cluster.nodes());
    writer.wait_for(5);
    faults(cluster, &writer);
    writer.wait_for(5);
    cluster.wait_ready().unwrap();
    writer.assert_nothing_lost(cluster.nodes());
}
