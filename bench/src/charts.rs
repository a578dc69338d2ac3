//! `charts`: draws the bar charts of a Markdown page from its tables, so that the two always agree.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

/// Sizes in pixels.
const LABEL_WIDTH: usize = 190;
const PLOT_WIDTH: usize = 440;
const VALUE_WIDTH: usize = 50;
const HEAD_HEIGHT: usize = 56;
const BAR_HEIGHT: usize = 14;
const ROW_GAP: usize = 7;
/// One for each column that is drawn.
const COLORS: [&str; 2] = ["#1f6feb", "#b35900"];

/// The arguments of `charts`.
#[derive(Debug, clap::Args)]
pub(crate) struct ChartsArgs {
    /// The page; each of its SVG images is drawn from the next table
    page: PathBuf,
}

/// Ratios to a baseline, which is drawn as a line at 1.
struct BarChart {
    file: PathBuf,
    title: String,
    /// The headings of the columns that are drawn.
    series: Vec<String>,
    rows: Vec<ChartRow>,
}

struct ChartRow {
    label: String,
    /// One for each series.
    ratios: Vec<f64>,
}

/// Writes the images of the page.
///
/// # Errors
/// If a file cannot be read or written, or if an image has no table with rates.
pub(crate) fn run(args: &ChartsArgs) -> Result<()> {
    for chart in charts_of(&args.page)? {
        let name = chart.file.display();
        fs::write(&chart.file, chart.draw()?).with_context(|| format!("cannot write {name}"))?;
        println!("{name}");
    }
    Ok(())
}

fn charts_of(page: &Path) -> Result<Vec<BarChart>> {
    let text = fs::read_to_string(page);
    let text = text.with_context(|| format!("cannot read {}", page.display()))?;
    let (lines, mut charts) = (Vec::from_iter(text.lines().map(str::trim)), Vec::new());
    for (at, line) in lines.iter().enumerate() {
        let image = line.strip_prefix("![").and_then(|it| it.strip_suffix(')'));
        if let Some((title, file)) = image.and_then(|it| it.split_once("]("))
            && Path::new(file).extension().is_some_and(|it| it == "svg")
        {
            let chart = BarChart::from_table(page.with_file_name(file), title, &lines[at..]);
            charts.push(chart.with_context(|| format!("cannot draw {file}"))?);
        }
    }
    Ok(charts)
}

