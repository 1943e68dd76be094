//! A text with definitions and its source map.

use std::collections::BTreeMap;

use smr_compose::Line;
use smr_model::{DirectoryMount, Parsed, SourceName, parse};

/// A text with definitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceText {
    /// The file name used in messages.
    pub file: String,
    /// YAML or JSON.
    pub text: String,
    /// The source line of each line. Empty if they are the same.
    pub lines: Vec<u32>,
    /// For generated lines, the source column at which the value begins.
    pub columns: BTreeMap<usize, u32>,
    /// The source files of lines that do not come from `file`.
    pub line_files: BTreeMap<usize, String>,
    /// The name of the Compose project that the text was converted from; otherwise empty.
    pub project: String,
    /// The directories that a converted service mounts by a relative path.
    pub directories: Vec<DirectoryMount>,
    /// How to build the image of a converted service, if builds were asked for.
    pub build: Option<Box<smr_compose::BuildPlan>>,
    /// In the first text of a Compose project, what must reach the cluster before its definitions.
    pub large_images: Vec<crate::LargeImage>,
    /// In the first text of a Compose project, how its variables were filled in.
    pub variables: Option<Box<smr_model::VariableUse>>,
    /// In one text of a Compose project, its origin. The place is unknown until the caller sets it.
    pub origin: Option<Box<smr_model::ProjectOrigin>>,
}

impl SourceText {
    /// Creates a piece from a file's unmodified text.
    pub fn new(file: String, text: String) -> Self {
        Self { file, text, ..Self::default() }
    }

    /// Creates a piece from lines generated from a project's `file` and possibly other files.
    pub(crate) fn from_lines(project: &str, file: &str, lines: Vec<Line>) -> Self {
        let mut source =
            Self { file: file.to_owned(), project: project.to_owned(), ..Self::default() };
        for (number, line) in (1..).zip(lines) {
            source.text.push_str(&line.text);
            source.text.push('\n');
            let location = line.place.as_ref();
            source.lines.push(location.map_or(0, |location| location.line as u32));
            if let Some(location) = location {
                source.columns.insert(number, location.column as u32);
                if location.source.name != file {
                    source.line_files.insert(number, location.source.name.clone());
                }
            }
        }
        source
    }

    /// Parses and validates the definitions. Issues carry positions in the source files.
    pub fn parse(&self) -> Parsed {
        let mut parsed = parse(&self.text, &SourceName::new(&self.file));
        for issue in &mut parsed.issues {
            let (file, line, column) = self.source_position(issue.line, issue.column);
            (issue.line, issue.column) = (line, column);
            file.clone_into(&mut issue.file);
        }
        parsed
    }

    /// Maps a line of the text to its source line.
    pub fn line(&self, line: usize) -> usize {
        origin(&self.lines, line)
    }

    /// Maps a position in the text to its source file, line and column.
    pub fn source_position(&self, line: usize, column: usize) -> (&str, usize, usize) {
        let file = self.line_files.get(&line).unwrap_or(&self.file);
        let column = self.columns.get(&line).map_or(column, |column| *column as usize);
        (file, self.line(line), column)
    }
}

/// Maps a generated line to its source line, using the table `lines`.
pub fn origin(lines: &[u32], line: usize) -> usize {
    let found = line.checked_sub(1).and_then(|index| lines.get(index));
    found.map_or(line, |line| *line as usize)
}
