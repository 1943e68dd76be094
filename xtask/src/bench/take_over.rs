//! Benchmarks the outage of a take-over, compared with `docker compose down` and `up`.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use smr_integration::{
    Lab, Node,
    compose::Version,
    figures::{Target, comparison, table},
    pace, wait,
};

use super::binary;

const ROUNDS: u16 = 5;

/// The page needs the database, and starts only once that is healthy.
fn project(port: u16) -> String {
    format!(
        "services:\n  db: {{image: 'smr-examples/postgres:1', environment: {{POSTGRES_PASSWORD: secret}}, stop_signal: SIGINT,\n    \
         volumes: ['data:/var/lib/postgresql/data'], healthcheck: {{test: 'pg_isready -h 127.0.0.1', interval: 1s, retries: 60}}}}\n  \
         web: {{image: 'busybox:latest', init: true, command: httpd -f -h /etc, ports: ['{port}:80'],\n    \
         depends_on: {{db: {{condition: service_healthy}}}}}}\nvolumes: {{data: {{}}}}\n"
    )
}

/// Returns the longest time without an answer while `change` runs, in seconds.
fn outage(lab: &Lab, port: u16, change: impl FnOnce() -> Result<()>) -> Result<f64> {
    let url = format!("http://127.0.0.1:{port}/hostname");
    let visit =
        || lab.curl(&["--fail", "--max-time", "0.2", &url]).map_err(|error| error.to_string());
    wait("the page", Duration::from_mins(1), visit)?;

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let visitor = scope.spawn(|| {
            let (mut answered, mut longest) = (Instant::now(), Duration::ZERO);
            loop {
                let is_last = is_done.load(Relaxed);
                let has_answer = visit().is_ok();
                longest = longest.max(answered.elapsed());

                if is_last && (has_answer || longest > Duration::from_mins(1)) {
                    return longest.as_secs_f64();
                }
                answered = if has_answer { Instant::now() } else { answered };
                pace(Duration::from_millis(20));
            }
        });

        let changed = change();
        is_done.store(true, Relaxed);
        changed.map(|()| visitor.join().unwrap_or(f64::NAN))
    })
}

pub(super) fn take_over() -> Result<()> {
    let lab = Lab::start()?;
    lab.image("postgres")?;
    let node = Node::start_binary(&lab, &binary()?, "")?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());

    for port in (8080..).take(ROUNDS.into()) {
        let directory = lab.dir().join(format!("shop{port}"));
        fs::create_dir(&directory)?;
        fs::write(directory.join("compose.yaml"), project(port))?;
        let path = directory.display().to_string();

        let compose = |words: &[&str]| {
            let mut command = lab.command(Version::Newer.program()?);
            command.env("DOCKER_HOST", format!("unix://{}", lab.docker().socket().display()));
            let output = command.args(["--project-directory", &path]).args(words).output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        };

        compose(&["up", "--detach"])?;
        theirs.push(outage(&lab, port, || {
            compose(&["down"]).and_then(|()| compose(&["up", "--detach"]))
        })?);
        ours.push(outage(&lab, port, || node.ok(&["apply", &path, "--take-over"]).map(drop))?);
        node.ok(&["remove", &path, "--wait"])?;
    }

    let row = comparison("without an answer", [ours, theirs], Target::AtMost(1.5));
    table(&["Seconds", "smr", "Compose 2.40", "Ratio"], &[row]);
    Ok(())
}
