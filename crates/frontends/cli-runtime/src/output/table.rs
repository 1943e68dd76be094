//! Table rendering: a header, a rule and rows, with two spaces between columns.

use std::collections::BTreeMap;

use comfy_table::{Cell, Color, ColumnConstraint, ContentArrangement, presets};

use super::printer::{fill, is_control};

/// Maximum cell length. Longer cells are truncated.
const MAX_CELL: usize = 60;

/// The columns that a narrow terminal does without, in this order.
const SECONDARY_COLUMNS: [&str; 18] = [
    "IMAGE STATE",
    "ENGINE STATE",
    "DIGEST",
    "SERVICE IP",
    "DEPS",
    "ENGINE",
    "ADDRESS",
    "API",
    "NETWORKS",
    "VIA",
    "JOINED",
    "UP",
    "TYPE",
    "MOUNTED AT",
    "AT",
    "OF",
    "IP",
    "IMAGE",
];
/// The space between two columns.
const GAP: usize = 2;

/// Colour of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellColour {
    /// The terminal's default colour.
    Plain,
    /// Healthy (green).
    Good,
    /// In progress (yellow).
    Busy,
    /// Failing (red).
    Bad,
}

/// A table to be rendered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    header: Vec<&'static str>,
    rows: Vec<Vec<(String, CellColour)>>,
}

impl Table {
    /// Creates an empty table.
    pub fn new(header: impl IntoIterator<Item = &'static str>) -> Self {
        Self { header: header.into_iter().collect(), rows: Vec::new() }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = (String, CellColour)>) {
        self.rows.push(cells.into_iter().map(|(text, colour)| (printable(text), colour)).collect());
    }

    /// Adds a row without colours.
    pub fn plain_row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.row(cells.into_iter().map(|text| (text, CellColour::Plain)));
    }

    /// Returns the text of all cells.
    pub fn cells(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().flatten().map(|(text, _)| text.as_str())
    }

    /// Adds the column `NAME` if any row has a cell that is a key of `names`. It comes last, so that
    /// the other columns keep their positions.
    #[must_use]
    pub fn with_names(mut self, names: &BTreeMap<String, String>) -> Self {
        if self.cells().any(|cell| names.contains_key(cell)) {
            self.header.push("NAME");
            for row in &mut self.rows {
                let name = row.iter().find_map(|(text, _)| names.get(text));
                row.push((
                    printable(name.map_or("-", String::as_str).to_owned()),
                    CellColour::Plain,
                ));
            }
        }
        self
    }

    /// Returns the whole text of each cell in a column that is shown truncated, after its row's first
    /// cell.
    pub fn truncated(&self, column: &str) -> Vec<String> {
        let index = self.header.iter().position(|it| *it == column);
        let line = |row: &Vec<(String, CellColour)>| {
            let (text, _) = row.get(index?)?;
            (text.chars().count() > MAX_CELL).then(|| format!("{}: {text}", row[0].0))
        };
        let mut lines: Vec<String> = self.rows.iter().filter_map(line).collect();
        lines.dedup();
        lines
    }

    /// Renders the table, with a newline after each line.
    pub fn render(&self, colours: bool) -> String {
        self.render_within(colours, None)
    }

    /// Like [`render`](Self::render), but fits a terminal: it leaves out columns and says so, and wraps cells at spaces.
    /// A word is never split, because names are pasted into other commands.
    pub fn render_within(&self, colours: bool, terminal_width: Option<u16>) -> String {
        let Some(limit) = terminal_width.map(usize::from) else { return self.draw(colours, None) };
        let (mut table, mut omitted) = (self.clone(), Vec::new());

        while let Some(column) = table.dispensable_column(limit) {
            let is_empty = table.is_empty_column(column);
            let title = table.header.remove(column);
            for row in table.rows.iter_mut().filter(|row| column < row.len()) {
                row.remove(column);
            }
            omitted.extend((!is_empty).then_some(title));
        }

        let mut text = table.draw(colours, Some(limit));
        if !omitted.is_empty() {
            let note =
                format!("Not shown: {}. Widen the window, or add `| cat`.", omitted.join(", "));
            text.extend([&fill(&note, 0, limit), "\n"]);
        }
        text
    }

    fn column(&self, index: usize) -> impl Iterator<Item = &(String, CellColour)> {
        self.rows.iter().filter_map(move |row| row.get(index))
    }

    fn is_empty_column(&self, index: usize) -> bool {
        !self.rows.is_empty() && self.column(index).all(|(text, _)| text.is_empty() || text == "-")
    }

    /// Returns the width of a column, or its least width if it `wraps`. A header has one line, because the rule follows it.
    fn column_width(&self, index: usize, wraps: bool) -> usize {
        let cell_width = |(text, _): &(String, CellColour)| {
            fit_cell(text).split(|it| wraps && it == ' ').map(|part| part.chars().count()).max()
        };
        self.column(index).filter_map(cell_width).fold(self.header[index].len(), usize::max)
    }

    fn width(&self, wraps: bool) -> usize {
        let widths = (0..self.header.len()).map(|index| self.column_width(index, wraps) + GAP);
        widths.sum::<usize>().saturating_sub(GAP)
    }

    /// Returns the column to leave out next, while the table is wider than `limit`.
    fn dispensable_column(&self, limit: usize) -> Option<usize> {
        if self.width(false) <= limit {
            return None;
        }
        // The first two columns say what a row is about.
        let others = || (2..self.header.len()).rev();
        let named = |title: &&str| others().find(|index| self.header[*index] == *title);
        let has_no_state = |index: &usize| {
            self.header[*index] != "REASON"
                && self.column(*index).all(|(_, colour)| *colour == CellColour::Plain)
        };

        others()
            .find(|index| self.is_empty_column(*index))
            .or_else(|| SECONDARY_COLUMNS.iter().find_map(named))
            .or_else(|| others().find(has_no_state).filter(|_| self.width(true) > limit))
    }

    fn draw(&self, colours: bool, limit: Option<usize>) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        if colours {
            table.enforce_styling();
        } else {
            table.force_no_tty();
        }
        table.set_header(self.header.iter().map(Cell::new));
        for row in &self.rows {
            table.add_row(row.iter().map(|(text, colour)| match colour {
                CellColour::Plain => Cell::new(fit_cell(text)),
                CellColour::Good => Cell::new(fit_cell(text)).fg(Color::Green),
                CellColour::Busy => Cell::new(fit_cell(text)).fg(Color::Yellow),
                CellColour::Bad => Cell::new(fit_cell(text)).fg(Color::Red),
            }));
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        let widths = table.column_max_content_widths();
        let mut width = widths.iter().map(|width| usize::from(*width) + 2).sum::<usize>() - 2;

        if let Some(limit) = limit.filter(|limit| (self.width(true)..width).contains(limit)) {
            // Each column gets its longest word, and then the narrow ones what they need to stay on one line.
            let mut spare = limit - self.width(true);
            let lacking =
                |index: usize| self.column_width(index, false) - self.column_width(index, true);
            let mut order: Vec<usize> = (0..self.header.len()).collect();
            order.sort_by_key(|index| lacking(*index));

            for index in order {
                let more = lacking(index).min(spare);
                spare -= more;
                let cells =
                    u16::try_from(self.column_width(index, true) + more + GAP).unwrap_or(u16::MAX);
                if let Some(column) = table.column_mut(index) {
                    column.set_constraint(ColumnConstraint::Absolute(comfy_table::Width::Fixed(
                        cells,
                    )));
                }
            }
            width = limit - spare;
        }

        let mut text = String::new();
        for (number, line) in table.lines().enumerate() {
            text.push_str(line.trim_end());
            text.push('\n');
            if number == 0 {
                text.push_str(&"─".repeat(width));
                text.push('\n');
            }
        }
        text
    }
}

