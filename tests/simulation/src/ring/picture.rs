//! Line charts in SVG.

/// Size of a chart with its labels, size of its plot, and the number of charts in a row.
const CELL: (usize, usize) = (320, 230);
const PLOT: (f64, f64) = (240.0, 140.0);
const COLUMNS: usize = 3;
const OWN: &str = "#1f6feb";
const OTHER: &str = "#b35900";

type Points = Vec<(f64, f64)>;

/// A measured line, and possibly one to compare it with.
pub(super) struct Chart {
    title: String,
    axis: &'static str,
    points: Points,
    other: (&'static str, Points),
}

impl Chart {
    pub(super) fn new(title: &str, axis: &'static str, points: Points) -> Self {
        Self {
            title: title.to_owned(),
            axis,
            points,
            other: ("", Vec::new()),
        }
    }

    pub(super) fn beside(self, name: &'static str, points: Points) -> Self {
        Self {
            other: (name, points),
            ..self
        }
    }

    fn draw(&self) -> String {
        let (width, height) = PLOT;
        let all = || self.points.iter().chain(&self.other.1);
        let (xs, ys) = (
            marks(all().map(|point| point.0)),
            marks(all().map(|point| point.1)),
        );
        let x = |value: f64| width * value / xs[xs.len() - 1];
        let y = |value: f64| height - height * value / ys[ys.len() - 1];
        let mut svg = text(width / 2.0, -16.0, "font-weight='bold'", &self.title);
        svg += &text(width / 2.0, height + 34.0, "", self.axis);
        svg += &text(50.0, 14.0, &format!("fill='{OTHER}'"), self.other.0);
        for mark in &xs {
            svg += &text(x(*mark), height + 16.0, "", &mark.to_string());
        }
        for mark in &ys {
            svg += &format!("<path d='M0 {:.1}h{width}' stroke='#ddd'/>\n", y(*mark));
            svg += &text(-6.0, y(*mark) + 4.0, "text-anchor='end'", &mark.to_string());
        }
        for (points, colour, dashes) in [(&self.points, OWN, "none"), (&self.other.1, OTHER, "5")] {
            let points = points
                .iter()
                .map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1)));
            let points = points.collect::<Vec<_>>().join(" ");
            svg += &format!(
                "<polyline points='{points}' fill='none' stroke='{colour}' stroke-width='2' \
                 stroke-dasharray='{dashes}'/>\n"
            );
        }
        svg
    }
}

/// The charts side by side.
pub(super) fn draw(charts: &[Chart]) -> String {
    let (width, height) = (CELL.0 * COLUMNS, CELL.1 * charts.len().div_ceil(COLUMNS));
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' font-size='12' \
         font-family='sans-serif' text-anchor='middle'>\n\
         <rect width='100%' height='100%' fill='white'/>\n"
    );
    for (index, chart) in charts.iter().enumerate() {
        let (x, y) = (index % COLUMNS * CELL.0 + 55, index / COLUMNS * CELL.1 + 40);
        svg += &format!("<g transform='translate({x} {y})'>\n{}</g>\n", chart.draw());
    }
    svg + "</svg>\n"
}

/// Round numbers from 0 to the greatest value or just beyond.
fn marks(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let most = values.fold(0.1, f64::max);
    let mut tenths =
        (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)));
    let step = tenths
        .find(|step| 7.0 * step >= 10.0 * most)
        .unwrap_or(most);
    (0..=(10.0 * most / step).ceil() as u32)
        .map(|index| f64::from(index) * step / 10.0)
        .collect()
}

fn text(x: f64, y: f64, style: &str, content: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}' {style}>{content}</text>\n")
}
