//! `template`: prints a rendered pack.

use smr_cli_runtime::{args::TemplateArgs, error::Error, settings::Settings};
use smr_model::to_yaml;

use super::{DONE, Outcome};
use crate::source::{self, ReadOptions, Source};

/// Prints each definition as YAML with sorted keys, followed by `---`.
pub(crate) async fn run(settings: &Settings, args: TemplateArgs) -> Outcome {
    let mut text = String::new();
    let mut issues = Vec::new();
    let mut found = false;
    let options = ReadOptions::new(settings, &args.source.variables)?;
    source::refuse_unused_set(&args.source.sources, &options.set)?;
    for group in source::group_by_project(&args.source.sources) {
        let pieces = match source::read(&group, &options).await? {
            Source::Loaded(found) => found.sources,
            Source::NotAPath => {
                return Err(Error::NoSuchSource { source_name: group[0].to_owned() });
            }
        };
        for piece in pieces {
            let parsed = piece.parse();
            for warning in parsed.warnings() {
                settings.printer.note(format_args!("warning: {warning}"));
            }
            issues.extend(parsed.errors().map(ToString::to_string));
            for document in parsed.documents {
                found = true;
                text.push_str(&to_yaml(&document.definition));
                text.push_str("---\n");
            }
        }
    }
    if !issues.is_empty() {
        return Err(Error::Definitions { issues });
    }
    if !found {
        return Err(source::no_definitions(&args.source.sources));
    }
    settings.printer.bytes(text.as_bytes())?;
    Ok(DONE)
}
