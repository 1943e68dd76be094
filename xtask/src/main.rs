//! Developer commands. `cargo xtask help` lists them.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints to the terminal"
)]

mod apt;
mod bench;
mod checksum;
mod compression;
mod cross;
mod deb;
mod dependencies;
mod dist;
mod docker_cases;
mod down;
mod drills;
mod generate;
mod host;
mod image;
mod install_script;
mod integration_tests;
mod licences;
mod macos;
mod npm;
mod options;
mod paths;
mod program;
mod projects;
mod release_build;
mod released;
mod run;
mod sbom;
mod sim;
mod stories;
mod suite;
mod tidy;
mod tree;
mod up;
mod vm_test;

use std::process::ExitCode;

const HELP: &str = "\
Developer commands; run as `cargo xtask COMMAND`.

  up [--images shop] [--engine VERSION]
                       start a node on this machine with examples/hello; again: changes nothing; the engine that
                       it starts where none answers is of this version (20, 26, 28-classic, 28)
  down [--purge]       stop it; --purge removes its data and the examples' containers too
  test                 lints, crate tests, the simulator and the main flows on real Docker hosts; without root or
                       an engine, it lists what it left out
  test --long          all other behaviour on real hosts; needs root, and a test that cannot run fails
  test --platform      the surroundings: packages, systemd, virtual machines, other engines and older releases
  test --ci            the part of --long that CI runs: whole areas, and the tests that guard invariants
  test NAME...         the tests whose paths contain one of these names, without a retry
  explore [--minutes 30] [--seed S] [--only NAME]
                       generated tests with new seeds and at full size, in rounds until the time has passed
  test --arm [--program FILE]
                       the ARM64 program and the tests of state, store and wire, in an emulator
  macos                type-check the client, `smrctl`, for macOS on ARM64; installs the target
  tidy                 crate arrows, purity, file sizes, documented invariants
  prepare              install the packages, and cache the images, engines and kernel, that the tests need
  released [COMMIT...] cache the programs of earlier releases, which upgrade tests begin with (all)
  generate             write generated files (API document, reference pages, man pages) anew
  image [--arch ARCH] [--program FILE] [--out FILE]
                       image `smr:dev`, for `docker load` and tools of OCI, with its SBOM; builds the static
                       release program unless one is given; loads it here unless told where to write it
  deb [--arch ARCH] [--program FILE] [--version V] [--out FOLDER]
                       package for Debian
  dist [--arch amd64,arm64] [--program FILE]... [--out FOLDER] [--url URL] [--mac-client FILE]
                       a release: static program, image, package, SBOM, licences, checksums; for both
                       architectures unless --arch (or --machine) or --program says which
  vm-test [NAME]       tests on virtual machines with systemd, the long ones and one with ARM64 too
  sim [--seeds N] [--steps M] [--seed S] [--trace]
                       whole clusters on simulated time; docs/dev/simulation.md
  projects [NAME...]   projects of Compose files with Compose on one host and with smr on three (all)
  stories [NAME...]    what people do with the dashboard, in a real browser over real nodes (all)
  docker-cases record [NAME...]
                       record what Docker 20.10, 26 and 28 do for these cases or topics (new and changed ones)
  drills [--real|--swarm] [--seed FIRST] [--seeds COUNT] [--jobs COUNT] [--soak MINUTES] [--no-shrink] [--list] [SEED|SEQUENCE...]
                       random sequences of an operator's work, judged from outside; docs/dev/drills.md
  bench NAME           one benchmark of docs/dev/benchmarks.md: ratios against a peer, or bounds, in one run
  bench all [--resume] all of them with the release binary; rewrites that page's tables and the README's figures

`up` and `test` install missing Debian packages (Docker among them), which needs root. `test` also needs Node.js 26.
Environment: SMR_TARGET_DIR (build folder for `test`), SMR_CACHE (images and packages, ~/.cache/smr).";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match words.as_slice() {
        ["up", rest @ ..] => up::up(rest),
        ["down"] => down::down(false),
        ["down", "--purge"] => down::down(true),
        ["test", "--arm", rest @ ..] => suite::arm::test(rest),
        ["test", rest @ ..] => suite::test(rest),
        ["measure-test", program, rest @ ..] => match suite::measure_test(program, rest) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        ["explore", rest @ ..] => suite::explore::explore(rest),
        ["prepare"] => suite::prepare(),
        ["macos"] => macos::check(),
        ["tidy"] => tidy::tidy(),
        ["released", names @ ..] => released::released(names),
        ["generate"] => generate::generate(),
        ["image", rest @ ..] => image::image(rest),
        ["deb", rest @ ..] => deb::deb(rest),
        ["dist", rest @ ..] => dist::dist(rest),
        ["vm-test", rest @ ..] => vm_test::vm_test(rest),
        ["sim", rest @ ..] => sim::sim(rest),
        ["docker-cases", "record", names @ ..] => docker_cases::record(names),
        ["drills", rest @ ..] => drills::drills(rest),
        ["projects", names @ ..] => projects::projects(names),
        ["stories", names @ ..] => stories::stories(names),
        ["bench", name, rest @ ..] => bench::bench(name, rest),
        ["help" | "--help" | "-h"] | [] => {
            println!("{HELP}");
            return ExitCode::SUCCESS;
        }
        other => {
            eprintln!("no command `{}`\n\n{HELP}", other.join(" "));
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            for cause in error.chain().skip(1) {
                eprintln!("  caused by: {cause}");
            }
            ExitCode::FAILURE
        }
    }
}
