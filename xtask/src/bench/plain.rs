//! A plain Docker API client, the baseline without any orchestration.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::{Context, Result, anyhow};
use serde_json::json;
use smr_integration::{Docker, docker, http::Connection};

/// Concurrent calls per engine. From 4 on, the engine is the bottleneck.
pub(super) const PARALLEL: usize = 8;

/// Creates and starts `count` sleeping containers and returns their ids.
pub(super) fn start(docker: &Docker, count: usize) -> Result<Vec<String>> {
    in_parallel(docker, count, |connection, _| {
        let body = json!({"Image": "busybox:latest", "Cmd": ["sleep", "3600"]});
        let created = docker::call(connection, "POST", "/containers/create", Some(&body))?;
        let id = created["Id"].as_str().context("no id")?.to_owned();
        docker::call(connection, "POST", &format!("/containers/{id}/start"), None)?;
        Ok(id)
    })
}

/// Removes the containers that [`start`] created.
pub(super) fn remove(docker: &Docker, ids: &[String]) -> Result<()> {
    in_parallel(docker, ids.len(), |connection, index| {
        let path = format!("/containers/{}?force=1&v=1", ids[index]);
        docker::call(connection, "DELETE", &path, None).map(drop)
    })
    .map(drop)
}

/// Calls `work` `count` times in parallel, on keep-alive connections.
pub(super) fn in_parallel<T: Send>(
    docker: &Docker,
    count: usize,
    work: impl Fn(&mut Connection, usize) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut connection = docker.connect();
        let mut done = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                return Ok(done);
            }
            done.push(work(&mut connection, index)?);
        }
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..PARALLEL).map(|_| scope.spawn(worker)).collect();
        let mut all = Vec::new();
        for worker in workers {
            let done: Result<Vec<T>> = worker.join().map_err(|_| anyhow!("a worker panicked"))?;
            all.extend(done?);
        }
        Ok(all)
    })
}
