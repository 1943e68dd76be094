//! A text with definitions, and where its lines are from.

use std::collections::BTreeMap;

use smr_compose::Line;
use smr_model::{Parsed, SourceName, parse};

/// A text with definitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Piece {
    /// Name for messages.
    pub file: String,
    /// YAML or JSON.
    pub text: String,
    /// For each line the one of the file that it is from; empty when they are the same.
    pub lines: Vec<u32>,
    /// Columns of the file where values of a line begin, for lines that were made of something else.
    pub columns: BTreeMap<usize, u32>,
    /// Lines that are from other files than `file`.
    pub elsewhere: BTreeMap<usize, String>,
}

impl Piece {
    /// A text as it is in its file.
    pub fn new(file: String, text: String) -> Self {
        Self { file, text, ..Self::default() }
    }

    /// A text of lines that were made of those of `file` and others.
    pub(crate) fn of_lines(file: &str, lines: Vec<Line>) -> Self {
        let mut piece = Self::new(file.to_owned(), String::new());
        for (number, line) in (1..).zip(lines) {
            piece.text.push_str(&line.text);
            piece.text.push('\n');
            let place = line.place.as_ref();
            piece.lines.push(place.map_or(0, |place| place.line as u32));
            if let Some(place) = place {
                piece.columns.insert(number, place.column as u32);
                if place.source.name != file {
                    piece.elsewhere.insert(number, place.source.name.clone());
                }
            }
        }
        piece
    }

    /// Parses and validates the definitions. Issues have the places of the files that the text was made of.
    pub fn parse(&self) -> Parsed {
        let mut parsed = parse(&self.text, &SourceName::new(&self.file));
        for issue in &mut parsed.issues {
            let (file, line, column) = self.place(issue.line, issue.column);
            (issue.line, issue.column) = (line, column);
            file.clone_into(&mut issue.file);
        }
        parsed
    }

    /// The line of the file that a line of the text is from.
    pub fn line(&self, line: usize) -> usize {
        origin(&self.lines, line)
    }

    /// The file, line and column that a place of the text is from.
    pub fn place(&self, line: usize, column: usize) -> (&str, usize, usize) {
        let file = self.elsewhere.get(&line).unwrap_or(&self.file);
        let column = self.columns.get(&line).map_or(column, |column| *column as usize);
        (file, self.line(line), column)
    }
}

/// The line of a file that line `line` of what was made of it is from.
pub fn origin(lines: &[u32], line: usize) -> usize {
    let found = line.checked_sub(1).and_then(|index| lines.get(index));
    found.map_or(line, |line| *line as usize)
}