fn cells(line: &str) -> Vec<String> {
    let cells = line.trim_matches('|').split('|');
    cells.map(|it| it.trim().replace('`', "")).collect()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

impl BarChart {
    /// Reads the first table of these lines. Its columns of text give the labels, and those whose
    /// heading ends in "rate" the bars.
    fn from_table(file: PathBuf, title: &str, lines: &[&str]) -> Result<Self> {
        let table = lines.iter().skip_while(|it| !it.starts_with('|'));
        let mut table = table
            .take_while(|it| it.starts_with('|'))
            .map(|it| cells(it));
        let (head, rule) = table.next().zip(table.next()).context("it has no table")?;
        let drawn = Vec::from_iter((0..head.len()).filter(|at| head[*at].ends_with("rate")));
        ensure!(
            (1..=COLORS.len()).contains(&drawn.len()),
            "its table needs one or two columns whose heading ends in \"rate\""
        );
        let rows = table.map(|row| {
            ensure!(row.len() == head.len(), "{row:?} does not fit the heading");
            let names = row.iter().zip(&rule).filter(|(_, it)| !it.ends_with(':'));
            let ratios = drawn.iter().map(|at| {
                let ratio = row[*at].parse::<f64>().ok().filter(|it| it.is_finite());
                ratio.with_context(|| format!("{:?} is not a ratio", row[*at]))
            });
            Ok(ChartRow {
                label: Vec::from_iter(names.map(|(name, _)| name.as_str())).join(", "),
                ratios: ratios.collect::<Result<_>>()?,
            })
        });
        Ok(Self {
            file,
            title: title.to_owned(),
            series: drawn.iter().map(|at| head[*at].clone()).collect(),
            rows: rows.collect::<Result<_>>()?,
        })
    }

    fn draw(&self) -> Result<String> {
        let ratios = self.rows.iter().flat_map(|it| &it.ratios);
        let highest = ratios.copied().fold(1.0, f64::max);
        let length = |ratio: f64| (PLOT_WIDTH as f64 * ratio / highest).round() as usize;
        let row_height = BAR_HEIGHT * self.series.len() + ROW_GAP;
        let width = LABEL_WIDTH + PLOT_WIDTH + VALUE_WIDTH;
        let bottom = HEAD_HEIGHT + row_height * self.rows.len();
        let (mut svg, title, height) = (String::new(), escaped(&self.title), bottom + 22);
        writeln!(
            svg,
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
             viewBox='0 0 {width} {height}' font-family='sans-serif' font-size='12'>\n\
             <rect width='100%' height='100%' fill='#fff'/>\n\
             <text x='10' y='20' font-size='14' font-weight='bold'>{title}</text>"
        )?;
        let baseline = LABEL_WIDTH + length(1.0);
        writeln!(
            svg,
            "<path d='M{baseline} {}V{bottom}' stroke='#888' stroke-dasharray='4'/>\n\
             <text x='{baseline}' y='{}' text-anchor='middle'>same rate</text>",
            HEAD_HEIGHT - ROW_GAP,
            bottom + 14
        )?;
        for (at, (name, color)) in self.series.iter().zip(COLORS).enumerate() {
            let (x, name) = (LABEL_WIDTH + at * PLOT_WIDTH / 2, escaped(name));
            writeln!(svg, "<text x='{x}' y='42' fill='{color}'>■ {name}</text>")?;
        }
        for (at, row) in self.rows.iter().enumerate() {
            let top = HEAD_HEIGHT + at * row_height;
            let (x, y) = (LABEL_WIDTH - 8, top + row_height / 2);
            let label = escaped(&row.label);
            writeln!(
                svg,
                "<text x='{x}' y='{y}' text-anchor='end'>{label}</text>"
            )?;
            for (bar, (ratio, color)) in row.ratios.iter().zip(COLORS).enumerate() {
                let (y, length) = (top + bar * BAR_HEIGHT, length(*ratio));
                writeln!(
                    svg,
                    "<path d='M{LABEL_WIDTH} {y}h{length}v{}h-{length}z' fill='{color}'/>\
                     <text x='{}' y='{}' stroke='#fff' stroke-width='3' \
                     paint-order='stroke'>{ratio:.2}</text>",
                    BAR_HEIGHT - 1,
                    LABEL_WIDTH + length + 4,
                    y + BAR_HEIGHT - 3
                )?;
            }
        }
        Ok(svg + "</svg>\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(table: &str) -> Result<BarChart> {
        BarChart::from_table(PathBuf::new(), "a < b", &Vec::from_iter(table.lines()))
    }

    #[test]
    fn bars_are_as_long_as_the_rates_of_their_rows() {
        let table = "text\n| name | class | p99 | rate |\n|---|---|--:|--:|\n\
                     | `get` | memory | 9 | 2 |\n| set | disk | 9 | 0.5 |\n\n| other |";
        let svg = chart(table).unwrap().draw().unwrap();
        for part in ["a &lt; b", ">get, memory<", "h440v", "h110v", "M410 "] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }

    #[test]
    fn a_table_without_ratios_is_refused() {
        for table in [
            "text",
            "| a | b |\n|---|--:|\n| get | 1 |",
            "| a | rate |\n|---|--:|\n| get | fast |",
            "| a | rate |\n|---|--:|\n| get |",
        ] {
            assert!(chart(table).is_err(), "{table}");
        }
    }

    #[test]
    fn the_charts_of_the_manual_show_its_figures() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/performance.md");
        let charts = charts_of(&page).unwrap();
        assert!(!charts.is_empty());
        for chart in charts {
            assert!(
                fs::read_to_string(&chart.file).unwrap() == chart.draw().unwrap(),
                "outdated; run: bailiwick-bench charts docs/performance.md"
            );
        }
    }
}
