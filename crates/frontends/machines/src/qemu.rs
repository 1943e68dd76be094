//! The `qemu` driver: virtual machines on this computer, set up by cloud-init and then over SSH
//! like any host. A machine's directory holds its disk, SSH keys, cloud-init seed and console log.

mod guest;
#[cfg_attr(not(target_os = "linux"), path = "qemu/no_handle.rs")]
mod handle;

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
    process::Command,
    time::Duration,
};

use rustix::process::{Pid, Signal};
use smr_cli_runtime::{
    args::{MachineCreateArgs, QemuArgs},
    error::Error,
    outcome::{DONE, Outcome},
    settings::Settings,
};
use smr_pki::{ensure_private_dir, random_code, write_private};

use self::{
    guest::{Guest, Keys, Platform, USER, image_format},
    handle::Handle,
};
use crate::{
    add,
    host::{explain, free_port, poll},
    record::{Machine, Machines, QEMU_DRIVER},
    ssh::{Connection, SHORT_TIMEOUT, process, with_output},
};

/// The key in `driver_data` under which the [`Guest`] is stored.
const GUEST: &str = "guest";
/// The environment variable that forces emulation. With nested virtualization, KVM may accept a
/// guest but never run it.
const NO_KVM: &str = "SMR_NO_KVM";
/// Succeeds unless cloud-init has started and not yet finished.
const CLOUD_INIT_IS_DONE: &str =
    "! test -e /run/cloud-init/status.json || test -e /run/cloud-init/result.json";
/// Where distributions install the UEFI firmware for ARM.
const ARM_FIRMWARE: [&str; 4] = [
    "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd",
    "/usr/share/edk2/aarch64/QEMU_EFI.fd",
    "/usr/share/qemu/edk2-aarch64-code.fd",
    "/usr/share/AAVMF/AAVMF_CODE.fd",
];

pub(crate) fn is_virtual(machine: &Machine) -> bool {
    machine.driver == QEMU_DRIVER
}

fn guest(machine: &Machine) -> Option<Guest> {
    serde_json::from_str(machine.driver_data.get(GUEST)?).ok()
}

fn set_guest(machine: &mut Machine, guest: &Guest) {
    let text = serde_json::to_string(guest).expect("numbers and text serialize");
    machine.driver_data.insert(GUEST.to_owned(), text);
    machine.port = Some(guest.ssh_port);
}

/// Returns the local address that is forwarded to a virtual machine's control API.
pub(crate) fn api_address(machine: &Machine) -> Option<String> {
    Some(format!("localhost:{}", guest(machine)?.api_port))
}

/// Returns a handle for the machine's QEMU process. It is opened before the command line is
/// checked, so that a signal cannot reach an unrelated process that has reused the PID.
fn find_process(settings: &Settings, machine: &Machine) -> Option<Handle> {
    let file = Machines::open(settings).dir(&machine.name).ok()?.join("qemu.pid");
    let pid: i32 = fs::read_to_string(file).ok()?.trim().parse().ok().filter(|pid| *pid > 0)?;
    let handle = Handle::open(Pid::from_raw(pid)?)?;
    guest(machine)?.is_command_line(&handle.command_line()?).then_some(handle)
}

pub(crate) fn is_running(settings: &Settings, machine: &Machine) -> bool {
    find_process(settings, machine).is_some()
}

/// Fails if the machine is a virtual one that is powered off.
pub(crate) fn check_running(settings: &Settings, machine: &Machine) -> Result<(), Error> {
    if is_virtual(machine) && !is_running(settings, machine) {
        return Err(stopped(&machine.name));
    }
    Ok(())
}

/// Returns the error for a command that needs a running machine but finds it stopped.
pub(crate) fn stopped(name: &str) -> Error {
    Error::machine(format!("`{name}` is stopped"), format!("run `smrctl machine start {name}`"))
}

/// Runs `machine create --driver qemu`. If the machine already exists, resumes its setup.
pub(crate) fn create(settings: &Settings, args: &MachineCreateArgs) -> Outcome {
    if !cfg!(target_os = "linux") {
        let hint =
            "start a virtual machine with another tool, and add it with `smrctl machine add`";
        return Err(Error::usage("`--driver qemu` works only on Linux", hint));
    }
    let Some(image) = &args.qemu.image else {
        let hint = "use `--image FILE` with a cloud image, such as Debian's `genericcloud` or Ubuntu's `cloudimg`";
        return Err(Error::usage("a virtual machine needs a disk image", hint));
    };
    let name = &args.name;
    let mut machine = match Machines::open(settings).load(name)? {
        Some(machine) if is_virtual(&machine) => machine,
        Some(_) => {
            return Err(Error::machine(
                format!("the machine `{name}` exists"),
                "choose another name",
            ));
        }
        None => define(settings, args, image)?,
    };
    machine.address = guest(&machine).map(|guest| guest.address().into());
    power_on(settings, &mut machine)?;
    wait_for_ssh(settings, &machine, args.qemu.timeout.0)?;
    // Set the address explicitly. The default route uses the machine's private NAT network, which
    // the other virtual machines cannot reach.
    let setup =
        smr_cli_runtime::args::MachineSetupArgs { address: machine.address, ..args.setup.clone() };
    add::provision(settings, machine, &setup)?;
    settings.printer.note(format_args!(
        "note: only virtual machines reach that address; `smrctl machine ssh {name} -NL 8080:localhost:80` forwards a \
         port to this computer"
    ));
    Ok(DONE)
}

