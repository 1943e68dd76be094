//! Tests of the Nix files without NixOS or nixpkgs: they parse, are formatted, and the module's
//! output matches `nix/golden/`. `SMR_REGENERATE=1` regenerates the golden files.
//!
//! `nix/lib.nix` stands in for nixpkgs' `lib`. Set `SMR_NIXPKGS_LIB` to the `lib` directory of a
//! checkout to use the real one, which must give the same result.

pub(crate) mod evaluator;

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::{Map, Value};
use smr_integration::{Cluster, Rig, smr_binary, wait};

use self::evaluator::{Nix, files};
use crate::firewall::Opened;

const GOLDEN: &str = "tests/nix/golden";

fn nix_files() -> Vec<PathBuf> {
    let mut all = files(Path::new("../nix"), "nix");
    all.extend(files(Path::new("tests/nix"), "nix"));
    all.push("../flake.nix".into());
    all
}

/// Compares `text` with a golden file, or regenerates the file.
#[track_caller]
fn assert_golden(name: &str, text: &str) {
    let path = Path::new(GOLDEN).join(name);
    if std::env::var_os("SMR_REGENERATE").is_some() {
        fs::create_dir_all(GOLDEN).unwrap();
        fs::write(&path, text).unwrap();
    }
    let expected = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        text, expected,
        "not as in integration/{GOLDEN}/{name}; if that is meant, run \
         SMR_REGENERATE=1 cargo test --workspace --test integration nix::"
    );
}

/// Returns the output of `smr config check` for a file, as an error if the file is invalid.
fn check(text: &str) -> Result<String, String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("smr.toml");
    fs::write(&file, text).unwrap();
    let output =
        Command::new(smr_binary().unwrap()).args(["config", "check"]).arg(&file).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8(printed).unwrap();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}