/// Replaces control characters with spaces.
fn printable(text: String) -> String {
    if text.contains(is_control) { text.replace(is_control, " ") } else { text }
}

/// Truncates to [`MAX_CELL`] characters.
fn fit_cell(text: &str) -> String {
    if text.chars().count() <= MAX_CELL {
        return text.to_owned();
    }
    text.chars().take(MAX_CELL - 1).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_rule_and_rows() {
        let mut table = Table::new(["NODE", "RESOURCE"]);
        table.plain_row(["n".to_owned(), "containers/a/b-1".to_owned()]);
        table.plain_row(["node-2".to_owned(), "ü".to_owned()]);
        assert_eq!(
            table.render(false),
            "NODE    RESOURCE\n\
             ────────────────────────\n\
             n       containers/a/b-1\n\
             node-2  ü\n"
        );
    }

    #[test]
    fn on_a_narrow_terminal_cells_wrap_but_names_do_not() {
        let mut table = Table::new(["RESOURCE", "STATE", "REASON"]);
        let name = "containers/my-long-project/my-long-project-web-1";
        table.plain_row([name, "backoff", &"word ".repeat(11)].map(str::to_owned));

        let text = table.render_within(false, Some(80));
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(text.contains(name) && text.matches("word").count() == 11, "{text}");
        assert_eq!(table.render_within(false, Some(200)), table.render(false));
    }

    #[test]
    fn on_a_narrow_terminal_secondary_columns_are_left_out_and_no_word_is_split() {
        let mut table = Table::new([
            "NODE",
            "RESOURCE",
            "PORTS",
            "IMAGE STATE",
            "ENGINE STATE",
            "SMR STATE",
            "IP",
        ]);
        let row = [
            "node-1",
            "containers/shop/shop-web-pre-1-1",
            "*:8080->80/tcp",
            "idle",
            "created",
            "depends_checking (2s)",
            "-",
        ];
        table.plain_row(row.map(str::to_owned));

        let text = table.render_within(false, Some(80));
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!([0, 1, 2, 5].iter().all(|index| text.contains(row[*index])), "{text}");
        assert!(text.contains("\nNot shown: IMAGE STATE, ENGINE STATE. "), "{text}");
    }

    #[test]
    fn a_truncated_cell_is_available_in_full() {
        let (mut table, long) = (Table::new(["HOST", "REASON"]), "x".repeat(61));
        table.plain_row(["a.test".to_owned(), format!("{long}\n")]);
        table.plain_row(["b.test".to_owned(), "x".repeat(60)]);
        assert_eq!(table.truncated("REASON"), [format!("a.test: {long} ")]);
    }

    #[test]
    fn an_empty_table_is_header_and_rule() {
        assert_eq!(Table::new(["RESOURCE"]).render(false), "RESOURCE\n────────\n");
    }

    #[test]
    fn long_cells_are_cut_and_control_characters_never_reach_the_terminal() {
        let mut table = Table::new(["A"]);
        table.plain_row(["x".repeat(61)]);
        table.plain_row(["\u{1b}[31mred\nnext".to_owned()]);
        let text = table.render(false);
        let rows: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(rows[0], format!("{}…", "x".repeat(59)));
        assert_eq!(rows[1], " [31mred next");
    }
}
