//! What a container does while it runs: the same as the drills' `app.sh` on real hosts, but faster.
//! Without that program's variables, it idles until it is stopped.

use std::{
    fs,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    State,
    containers::Container,
    elements,
    server::{Outcome, Refusal, Reply},
    text,
};

/// Where the program reads its config.
pub const CONFIG_PATH: &str = "/etc/app.conf";
/// Where the program reads its secret.
pub const SECRET_PATH: &str = "/run/secrets/password";
/// Where the program stores its rows.
pub const DATA_PATH: &str = "/data";

const CRASHES_AFTER: Duration = Duration::from_millis(50);
const HEALTHY_AFTER: Duration = Duration::from_millis(400);
const UNHEALTHY_AFTER: Duration = Duration::from_secs(1);

/// A step of a container's program.
#[derive(Debug, Clone, Copy)]
pub(super) enum Progress {
    Health(&'static str),
    Exit(i64),
}

impl Container {
    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.next, Some((_, Progress::Exit(_))))
    }

    fn variable(&self, name: &str) -> &str {
        let values = elements(&self.config["Env"]).filter_map(|it| text(it).split_once('='));
        values.filter(|(key, _)| *key == name).last().map_or("", |(_, value)| value)
    }

    fn run(&self, command: &[&str]) -> std::io::Result<String> {
        let read = |path| fs::read_to_string(self.host_path(path)).unwrap_or_default();
        match command {
            ["true"] => Ok(String::new()),
            ["/app", "answer"] => Ok(format!(
                "image={} variable={} config={} secret={}",
                self.variable("IMAGE"),
                self.variable("VARIABLE"),
                read(CONFIG_PATH).trim(),
                read(SECRET_PATH).trim()
            )),
            ["/app", "health"] if self.variable("BEHAVIOUR") == "good" => Ok("healthy".to_owned()),
            ["/app", "write"] => {
                let file = format!("{DATA_PATH}/rows");
                let rows = read(&file) + "row\n";
                fs::create_dir_all(self.host_path(DATA_PATH))?;
                fs::write(self.host_path(&file), &rows)?;
                Ok(rows.lines().count().to_string())
            }
            _ => Err(std::io::Error::other(format!("{command:?}: not found"))),
        }
    }
}

impl State {
    pub(super) fn start(&mut self, id: &str) -> Outcome {
        if self.containers[id].is_running {
            return Ok(Reply::Empty(304));
        }
        self.containers[id].check_mounts()?;
        self.attach_networks(id)?;
        let Some(container) = self.containers.get_mut(id) else { return Ok(Reply::Empty(404)) };
        let test = &container.config["Healthcheck"]["Test"][0];
        let has_check = test.as_str().is_some_and(|kind| kind != "NONE");
        let next = match container.variable("BEHAVIOUR") {
            "crashing" => Some((CRASHES_AFTER, Progress::Exit(1))),
            "unhealthy" if has_check => Some((UNHEALTHY_AFTER, Progress::Health("unhealthy"))),
            _ => has_check.then_some((HEALTHY_AFTER, Progress::Health("healthy"))),
        };
        container.next = next.map(|(delay, progress)| (Instant::now() + delay, progress));
        container.health = has_check.then_some("starting");
        (container.is_running, container.exit_code) = (true, 0);
        container.started = Some(Timestamp::now());
        self.record_container(id, "start", &[]);
        Ok(Reply::Empty(204))
    }

    /// Sends SIGKILL (`9`) or SIGTERM (`15`) to a container, if it runs.
    pub(super) fn signal(&mut self, id: &str, signal: &str) {
        let Some(container) = self.containers.get_mut(id).filter(|it| it.is_running) else {
            return;
        };
        if !container.is_stopping() {
            let flush = Duration::from_secs(container.variable("FLUSH").parse().unwrap_or(0));
            container.next = Some((Instant::now() + flush, Progress::Exit(0)));
        }
        self.record_container(id, "kill", &[("signal", signal)]);
        if signal == "9" {
            self.exit(id, 137);
        }
    }

    pub(super) fn exit(&mut self, id: &str, code: i64) {
        let Some(container) = self.containers.get_mut(id) else { return };
        (container.is_running, container.exit_code, container.next) = (false, code, None);
        container.finished = Some(Timestamp::now());
        container.health = container.health.map(|_| "unhealthy");
        self.detach_networks(id);
        self.record_container(id, "die", &[("exitCode", &code.to_string())]);
    }

    /// Takes the steps that are due, and returns whether there were any.
    pub(super) fn advance(&mut self, now: Instant) -> bool {
        let mut due = Vec::new();
        for container in self.containers.values_mut() {
            let Some((_, progress)) = container.next.take_if(|(at, _)| *at <= now) else {
                continue;
            };
            if let Progress::Health(health) = progress {
                container.health = Some(health);
            }
            due.push((container.id.clone(), progress));
        }
        for (id, progress) in &due {
            match progress {
                Progress::Exit(code) => self.exit(id, *code),
                Progress::Health(it) => {
                    self.record_container(id, &format!("health_status: {it}"), &[])
                }
            }
        }
        !due.is_empty()
    }

    /// Runs a command at once, and keeps its result for the requests that follow.
    pub(super) fn exec(&mut self, id: &str, command: &Value) -> Reply {
        let command: Vec<&str> = elements(command).map(text).collect();
        let result = match self.containers[id].run(&command) {
            Ok(output) => (0, output),
            Err(error) => (127, error.to_string()),
        };
        let exec = self.new_id();
        self.execs.insert(exec.clone(), result);
        Reply::Json(201, json!({"Id": exec}))
    }

    pub(super) fn executed(&self, id: &str) -> Result<(i64, String), Refusal> {
        self.execs.get(id).cloned().ok_or(Refusal(404, format!("No such exec instance: {id}")))
    }
}
