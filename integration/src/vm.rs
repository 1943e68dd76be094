//! Separate machines on the switch of a [`Rig`], for tests that need another kernel or systemd.
//!
//! - [`Vm::start`]: a kernel and busybox in memory, for network tests. Starts in 5 s.
//! - [`Guest`]: Debian with systemd and Docker on a persistent disk. Starts in 15 s. It can also be
//!   an ARM64 machine.
//! - [`SystemContainer`]: the same Debian on the host kernel. Starts in 2 s and runs at full speed.
//! - [`server`]: such a container with sshd and without Docker, like a newly rented server.
//!
//! The first two are emulated, so they work anywhere but run at about a tenth of native speed.
//! Commands go to a shell on a virtio port. The serial console is written to `console` in the
//! machine's directory.

mod archive;
mod arm;
mod contents;
mod debian;
mod guest;
mod initrd;
mod kernel;
pub mod server;
mod shell;
mod system_container;

use std::{
    fs,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use crate::{Rig, lab::in_namespace, wait};
pub use contents::Contents;
pub use debian::Release;
pub use guest::Guest;
pub use kernel::Kernel;
use shell::Port;
pub use shell::Shell;
pub use system_container::SystemContainer;

/// The boot timeout on a busy host. On an idle one, booting takes about 5 s, or 10 s with systemd.
const BOOT: Duration = Duration::from_mins(3);

const PROGRAM: &str = "qemu-system-x86_64";

/// A running virtual machine. Dropping it cuts its power.
pub struct Vm {
    child: Child,
    shell: Port,
    number: u32,
    console: PathBuf,
}

/// A switch port: the PID that holds its network namespace, and the TAP interface name.
type Tap = (u32, String);

/// The hardware configuration of a VM.
struct Hardware<'a> {
    number: u32,
    dir: &'a Path,
    tap: &'a Tap,
    processors: u32,
    /// Memory in MiB.
    memory: u32,
    initrd: &'a [u8],
    /// Disks, each with its format and whether it is writable.
    disks: &'a [(PathBuf, &'static str, bool)],
    arguments: &'static str,
}

impl Vm {
    /// Returns whether this host can run a VM. If not, prints the reason.
    ///
    /// # Panics
    /// If it cannot and `SMR_LAB=required` is set.
    pub fn possible() -> bool {
        possible(&[PROGRAM], || Kernel::get(&|line| eprintln!("{line}")).map(drop))
    }

    /// Starts a VM on the rig and waits for its shell. `number` must not be that of an existing
    /// host.
    pub fn start(rig: &Rig, number: u32, contents: &Contents) -> Result<Self> {
        let kernel = Kernel::get(&|line| eprintln!("{line}"))?;
        let dir = folder(rig, number)?;
        let initrd = initrd::in_memory(&kernel, &address(rig, number), contents)?;
        Self::power_on(
            &kernel,
            &Hardware {
                number,
                dir: &dir,
                tap: &rig.tap(number)?,
                processors: 1,
                memory: 768,
                initrd: &initrd,
                disks: &[],
                arguments: "",
            },
        )
    }

