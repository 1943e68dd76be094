//! Runs cases against an engine or a cluster, and observes their output and their calls.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::{Context as _, Result};
use serde_json::Value;
use smr_integration::{Docker, DockerPrograms, Lab};

use super::{
    case::{Case, Suite},
    mask::mask,
    proxy::{Call, Proxy},
    recording::digest,
    shape::Shape,
};

/// The number of cases that run at the same time.
const PARALLEL: usize = 4;

/// The time after which a command is killed, in seconds.
const COMMAND_LIMIT: &str = "60";

/// The exit code that stands for a killed command.
pub(super) const KILLED: i32 = -1;

/// What a command showed to the user, masked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Output {
    pub(super) code: i32,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

/// What one command did.
pub(super) struct Observation {
    pub(super) output: Output,
    /// An object with the summary of each call as a field, whose shape is that of the response.
    pub(super) calls: Shape,
}

/// The engine or cluster that cases run against.
pub(super) struct Target<'a> {
    /// The hosts on which the client runs, each with the socket that it uses there.
    pub(super) endpoints: Vec<(&'a Lab, PathBuf)>,
    pub(super) client: &'a DockerPrograms,
    pub(super) api_version: &'a str,
}

impl Target<'_> {
    /// Runs the cases and returns their observations in the same order. A case ends early if one of
    /// its commands is killed.
    pub(super) fn run(&self, cases: &[&Case]) -> Result<Vec<Vec<Observation>>> {
        let mut results = Vec::new();
        for (is_alone, threads) in [(false, PARALLEL), (true, 1)] {
            let next = AtomicUsize::new(0);
            let work = || {
                let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                let taken = indexes.map_while(|index| Some((index, *cases.get(index)?)));
                let due = taken.filter(|(_, case)| case.is_alone == is_alone);
                due.map(|(index, case)| (index, self.run_case(case))).collect::<Vec<_>>()
            };
            thread::scope(|scope| {
                let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
                results.extend(workers.into_iter().flat_map(|worker| worker.join().unwrap()));
            });
        }
        results.sort_by_key(|(index, _)| *index);
        let with_name = |(index, result): (usize, Result<_>)| {
            result.with_context(|| format!("run case `{}`", cases[index].name))
        };
        results.into_iter().map(with_name).collect()
    }

    fn run_case(&self, case: &Case) -> Result<Vec<Observation>> {
        let digest = digest(&case.name);
        let name = format!("case{digest}");
        // The name picks the host, so that a case behaves the same when it is selected alone.
        let (lab, socket) =
            &self.endpoints[usize::from_str_radix(&digest, 16)? % self.endpoints.len()];
        let home = lab.dir().join(&name);
        fs::create_dir_all(home.join("work"))?;
        let proxy = Proxy::start(&home.join("proxy.sock"), socket)?;
        let mut observations = Vec::new();
        for command in &case.commands {
            let output = self.run_command(lab, socket, &home, &name, command)?;
            let is_killed = output.code == KILLED;
            observations.push(Observation { output, calls: summarize(&proxy.take_calls(), &name) });
            if is_killed {
                break;
            }
        }
        remove_objects(&Docker::new(socket), &name);
        Ok(observations)
    }

    fn run_command(
        &self,
        lab: &Lab,
        socket: &Path,
        home: &Path,
        name: &str,
        line: &str,
    ) -> Result<Output> {
        let engines =
            self.endpoints.iter().map(|(lab, _)| lab.docker().socket().display().to_string());
        let mut command = lab.command("timeout");
        command
            .args(["--signal", "KILL", COMMAND_LIMIT, "sh", "-c", &format!(". \"$0\"; {line}")])
            .arg(Suite::Containers.directory().join("functions.sh"))
            .current_dir(home.join("work"))
            .env_clear()
            .env("PATH", std::env::var("PATH")?)
            .env("HOME", home)
            .env("N", name)
            .env("SOCKET", socket)
            .env("ENGINES", engines.collect::<Vec<_>>().join(" "))
            .env("DOCKER_HOST", format!("unix://{}/proxy.sock", home.display()))
            .env("DOCKER_API_VERSION", self.api_version)
            .env("DOCKER_BUILDKIT", "0")
            // Files rather than pipes, which a process in the background would keep open.
            .stdout(File::create(home.join("stdout"))?)
            .stderr(File::create(home.join("stderr"))?);
        self.client.put_on_path(&mut command);
        let code = command.status()?.code().unwrap_or(KILLED);
        let read =
            |file| fs::read(home.join(file)).map(|it| mask(&String::from_utf8_lossy(&it), name));
        Ok(Output { code, stdout: read("stdout")?, stderr: read("stderr")? })
    }
}

fn summarize(calls: &[Call], name: &str) -> Shape {
    let mut all = Shape::of_type("obj");
    // Every command begins with this call, and engines send it with differing content types.
    for call in calls.iter().filter(|call| !call.summary.starts_with("HEAD /_ping 200")) {
        let shape = all.fields.entry(call.summary.clone()).or_default();
        if !call.summary.ends_with("json") {
            continue;
        }
        for value in
            serde_json::Deserializer::from_slice(&call.body).into_iter().map_while(Result::ok)
        {
            shape.add(&value, &|key| mask(key, name));
        }
        if shape.types.is_empty() && call.is_complete && !call.body.is_empty() {
            *shape = Shape::of_type("invalid");
        }
    }
    all
}

/// Removes the objects of a case. Failures are ignored: other cases use other names.
fn remove_objects(docker: &Docker, name: &str) {
    for (list, rows, key, kind) in [
        ("/services", "", "/Spec/Name", "services"),
        ("/secrets", "", "/Spec/Name", "secrets"),
        ("/configs", "", "/Spec/Name", "configs"),
        ("/containers/json?all=1", "", "/Names/0", "containers"),
        ("/networks", "", "/Name", "networks"),
        ("/volumes", "/Volumes", "/Name", "volumes"),
    ] {
        let listed = docker.call("GET", list, None).unwrap_or_default();
        let rows = listed.pointer(rows).and_then(Value::as_array).into_iter().flatten();
        for own in rows.filter_map(|row| row.pointer(key)?.as_str()).filter(|it| it.contains(name))
        {
            let path = format!("/{kind}/{}?force=1&v=1", own.trim_start_matches('/'));
            let _ = docker.call("DELETE", &path, None);
        }
    }
}