#[test]
fn every_nix_file_parses() {
    let Some(nix) = Nix::require() else { return };
    for file in nix_files() {
        let output = nix.parse(&file);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Debian 12 has no Nix formatter. If `nixfmt` is installed, it is authoritative.
#[test]
fn every_nix_file_is_formatted() {
    for file in nix_files() {
        let text = fs::read_to_string(&file).unwrap();
        let name = file.display();
        assert!(text.ends_with('\n') && !text.ends_with("\n\n"), "{name}: one newline at the end");
        for (number, line) in text.lines().enumerate() {
            let place = format!("{name}:{}", number + 1);
            let indent = line.len() - line.trim_start_matches(' ').len();
            assert!(
                !line.contains('\t') && line.trim_end() == line,
                "{place}: tab, or blanks at the end"
            );
            assert!(indent.is_multiple_of(2), "{place}: indented by {indent}");
            assert!(line.chars().count() <= 120, "{place}: longer than 120");
        }
    }
    if smr_testkit::find_program("nixfmt").is_some() {
        let output = Command::new("nixfmt").arg("--check").args(nix_files()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Returns the values of a unit key, which may be repeated.
pub(crate) fn values(of: &Value) -> Vec<Value> {
    of.as_array().cloned().unwrap_or_else(|| vec![of.clone()])
}

/// Removes the settings that are identical in the generic unit, so that changing one there needs no
/// golden update. A separate test checks that none is missing.
fn remove_shared(unit: &mut Value) {
    let shared = fs::read_to_string("../packaging/smr.service").unwrap();
    for section in ["unitConfig", "serviceConfig"] {
        unit[section].as_object_mut().unwrap().retain(|key, value| {
            let is_shared = |value: &Value| {
                let line = value.as_str().map(|text| format!("{key}={text}"));
                line.is_some_and(|line| shared.lines().any(|it| it == line))
            };
            !values(value).iter().all(is_shared)
        });
    }
}

#[test]
fn valid_configurations_give_a_unit_firewall_rules_and_an_accepted_file() {
    let Some(nix) = Nix::require() else { return };
    let configurations = nix.evaluate("configurations").unwrap();
    for (name, outcome) in configurations.as_object().unwrap() {
        let mut outcome = outcome.clone();
        let file = outcome.as_object_mut().unwrap().remove("smr.toml");
        let file = file.unwrap_or_else(|| panic!("{name}: {outcome:#}"));
        remove_shared(&mut outcome["unit"]);
        // The first depends on the backend. `appliance` tests the rest.
        outcome["kernelModules"].as_array_mut().unwrap().truncate(1);
        assert_golden(&format!("{name}.json"), &format!("{outcome:#}\n"));
        assert_golden(&format!("{name}.toml"), file.as_str().unwrap());
        check(file.as_str().unwrap()).unwrap_or_else(|printed| panic!("{name}: {printed}"));
    }
}

#[test]
fn errors_are_reported_with_a_remedy() {
    let Some(nix) = Nix::require() else { return };
    let mut reported = String::new();
    for (name, outcome) in nix.evaluate("mistakes").unwrap().as_object().unwrap() {
        let failed = outcome["failed"].as_array().unwrap_or_else(|| panic!("{name} is accepted"));
        let _ = writeln!(reported, "### {name}");
        for message in failed {
            let _ = writeln!(reported, "{}\n", message.as_str().unwrap());
        }
    }
    assert_golden("mistakes.txt", &reported);
}

#[test]
fn a_wrong_type_is_refused_and_an_unknown_key_is_caught_by_the_binary() {
    let Some(nix) = Nix::require() else { return };
    let error = nix.evaluate("wrongType").unwrap_err();
    assert!(error.contains("`services.smr.settings.overlay.backend' is not of type"), "{error}");

    let outcome = nix.evaluate("wrongKey").unwrap();
    let printed = check(outcome["smr.toml"].as_str().unwrap()).unwrap_err();
    assert!(printed.contains("api.lisen") && printed.contains("listen"), "{printed}");
    assert!(outcome["check"].as_str().unwrap().contains("/bin/smr config check "), "{outcome:#}");
}

/// The NixOS unit and the generic unit must be equally hardened.
#[test]
fn the_service_matches_that_of_other_distributions() {
    let Some(nix) = Nix::require() else { return };
    let outcome = nix.evaluate("configurations.alone").unwrap();
    assert!(!outcome["unit"].to_string().contains("/usr/"), "there is none: {outcome:#}");
    let service = &outcome["unit"]["serviceConfig"];
    let unit = fs::read_to_string("../packaging/smr.service").unwrap();
    let section = unit.split("[Service]").nth(1).unwrap().split("\n[").next().unwrap();
    let pairs = section.lines().filter(|line| !line.starts_with('#'));
    let pairs: Vec<(&str, &str)> = pairs.filter_map(|line| line.split_once('=')).collect();
    assert!(pairs.len() > 10, "{section}");
    for (key, value) in pairs {
        let values = values(&service[key]);
        match key {
            // The binary is in the read-only Nix store.
            "ReadWritePaths" if value.contains("/usr/") => {}
            _ if value.contains("/bin/smr") => {
                let (_, arguments) = value.split_once("/bin/smr").unwrap();
                let own = format!("/nix/store/smr/bin/smr{arguments}");
                assert!(values.contains(&own.into()), "{key}={value}: {service:#}");
            }
            _ => assert!(values.contains(&value.into()), "{key}={value}: {service:#}"),
        }
    }
}

#[test]
fn the_flake_has_its_outputs_and_its_test_machines_are_valid_configurations() {
    let Some(nix) = Nix::require() else { return };
    let flake = nix.evaluate("flake").unwrap();
    let names = |it: &Value| it.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&flake["packages"]["x86_64-linux"]), ["default", "image", "smr"]);
    // `smrmgr start` and the manual expect the layout of the other image.
    assert_eq!(flake["image"]["Entrypoint"][0], "/smr");
    assert_eq!(flake["overlay"], serde_json::json!(["smr"]));
    assert_eq!(flake["module"], nix.evaluate("configurations.alone").unwrap());
    for system in ["x86_64-linux", "aarch64-linux"] {
        let checks = &flake["checks"][system];
        for test in ["single", "cluster", "upgrade"] {
            let machines: &Map<String, Value> = checks[test]["nodes"].as_object().unwrap();
            for (name, machine) in machines {
                let file = machine["smr.toml"].as_str();
                let file = file.unwrap_or_else(|| panic!("{test}.{name}: {machine:#}"));
                check(file).unwrap_or_else(|printed| panic!("{test}.{name}: {printed}"));
            }
        }
    }
}

/// Also fails if `rust-version` is raised above the release that `nix/rust.nix` pins.
#[test]
fn the_official_rust_replaces_one_that_is_too_old() {
    let Some(nix) = Nix::require() else { return };
    let rust = |overrides: &str| nix.evaluate(&format!("rustWith {{ {overrides} }}"));
    assert_eq!(rust(r#"required = "1.100"; rustc.version = "1.100.0";"#).unwrap(), "nixpkgs");

    let old = r#"rustc.version = "1.94.0";"#;
    let url = rust(old).unwrap();
    assert!(url.as_str().unwrap().ends_with("-x86_64-unknown-linux-gnu.tar.xz"), "{url}");

    let cross = r#"stdenv.buildPlatform.config = "x86_64-unknown-linux-gnu";
        stdenv.hostPlatform.config = "aarch64-unknown-linux-gnu";"#;
    for unserved in [cross, r#"required = "1.999";"#] {
        let error = rust(&format!("{old} {unserved}")).unwrap_err();
        assert!(error.contains("Build smr with a newer nixpkgs"), "{error}");
    }
}

/// A Nix build sees only the files listed in `nix/package.nix`.
#[test]
fn the_package_is_built_from_every_file_that_the_program_includes() {
    let Some(nix) = Nix::require() else { return };
    let flake = nix.evaluate("flake").unwrap();
    let sources: Vec<PathBuf> = flake["sources"]
        .as_array()
        .unwrap()
        .iter()
        .map(|path| fs::canonicalize(Path::new("..").join(path.as_str().unwrap())).unwrap())
        .collect();
    let mut included = 0;
    for file in files(Path::new("../crates"), "rs") {
        let text = fs::read_to_string(&file).unwrap();
        let calls = ["include_str!(\"", "include_bytes!(\""];
        for call in calls.iter().flat_map(|call| text.split(call).skip(1)) {
            let Some((path, _)) = call.split_once("\")") else { continue };
            let Ok(path) = fs::canonicalize(file.with_file_name(path)) else { continue };
            included += 1;
            assert!(sources.iter().any(|it| path.starts_with(it)), "{}", path.display());
        }
    }
    assert!(included > 0);
}

#[test]
fn the_examples_of_the_manual_work() {
    let Some(nix) = Nix::require() else { return };
    let manual = fs::read_to_string("../docs/reference/nixos.md").unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("configuration.nix"), "{ }").unwrap();
    fs::create_dir(folder.path().join("shop")).unwrap();
    let examples = manual.split("```nix\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let mut machines = Vec::new();
    for (number, example) in examples.enumerate() {
        let file = folder.path().join(format!("example-{number}.nix"));
        let path = file.display();
        if example.starts_with('{') {
            fs::write(&file, example).unwrap();
            let flake = nix.evaluate(&format!("machinesOf (import {path})")).unwrap();
            machines.extend(flake.as_object().unwrap().values().cloned());
        } else {
            fs::write(&file, format!("{{\n{example}}}\n")).unwrap();
            machines.push(nix.evaluate(&format!("evaluate {path}")).unwrap());
        }
    }
    assert_eq!(machines.len(), 4);
    for machine in machines {
        check(machine["smr.toml"].as_str().unwrap_or_else(|| panic!("{machine:#}"))).unwrap();
    }
}

/// One host uses the older form of the NixOS firewall, the other the newer one.
#[test]
fn nodes_and_containers_reach_each_other_with_what_the_module_opens() {
    let Some(nix) = Nix::require() else { return };
    let Some(rig) = Rig::require(2) else { return };
    let outcome = nix.evaluate("configurations.cluster").unwrap();
    let opened = Opened::by(&outcome);
    opened.with_iptables(&rig, 1);
    opened.with_nftables(&rig, 2);

    // Use the ports of the evaluated configuration.
    let cluster = Cluster::form(&rig, "[overlay]\nport = 51821\n").unwrap();
    let web = "prefix: simplecontainer.io/v1\nkind: containers\nmeta: {group: shop, name: web}\nspec:\n  \
               image: busybox\n  tag: latest\n  replicas: 2\n  spread: {spread: specific, agents: [1, 2]}\n  \
               networks: [{group: internal, name: cluster}]\n  args: [httpd, -f, -p, '80', -h, /etc]\n  \
               stopSignal: SIGKILL\n";
    cluster[1].apply(web).unwrap();
    for (host, other) in [(1, 2), (2, 1)] {
        let get = format!("timeout 2 wget -qO- http://cluster.shop-web-{other}.private/hostname");
        wait(&format!("host {host}: {get}"), Duration::from_mins(1), || {
            let ran = rig[host].docker().exec(&format!("shop-web-{host}"), &["sh", "-c", &get]);
            let ran = ran.map_err(|error| format!("{error:#}"))?;
            if ran.code == 0 { Ok(()) } else { Err(ran.output) }
        })
        .unwrap();
    }
}

/// Changing the branch in one file requires `nix flake update`.
#[test]
fn the_lock_file_pins_what_the_flake_asks_for() {
    let Some(nix) = Nix::require() else { return };
    let lock: Value = serde_json::from_str(&fs::read_to_string("../flake.lock").unwrap()).unwrap();
    let inputs = nix.evaluate("flake.inputs").unwrap();
    for (name, url) in inputs.as_object().unwrap() {
        let node = &lock["nodes"][lock["nodes"]["root"]["inputs"][name].as_str().unwrap()];
        let text = |part: &str, key: &str| node[part][key].as_str().unwrap().to_owned();
        let original = |key| text("original", key);
        let asked =
            format!("github:{}/{}/{}", original("owner"), original("repo"), original("ref"));
        assert_eq!(url.as_str().unwrap(), asked);
        assert_eq!(text("locked", "rev").len(), 40);
        assert!(text("locked", "narHash").starts_with("sha256-"));
    }
}
