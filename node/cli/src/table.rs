//! Text tables: every column is as wide as its widest cell.

mod fit;

use console::{Alignment, measure_text_width, pad_str};

use super::escape::escape;
use fit::Columns;
pub use fit::fit_to_terminal;

/// The space between two columns.
const GAP: &str = "  ";

/// A header and its rows.
#[derive(Clone)]
pub struct Table {
    rows: Vec<Vec<String>>,
    columns: Columns,
}

impl Table {
    /// Creates an empty table with these columns.
    pub fn new<const N: usize>(head: [&str; N]) -> Self {
        Table { rows: vec![head.map(str::to_owned).to_vec()], columns: Columns::default() }
    }

    /// Names the columns whose times a terminal shows relative to now.
    pub(crate) fn times(mut self, heads: &'static [&'static str]) -> Self {
        self.columns.times = heads;
        self
    }

    /// Names the columns whose digests a narrow terminal abbreviates.
    pub(crate) fn digests(mut self, heads: &'static [&'static str]) -> Self {
        self.columns.digests = heads;
        self
    }

    /// Names the columns that a narrow terminal may omit, least important first.
    pub fn droppable(mut self, heads: &'static [&'static str]) -> Self {
        self.columns.droppable = heads;
        self
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.to_vec());
    }

    /// Adds a row whose cells may be missing or come from a client.
    pub(crate) fn optional_row<const N: usize>(&mut self, cells: [Option<String>; N]) {
        self.row(cells.map(|cell| escape(cell.as_deref().unwrap_or("-")).into_owned()));
    }

    /// Appends a column with one cell for each row, unless all cells are missing.
    pub(crate) fn optional_column(&mut self, head: &str, cells: Vec<Option<String>>) {
        if cells.iter().any(Option::is_some) {
            let cells = cells.iter().map(|cell| cell.as_deref().unwrap_or("-"));
            for (row, cell) in self.rows.iter_mut().zip([head].into_iter().chain(cells)) {
                row.push(escape(cell).into_owned());
            }
        }
    }

    /// Formats the table, or returns an empty string if it has only the header.
    pub(crate) fn unless_empty(self) -> String {
        if self.rows.len() > 1 { self.to_string() } else { String::new() }
    }
}

/// Formats labels with their values, which may come from a client. A label without a value is omitted.
pub(crate) fn fields<'l>(all: impl IntoIterator<Item = (&'l str, Option<String>)>) -> String {
    let row =
        |(label, value): (&str, Option<String>)| Some(vec![label.to_owned(), escape(&value?).into_owned()]);
    Table { rows: all.into_iter().filter_map(row).collect(), columns: Columns::default() }.to_string()
}

impl Table {
    fn widths(&self) -> Vec<usize> {
        let cells = |column: usize| self.rows.iter().filter_map(move |row| row.get(column));
        let width = |column| cells(column).map(|cell| measure_text_width(cell)).max().unwrap_or(0);
        (0..self.rows.first().map_or(0, Vec::len)).map(width).collect()
    }

    fn aligned(&self) -> String {
        let widths = self.widths();
        let line = |row: &Vec<String>| {
            let cells =
                row.iter().zip(&widths).map(|(cell, width)| pad_str(cell, *width, Alignment::Left, None));
            Vec::from_iter(cells).join(GAP).trim_end().to_owned()
        };
        Vec::from_iter(self.rows.iter().map(line)).join("\n")
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&match fit::terminal_width() {
            Some(width) => self.clone().fitted(width, std::time::SystemTime::now()),
            None => self.aligned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(["NAME", "STATE"]);
        table.row(["n1".into(), "up".into()]);
        table.row(["longer".into(), "".into()]);
        assert_eq!(table.to_string(), "NAME    STATE\nn1      up\nlonger");
    }
}
