//! `cargo xtask generate`: regenerates the generated files.
//!
//! Each generated file has a test that compares it with the output derived from the types, so a
//! stale file fails the ordinary tests. This command rewrites the file through that test or through
//! the binary.

use std::path::Path;

use anyhow::Result;

use crate::{
    paths::root,
    run::{cargo, run, timed},
};

/// The way a generated file is written.
pub(crate) enum Writer {
    /// The test itself, under `SMR_REGENERATE=1`.
    Test,
    /// A command of `smr`.
    Smr(&'static [&'static str]),
}

/// A generated file or directory.
pub(crate) struct Generated {
    /// Human-readable description.
    pub(crate) what: &'static str,
    /// The committed file or directory.
    pub(crate) file: &'static str,
    /// The package that contains the comparison test.
    pub(crate) package: &'static str,
    /// Name of the test function.
    pub(crate) test: &'static str,
    /// The generator.
    pub(crate) writer: Writer,
}

/// All generated files. To add one, write its test and add an entry here.
pub(crate) const GENERATED: &[Generated] = &[
    Generated {
        what: "reference of smr.toml",
        file: "docs/smr-toml.md",
        package: "smr-config",
        test: "the_reference_page_is_up_to_date",
        writer: Writer::Test,
    },
    Generated {
        what: "reference of the fields of objects",
        file: "docs/reference/fields.md",
        package: "smr-model",
        test: "the_field_reference_is_up_to_date",
        writer: Writer::Test,
    },
    Generated {
        what: "options of the NixOS module",
        file: "nix/options.json",
        package: "smr-config",
        test: "the_options_of_the_nixos_module_are_up_to_date",
        writer: Writer::Test,
    },
    Generated {
        what: "OpenAPI description of the control API",
        file: "docs/openapi.json",
        package: "smr-server",
        test: "the_committed_api_description_is_up_to_date",
        writer: Writer::Test,
    },
    // Must follow the API description, from which it is generated.
    Generated {
        what: "types for the pages of the dashboard",
        file: "crates/frontends/dashboard/types/api.d.ts",
        package: "smr-dashboard",
        test: "the_types_of_the_pages_are_up_to_date",
        writer: Writer::Test,
    },
    Generated {
        what: "the dashboard's bundle of CodeMirror, with its licences",
        file: "crates/frontends/dashboard/assets/vendor/codemirror.js",
        package: "smr-dashboard",
        test: "the_bundled_editor_is_up_to_date",
        writer: Writer::Test,
    },
    Generated {
        what: "differences from Docker",
        file: "docs/reference/docker.md",
        package: "smr-integration",
        test: "the_manual_lists_the_current_differences",
        writer: Writer::Test,
    },
    Generated {
        what: "differences from Swarm mode",
        file: "docs/reference/swarm.md",
        package: "smr-integration",
        test: "the_manual_lists_the_current_differences_from_swarm",
        writer: Writer::Test,
    },
    Generated {
        what: "reference of the command line, man pages",
        file: "docs/man",
        package: "smr-cli",
        test: "the_command_reference_and_man_pages_are_not_stale",
        writer: Writer::Smr(&["generate", "docs"]),
    },
];

/// Runs all generators.
pub(crate) fn generate() -> Result<()> {
    for entry in GENERATED {
        timed(&format!("{} -> {}", entry.what, entry.file), || match entry.writer {
            Writer::Test => run(cargo().env("SMR_REGENERATE", "1").args([
                "test",
                "--quiet",
                "--package",
                entry.package,
                entry.test,
            ])),
            Writer::Smr(arguments) => {
                run(cargo().args(["run", "--quiet", "--package", "smr", "--"]).args(arguments))
            }
        })?;
    }
    Ok(())
}

/// Reports the entries whose file or test is missing.
pub(crate) fn problems() -> Vec<String> {
    let mut problems = Vec::new();
    for Generated { what, file, package, test, .. } in GENERATED {
        if !root().join(file).exists() {
            problems.push(format!("{what}: `{file}` is missing; run `cargo xtask generate`"));
        }
        let folder = package.strip_prefix("smr-").unwrap_or(package);
        let needle = format!("fn {test}(");
        let crates = crate::tidy::layers::crates(&root());
        let folder = crates
            .into_iter()
            .find(|it| it.ends_with(folder))
            .unwrap_or_else(|| root().join(folder));
        let sources = crate::tidy::rust_files(&folder);
        let found = |path: &Path| std::fs::read_to_string(path).is_ok_and(|t| t.contains(&needle));
        if !sources.iter().any(|path| found(path)) {
            problems.push(format!("{what}: package `{package}` has no test `{test}`"));
        }
    }
    problems
}