    fn power_on(kernel: &Kernel, hardware: &Hardware<'_>) -> Result<Self> {
        let Hardware { number, dir, tap: (switch, tap), .. } = hardware;
        let initrd = dir.join("initrd");
        fs::write(&initrd, hardware.initrd)?;
        let (console, socket) = (dir.join("console"), dir.join("shell"));
        let _ = fs::remove_file(&socket);
        let log = fs::File::create(dir.join("qemu"))?;
        let (program, machine, processor, terminal) = if kernel.is_arm {
            // The processor of a Raspberry Pi 4, which is also much faster to emulate than `max`.
            (arm::PROGRAM, "virt", "cortex-a72", "ttyAMA0")
        } else {
            (PROGRAM, "q35", "max", "ttyS0")
        };
        // Beside the many processes of other tests, an equal share of the CPU is too little for a
        // whole machine, and its node and engine miss their timeouts.
        let mut command = in_namespace(*switch, "nice");
        command
            .args(["-n", "-10", program])
            .args(["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none", "-vga", "none"])
            .args(["-machine", machine, "-accel", "tcg,thread=multi", "-cpu", processor])
            .args(["-smp", &hardware.processors.to_string(), "-m", &hardware.memory.to_string()])
            .arg("-kernel")
            .arg(&kernel.image)
            .arg("-initrd")
            .arg(&initrd)
            .arg("-append")
            .arg(format!(
                "console={terminal} quiet panic=-1 net.ifnames=0 mitigations=off tsc=reliable random.trust_cpu=on {}",
                hardware.arguments
            ))
            .args(["-netdev", &format!("tap,id=n0,ifname={tap},script=no,downscript=no")])
            .args(["-device", &format!("virtio-net-pci,netdev=n0,romfile=,mac=52:54:00:77:00:{number:02x}")])
            .args(["-serial", &format!("file:{}", console.display())])
            .args(["-device", "virtio-serial-pci,id=serial"])
            .args(["-chardev", &format!("socket,id=shell,path={},server=on,wait=off", socket.display())])
            .args(["-device", "virtserialport,bus=serial.0,nr=1,chardev=shell"])
            .stdout(log.try_clone()?)
            .stderr(log);
        for (path, format, is_writable) in hardware.disks {
            let access = if *is_writable { "off" } else { "on" };
            let path = path.display();
            command.arg("-drive");
            command.arg(format!("file={path},format={format},if=virtio,read-only={access}"));
        }
        let mut child = command.spawn().with_context(|| format!("cannot run `{program}`"))?;
        let reported = || fs::read_to_string(dir.join("qemu")).unwrap_or_default();
        let stream = wait("the machine's serial port", BOOT, || match child.try_wait() {
            Ok(None) => UnixStream::connect(&socket).map_err(|error| error.to_string()),
            ended => Err(format!("it ended: {ended:?}")),
        })
        .with_context(reported)?;
        let shell = Port::open(stream, BOOT).with_context(|| last_lines(&console));
        match shell {
            Ok(shell) => Ok(Self { child, shell, number: *number, console }),
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    /// Returns the VM's number on the switch.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Kills the VM immediately. Its disk contents persist.
    pub fn cut_power(self) {}
}

impl Shell for Vm {
    fn run(&mut self, line: &str) -> Result<(i32, String)> {
        self.shell.run(line).with_context(|| last_lines(&self.console))
    }

    fn console(&self) -> String {
        last_lines(&self.console)
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns whether the binaries exist and `prepare` succeeds. If not, prints the reason, or panics
/// with `SMR_LAB=required`.
fn possible(programs: &[&str], prepare: impl FnOnce() -> Result<()>) -> bool {
    smr_testkit::require_programs(programs) && smr_testkit::require(prepare()).is_some()
}

/// Creates the machine's directory, which is removed with the rig.
fn folder(rig: &Rig, number: u32) -> Result<PathBuf> {
    let dir = rig.dir().join(format!("vm{number}"));
    fs::create_dir_all(&dir)?;
    Ok(dir)
}

fn address(rig: &Rig, number: u32) -> String {
    format!("{}/24", rig.address_of(number))
}

fn last_lines(console: &Path) -> String {
    let text = fs::read(console).unwrap_or_default();
    let text = String::from_utf8_lossy(&text).into_owned();
    text[text.floor_char_boundary(text.len().saturating_sub(4000))..].to_owned()
}

/// Copies a binary without its symbols and debug information, for a VM that keeps all files in
/// memory.
pub fn stripped(program: &Path, to: &Path) -> Result<()> {
    let output = Command::new("strip")
        .arg("-o")
        .arg(to)
        .arg(program)
        .stdin(Stdio::null())
        .output()
        .context("cannot run `strip`")?;
    if !output.status.success() {
        bail!("strip: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
