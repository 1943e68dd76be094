//! The artifacts of `cargo xtask image`, `deb` and `dist`, as users install them.

mod debian;
mod image;
pub(crate) mod release;

use std::process::Command;

use smr_integration::smr_binary;

/// Runs an `xtask` command on the binary under test and returns its output.
fn xtask(arguments: &[&str]) -> String {
    let program = smr_binary().unwrap();
    let mut command = Command::new(program.with_file_name("xtask"));
    command.arg(arguments[0]).arg("--program").arg(program).args(&arguments[1..]);
    output(&mut command)
}

/// Runs a command that must succeed, and returns its stdout.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let message = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{command:?}: {}{}", message[0], message[1]);
    message[0].clone()
}
