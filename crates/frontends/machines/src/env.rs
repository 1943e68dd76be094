//! `machine env`: points the `docker` command at a machine's cluster, or at its own engine.

use std::{
    io::{Read as _, Write as _},
    os::unix::{ffi::OsStrExt as _, net::UnixStream},
    path::{Path, PathBuf},
    process::Stdio,
};

use ring::digest::{SHA256, digest};
use smr_cli_runtime::{
    args::MachineEnvArgs,
    error::Error,
    outcome::{DONE, Outcome},
    settings::Settings,
};
use smr_ctl::env::{print_machine_variables, write_certificates};
use smr_wire::ClusterStatus;

use crate::{
    host::{Host, explain, resolve},
    node_api::{Api, first_answer, saved_credentials},
    qemu,
    record::{Machine, Machines},
    ssh::{Connection, SHORT_TIMEOUT, process, runtime_dir},
};

/// Runs `machine env`.
pub(crate) fn run(settings: &Settings, args: &MachineEnvArgs) -> Outcome {
    let Some(name) = &args.name else {
        print_machine_variables(settings, None, args.shell)?;
        return Ok(DONE);
    };
    let machine = resolve(settings, name)?;
    qemu::check_running(settings, &machine)?;
    let (host, certificates) = if args.engine {
        (format!("unix://{}", forward_engine(settings, &machine)?.display()), None)
    } else {
        let api = match first_answer(saved_credentials(settings, &machine), name) {
            Ok((api, _)) => api,
            Err(_) => {
                let file = args.sudo.sudo_password_file.as_deref();
                let host =
                    Host::new(Connection::open(settings, &machine)?.with_password_file(file));
                if !host.runs_node()? {
                    return Err(qemu::stopped(name));
                }
                renew_credentials(settings, &host)?.0
            }
        };
        let dir = Machines::open(settings).dir(name)?.join("docker");
        write_certificates(&api.0, &dir)?;
        (docker_host(api.0.api_url()), Some(dir.display().to_string()))
    };
    print_machine_variables(settings, Some((name, &host, certificates)), args.shell)?;
    Ok(DONE)
}

/// Returns the URL of a control API in Docker's notation.
pub(crate) fn docker_host(url: &str) -> String {
    format!("tcp://{}", url.trim_start_matches("https://"))
}

/// Fetches new credentials from the host and saves them. Saved credentials stop working when the
/// node joins or leaves a cluster, because its CA changes.
pub(crate) fn renew_credentials(
    settings: &Settings,
    host: &Host,
) -> Result<(Api, ClusterStatus), Error> {
    let name = host.name();
    let (api, status) = first_answer(host.direct(&host.credentials()?), name).map_err(|err| {
        let hint = format!(
            "open TCP port 1443 to this computer; `smrctl machine ssh {name} docker ...` and `--engine` need only SSH"
        );
        explain(&err, format!("cannot reach the node of `{name}` from this computer"), &hint)
    })?;
    Machines::open(settings).save_credentials(name, &api.0)?;
    Ok((api, status))
}

/// Returns the path of the local socket that is forwarded to a machine's engine.
pub(crate) fn engine_socket(settings: &Settings, name: &str) -> Result<PathBuf, Error> {
    let id = digest(&SHA256, Machines::open(settings).dir(name)?.as_os_str().as_bytes());
    Ok(runtime_dir()?.join(format!("{}.sock", hex::encode(&id.as_ref()[..6]))))
}

/// Starts a background `ssh` that forwards a local socket to the engine's socket, and exits after
/// eight idle hours. `DOCKER_HOST=ssh://` is not used, because it opens a session per call and sshd
/// allows only ten at a time by default.
fn forward_engine(settings: &Settings, machine: &Machine) -> Result<PathBuf, Error> {
    let socket = engine_socket(settings, &machine.name)?;
    if engine_answers(&socket) {
        return Ok(socket);
    }
    close_engine(settings, machine);
    // Log in once first to get a useful error message. The background `ssh` cannot provide one: its
    // output is discarded, because it would hold the pipes open after this command exits.
    drop(Connection::open(settings, machine)?);
    let control = socket.with_extension("ssh").display().to_string();
    let rule = format!("{}:/run/docker.sock", socket.display());
    let options =
        ["-M", "-S", &control, "-oControlPersist=8h", "-oStreamLocalBindUnlink=yes", "-L", &rule];
    let mut command = Connection::new(settings, machine)?.ssh(&options);
    let _ = command
        .arg("true")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    if engine_answers(&socket) {
        return Ok(socket);
    }
    close_engine(settings, machine);
    Err(Error::machine(
        format!("cannot reach the engine of `{}` as `{}`", machine.name, machine.destination),
        "Docker must run, sshd must allow forwarding, and the user must be in the group `docker`: `sudo usermod -aG \
         docker USER` grants that, which amounts to root",
    ))
}

/// Stops forwarding a machine's engine socket, if it is being forwarded.
pub(crate) fn close_engine(settings: &Settings, machine: &Machine) {
    let Ok(socket) = engine_socket(settings, &machine.name) else { return };
    let control = socket.with_extension("ssh");
    if control.exists()
        && let Ok(connection) = Connection::new(settings, machine)
    {
        let mut command = connection.ssh(&["-S", &control.display().to_string(), "-O", "exit"]);
        let _ = process::run(&mut command, None, SHORT_TIMEOUT, &mut |_| {});
    }
    let _ = [control, socket].map(std::fs::remove_file);
}

fn engine_answers(socket: &Path) -> bool {
    let mut start = [0; 12];
    let answered = UnixStream::connect(socket).and_then(|mut stream| {
        stream.set_read_timeout(Some(SHORT_TIMEOUT / 6))?;
        stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut start)
    });
    answered.is_ok() && start.ends_with(b" 200")
}