/// Creates the files and the record of a new machine.
fn define(settings: &Settings, args: &MachineCreateArgs, image: &Path) -> Result<Machine, Error> {
    let (machines, name) = (Machines::open(settings), &args.name);
    let dir = machines.dir(name)?;
    let all = dir.parent().expect("it is in the directory of records");
    ensure_private_dir(all)?;
    // Lock the records, so that concurrent commands do not choose the same address or write to the
    // same directory.
    let lock = File::open(all).and_then(|file| file.lock().map(|()| file));
    let _lock = lock.map_err(|source| Error::Write { path: all.to_owned(), source })?;
    if machines.load(name)?.is_some()
        || dir.join("qemu.pid").exists()
        || dir.join("console.log").exists()
    {
        let message = format!("`{}` has the files of another machine", dir.display());
        return Err(Error::machine(message, "choose another name"));
    }
    let others: Vec<Guest> = machines.list()?.iter().filter_map(guest).collect();
    let number = (100..=254).find(|number| others.iter().all(|other| other.number != *number));
    let code = random_code();
    let random_port = 20_000 + u16::from_str_radix(&code[..3], 16).unwrap_or_default();
    let guest = Guest {
        uuid: [&code[..8], &code[8..12], &code[12..16], &code[16..20], &code[20..32]].join("-"),
        cpus: args.qemu.cpus,
        memory: args.qemu.memory,
        number: number
            .ok_or_else(|| Error::machine("all addresses for virtual machines are in use", ""))?,
        network: others.first().map_or(random_port, |other| other.network),
        ..Guest::default()
    };
    // Remove any leftover files. Without a record, they can only come from a setup that was
    // interrupted before the first boot.
    machines.remove(name)?;
    let keys = write_files(&dir, name, &guest, image, &args.qemu)
        .inspect_err(|_| drop(machines.remove(name)))?;
    let mut machine = Machine {
        name: name.clone(),
        driver: QEMU_DRIVER.to_owned(),
        destination: format!("{USER}@127.0.0.1"),
        key_file: Some(dir.join("id_ed25519")),
        // Ignore the user's SSH configuration, which may set a proxy for all hosts.
        ssh_options: [&args.ssh.options[..], &["-F".to_owned(), "/dev/null".to_owned()]].concat(),
        host_key: keys.host_public,
        address: Some(guest.address().into()),
        ..Machine::default()
    };
    set_guest(&mut machine, &guest);
    machines.save(&machine)?;
    Ok(machine)
}

fn write_files(
    dir: &Path,
    name: &str,
    guest: &Guest,
    image: &Path,
    args: &QemuArgs,
) -> Result<Keys, Error> {
    let read_error = |path: &Path, source| Error::Read { path: path.to_owned(), source };
    let mut start = Vec::new();
    let read = File::open(image).and_then(|file| file.take(512).read_to_end(&mut start));
    let absolute =
        read.and_then(|_| fs::canonicalize(image)).map_err(|err| read_error(image, err))?;
    let format = image_format(&start).ok_or_else(|| {
        let message = format!("`{}` is not a disk image in qcow2 or raw format", image.display());
        Error::machine(message, "unpack it, or convert it with `qemu-img convert -O qcow2`")
    })?;
    ensure_private_dir(dir)?;
    // Copy the image instead of using it as a backing file, so that the user can delete or update
    // it later.
    let disk = dir.join("disk.qcow2");
    let convert = ["convert", "-f", format, "-O", "qcow2"];
    run(Command::new("qemu-img").args(convert).arg(absolute).arg(&disk), SHORT_TIMEOUT * 30)?;
    let size = format!("{}G", args.disk_size);
    run(
        Command::new("qemu-img").args(["resize", "-f", "qcow2"]).arg(&disk).arg(size),
        SHORT_TIMEOUT,
    )
    .map_err(|err| {
        explain(
            &err,
            "cannot resize the disk".to_owned(),
            "`--disk-size` must be at least the image's",
        )
    })?;
    let text = |name: &str| {
        fs::read_to_string(dir.join(name)).map_err(|err| read_error(&dir.join(name), err))
    };
    for key in ["id_ed25519", "host_key"] {
        let options = ["-q", "-t", "ed25519", "-N", "", "-C", "", "-f"];
        run(Command::new("ssh-keygen").args(options).arg(dir.join(key)), SHORT_TIMEOUT)?;
    }
    let keys = Keys {
        user: text("id_ed25519.pub")?.trim().to_owned(),
        host_private: text("host_key")?,
        host_public: text("host_key.pub")?.trim().to_owned(),
    };
    for (file, contents) in guest.seed(name, &keys) {
        write_private(&dir.join("seed").join(file), contents.as_bytes())?;
    }
    Ok(keys)
}

