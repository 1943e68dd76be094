//! Tells the binary its commit. No crate depends on this one, so a new commit rebuilds nothing else.

use std::{env, path::Path, process::Command};

fn main() {
    // A debug build has 700,000 relocations, which take most of the time of each of the tests' commands.
    let has = |name, part| env::var(name).is_ok_and(|value| value.contains(part));
    if has("PROFILE", "debug")
        && has("TARGET", "x86_64-unknown-linux-gnu")
        && !has("CARGO_CFG_TARGET_FEATURE", "crt-static")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    println!("cargo::rerun-if-env-changed=SMR_BUILD_COMMIT");
    // An unpacked archive may lie inside an unrelated repository, whose commit would be wrong.
    if env::var_os("SMR_BUILD_COMMIT").is_some() || !Path::new("../../../.git").exists() {
        return;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        // Cargo would run this script in every build for a path that does not exist.
        if let Some(path) = rev_parse(&["--git-path", name]).filter(|path| Path::new(path).exists())
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    if let Some(hash) = rev_parse(&["HEAD"]) {
        println!("cargo::rustc-env=SMR_BUILD_COMMIT={hash:.7}");
    }
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
