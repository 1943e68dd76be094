//! A node's audit log: JSON lines in files that replace each other.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use smr_wire::{AuditEntry, AuditList, AuditQuery};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::{mpsc, oneshot},
};

const MAX_FILE_BYTES: u64 = 4 << 20;
const MAX_ENTRIES: usize = 1000;
/// The present and the previous file. Refused requests have their own, so that they displace no others.
const FILES: [[&str; 2]; 2] =
    [["accepted.jsonl", "accepted.1.jsonl"], ["refused.jsonl", "refused.1.jsonl"]];

/// The entries that may wait for the disk.
const MAX_QUEUED: usize = 1024;
/// How long a reader waits for them.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum Message {
    Entry(Box<AuditEntry>),
    /// Answered once the entries before it are written.
    Flush(oneshot::Sender<()>),
}

pub(super) struct AuditLog {
    dir: PathBuf,
    queue: mpsc::Sender<Message>,
}

impl AuditLog {
    /// Starts a thread that writes, so that a stalled disk blocks no request.
    pub(super) fn start(dir: PathBuf) -> Self {
        let (queue, mut queued) = mpsc::channel(MAX_QUEUED);
        let log = Self { dir: dir.clone(), queue };
        std::thread::spawn(move || {
            while let Some(message) = queued.blocking_recv() {
                match message {
                    Message::Entry(entry) => {
                        write(&dir, &entry).unwrap_or_else(|error| report_lost(&entry, &error))
                    }
                    Message::Flush(done) => _ = done.send(()),
                }
            }
        });
        log
    }

    pub(super) fn append(&self, entry: AuditEntry) {
        // Clients resolve short names by trying them.
        if entry.status == 404 && entry.objects.is_empty() {
            return;
        }
        match self.queue.try_reserve() {
            Ok(permit) => permit.send(Message::Entry(Box::new(entry))),
            Err(error) => report_lost(&entry, &error),
        }
    }

    pub(super) async fn read(&self, query: &AuditQuery) -> io::Result<AuditList> {
        let (done, flushed) = oneshot::channel();
        let _ = self.queue.try_send(Message::Flush(done));
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, flushed).await;
        let (mut list, group) = (AuditList::default(), format!("/{}/", query.group));
        let is_wanted = |it: &AuditEntry| {
            (query.since..query.until.unwrap_or(i64::MAX)).contains(&it.time.as_second())
                && (query.user.is_empty() || it.user == query.user)
                && (query.group.is_empty()
                    || it.path.contains(&format!("/{}_", query.group))
                    || it.objects.iter().chain([&it.path]).any(|it| it.contains(&group)))
        };
        for name in FILES.as_flattened() {
            let mut lines = match tokio::fs::File::open(self.dir.join(name)).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => BufReader::new(file?).split(b'\n'),
            };
            while let Some(line) = lines.next_segment().await? {
                list.items.extend(serde_json::from_slice(&line).ok().filter(is_wanted));
                if list.items.len() > 2 * MAX_ENTRIES {
                    keep_latest(&mut list);
                }
            }
        }
        keep_latest(&mut list);
        Ok(list)
    }
}

fn write(dir: &Path, entry: &AuditEntry) -> io::Result<()> {
    let [present, previous] =
        FILES[usize::from((400..500).contains(&entry.status))].map(|it| dir.join(it));
    match present.metadata() {
        Ok(file) if file.len() >= MAX_FILE_BYTES => fs::rename(&present, previous)?,
        Ok(_) => {}
        Err(_) => fs::create_dir_all(dir)?,
    }
    // The line break comes first, in case a power cut has left half a line.
    let line = format!("\n{}", serde_json::to_string(entry)?);
    fs::File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(present)?
        .write_all(line.as_bytes())
}

fn report_lost(entry: &AuditEntry, error: &dyn std::error::Error) {
    tracing::warn!(%error, ?entry, "cannot write the audit log");
}

pub(super) fn keep_latest(list: &mut AuditList) {
    list.items.sort_by_key(|it| it.time);
    list.truncated |= list.items.drain(..list.items.len().saturating_sub(MAX_ENTRIES)).len() > 0;
}