fn run(command: &mut Command, timeout: Duration) -> Result<(), Error> {
    let program = command.get_program().display().to_string();
    match process::run(command, None, timeout, &mut |_| {}) {
        Ok(output) if output.code == 0 => Ok(()),
        Ok(output) => Err(with_output(format!("`{program}` failed"), &output.stderr, "")),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Err(Error::machine(
            format!("`{program}` is not installed"),
            "on Debian or Ubuntu, run `sudo apt install qemu-system qemu-utils openssh-client`",
        )),
        Err(err) => Err(Error::machine(format!("cannot run `{program}`: {err}"), "")),
    }
}

/// Starts QEMU unless it is already running. Chooses new forwarded ports if another program has
/// taken the saved ones.
pub(crate) fn power_on(settings: &Settings, machine: &mut Machine) -> Result<(), Error> {
    if is_running(settings, machine) {
        return Ok(());
    }
    let (machines, name) = (Machines::open(settings), machine.name.clone());
    let mut guest = guest(machine)
        .ok_or_else(|| Error::machine(format!("the record of `{name}` is damaged"), ""))?;
    guest.ssh_port = free_port(guest.ssh_port)?;
    guest.api_port = free_port(if guest.api_port == guest.ssh_port { 0 } else { guest.api_port })?;
    set_guest(machine, &guest);
    machines.save(machine)?;
    let arch = std::env::consts::ARCH;
    let arm_firmware =
        ARM_FIRMWARE.into_iter().find(|file| arch == "aarch64" && Path::new(file).exists());
    if arch == "aarch64" && arm_firmware.is_none() {
        let hint = "install `qemu-efi-aarch64` or `edk2-aarch64`";
        return Err(Error::machine("no UEFI firmware for virtual machines is installed", hint));
    }
    let dir = machines.dir(&name)?;
    let start = |has_kvm| {
        let arguments = guest.arguments(&name, &dir, Platform { has_kvm, arm_firmware });
        run(Command::new(format!("qemu-system-{arch}")).args(arguments), SHORT_TIMEOUT)
    };
    settings.printer.note(format_args!("{name}: powering on"));
    let is_allowed = std::env::var_os(NO_KVM).is_none_or(|value| value.is_empty());
    let opens = is_allowed && File::options().read(true).write(true).open("/dev/kvm").is_ok();
    if !opens || start(true).is_err() {
        start(false)?;
        settings.printer.note("note: without KVM, the machine is about ten times slower");
    }
    Ok(())
}

/// Waits until a booting machine accepts a login and cloud-init has finished. Until then,
/// cloud-init may restart sshd, which would break the next connection.
pub(crate) fn wait_for_ssh(
    settings: &Settings,
    machine: &Machine,
    timeout: Duration,
) -> Result<(), Error> {
    let log = Machines::open(settings).dir(&machine.name)?.join("console.log");
    let mut batch = machine.clone();
    batch.ssh_options.insert(0, "-oBatchMode=yes".to_owned());
    let attempt = &mut || {
        check_running(settings, machine)?;
        Ok(Connection::open(settings, &batch).and_then(|connection| {
            let output = connection.run(CLOUD_INIT_IS_DONE, None, SHORT_TIMEOUT)?;
            match output.code {
                0 => Ok(()),
                _ => Err(Error::machine("cloud-init has not finished", "")),
            }
        }))
    };
    poll(timeout, attempt).map_err(|err| {
        let hint = format!(
            "see `{}`; the image must have cloud-init and sshd. If KVM does not work here, stop the machine with \
             `--force`, set {NO_KVM}=1 and try again",
            log.display()
        );
        explain(&err, format!("`{}` did not boot", machine.name), &hint)
    })
}

/// Waits for a machine that is shutting down. With `force`, cuts its power after the timeout.
pub(crate) fn wait_until_off(
    settings: &Settings,
    machine: &Machine,
    timeout: Duration,
    force: bool,
) -> Result<(), Error> {
    if find_process(settings, machine).is_none_or(|process| process.has_ended(timeout)) {
        return Ok(());
    }
    if force {
        return cut_power(settings, machine);
    }
    let message = format!("`{}` did not shut down within {} s", machine.name, timeout.as_secs());
    Err(Error::machine(message, "`--force` cuts its power"))
}

/// Terminates QEMU without shutting down the guest. Tries `SIGTERM` first, on which QEMU still
/// flushes the disk.
pub(crate) fn cut_power(settings: &Settings, machine: &Machine) -> Result<(), Error> {
    let Some(process) = find_process(settings, machine) else { return Ok(()) };
    for signal in [Signal::TERM, Signal::KILL] {
        process.signal(signal);
        if process.has_ended(SHORT_TIMEOUT / 2) {
            return Ok(());
        }
    }
    Err(Error::machine(format!("the QEMU process of `{}` does not end", machine.name), ""))
}
