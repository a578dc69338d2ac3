//! Tables of text with aligned columns, and a bounded number of rows.

use crate::status::text::printable;

/// Maximum number of rows, and of characters in a cell, unless all are asked for.
pub(crate) const ROWS_MAX: usize = 12;
const CELL_MAX: usize = 48;

/// A row. Those with trouble are the last to be left out.
pub(crate) struct TableRow {
    pub(crate) cells: Vec<String>,
    pub(crate) has_trouble: bool,
}

/// Returns the lines of a table. Columns without any content are left out.
pub(crate) fn lines(headings: &[&str], rows: &[TableRow], shows_all: bool) -> Vec<String> {
    let mut chosen: Vec<usize> = (0..rows.len()).collect();
    if !shows_all {
        chosen.sort_by_key(|at| !rows[*at].has_trouble);
        chosen.truncate(ROWS_MAX);
        chosen.sort_unstable();
    }
    let mut lines = vec![String::new(); chosen.len() + 1];
    for (column, heading) in headings.iter().enumerate() {
        let cells = chosen.iter().map(|at| &*rows[*at].cells[column]);
        if cells.clone().all(str::is_empty) {
            continue;
        }
        let cells = std::iter::once(*heading).chain(cells);
        // Nothing has to be aligned with the last column, which may have sentences.
        let is_whole = shows_all || column + 1 == headings.len();
        let cells: Vec<String> = cells.map(|cell| shown(cell, is_whole)).collect();
        let widest = cells.iter().map(|cell| width(cell)).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(&cells) {
            *line += cell;
            *line += &" ".repeat(widest - width(cell) + 2);
        }
    }
    for line in &mut lines {
        line.truncate(line.trim_end().len());
    }
    lines.extend(left_out(rows.len() - chosen.len()));
    lines
}

/// Returns the line that stands for rows that are not shown.
pub(crate) fn left_out(count: usize) -> Option<String> {
    (count > 0).then(|| format!("... and {count} more, which --all shows"))
}

fn shown(cell: &str, is_whole: bool) -> String {
    let text = printable(cell.as_bytes());
    match text.chars().count() {
        0 => "-".to_owned(),
        count if count <= CELL_MAX || is_whole => text,
        _ => text.chars().take(CELL_MAX - 3).collect::<String>() + "...",
    }
}

/// Estimates the columns that a terminal takes: two for East Asian scripts and for emoji.
fn width(text: &str) -> usize {
    let is_wide = |char: &char| {
        matches!(
            u32::from(*char),
            0x2e80..=0xa4cf | 0xac00..=0xd7a3 | 0xf900..=0xfaff | 0xff00..=0xff60 | 0x1f300..
        )
    };
    text.chars().count() + text.chars().filter(is_wide).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cells: [&str; 3], has_trouble: bool) -> TableRow {
        let cells = cells.map(str::to_owned).to_vec();
        TableRow { cells, has_trouble }
    }

    #[test]
    fn columns_are_aligned_and_empty_ones_left_out() {
        let rows = [row(["東京", "", "1"], false), row(["\x07x", "", ""], false)];
        let expected = ["A      C", "東京   1", "\\x07x  -"];
        assert_eq!(lines(&["A", "B", "C"], &rows, false), expected);
    }

    #[test]
    fn a_long_table_keeps_the_rows_with_trouble() {
        let long = "x".repeat(1000);
        let numbered = |at: usize| row([&at.to_string(), &long, ""], at == 250);
        let rows: Vec<_> = (0..300).map(numbered).collect();
        let short = lines(&["A", "B", "C"], &rows, false);
        assert!(short.iter().all(|line| line.len() < 60), "{short:?}");
        assert!(short[ROWS_MAX].starts_with("250 "), "{short:?}");
        assert_eq!(
            short[ROWS_MAX + 1..],
            ["... and 288 more, which --all shows"]
        );
        let whole = lines(&["A", "B", "C"], &rows, true);
        assert!(whole.len() == 301 && whole[300].ends_with(&long));
    }
}
