//! The text formats of Prometheus and OpenMetrics.

use std::fmt::{self, Write as _};
use std::ops::RangeInclusive;

use crate::counters::Counter;

/// Buckets of a histogram that get a series: 16 microseconds to 17 seconds.
const SHOWN_BUCKETS: RangeInclusive<usize> = 3..=23;

/// Format of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// Prometheus' text format 0.0.4.
    Prometheus,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

impl ExpositionFormat {
    /// Chooses the format by the header `Accept`.
    #[must_use]
    pub fn accepted(accept: &str) -> Self {
        match accept.contains("application/openmetrics-text") {
            true => Self::OpenMetrics,
            false => Self::Prometheus,
        }
    }

    /// Returns the value of the header `Content-Type`.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// Names and values of labels.
type Labels<'a> = &'a [(&'a str, &'a str)];

/// A row of a table of metrics: name, help text, and how to read the value from a `T`. The type of
/// the metric follows from its name, see [`Exposition::family`].
pub(super) type Metric<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

/// A page under construction. Samples belong to the family that was begun last.
pub(super) struct Exposition {
    format: ExpositionFormat,
    text: String,
    family: &'static str,
}

impl Exposition {
    pub(super) fn new(format: ExpositionFormat) -> Self {
        Self {
            format,
            text: String::new(),
            family: "",
        }
    }

    /// Begins a family: counters if the name ends in `_total`, and gauges otherwise.
    pub(super) fn family(&mut self, name: &'static str, help: &str) {
        self.family = name;
        match (name.strip_suffix("_total"), self.format) {
            (Some(stem), ExpositionFormat::OpenMetrics) => self.describe(stem, "counter", help),
            (Some(_), ExpositionFormat::Prometheus) => self.describe(name, "counter", help),
            (None, _) => self.describe(name, "gauge", help),
        }
    }

    /// Adds a counter or gauge.
    pub(super) fn sample(&mut self, labels: Labels<'_>, value: f64) {
        self.line("", labels, value);
    }

    /// Adds a family without labels for each metric.
    pub(super) fn table<T: ?Sized>(&mut self, metrics: &[Metric<T>], source: &T) {
        for (name, help, read) in metrics {
            self.family(name, help);
            if let Some(value) = read(source) {
                self.sample(&[], value);
            }
        }
    }

    /// Adds a family for each metric, with a sample for each source. Its name is the label's value.
    pub(super) fn table_by<T>(
        &mut self,
        label: &str,
        metrics: &[Metric<T>],
        sources: &[(String, T)],
    ) {
        for (name, help, read) in metrics {
            self.family(name, help);
            for (source_name, source) in sources {
                if let Some(value) = read(source) {
                    self.sample(&[(label, source_name)], value);
                }
            }
        }
    }

    /// Like [`Self::table`], for the counters that have a metric.
    pub(super) fn counters<T>(&mut self, counters: &[Counter<T>], source: &T) {
        for counter in counters {
            let Some(metric) = &counter.metric else {
                continue;
            };
            self.family(metric.name, metric.help);
            self.sample(&[], (counter.read)(source) as f64 / metric.divisor);
        }
    }

    /// Like [`Self::table_by`], for the counters that have a metric.
    pub(super) fn counters_by<T>(
        &mut self,
        label: &str,
        counters: &[Counter<T>],
        sources: &[(String, T)],
    ) {
        for counter in counters {
            let Some(metric) = &counter.metric else {
                continue;
            };
            self.family(metric.name, metric.help);
            for (name, source) in sources {
                self.sample(
                    &[(label, name)],
                    (counter.read)(source) as f64 / metric.divisor,
                );
            }
        }
    }

    /// Begins a family of histograms.
    pub(super) fn histogram_family(&mut self, name: &'static str, help: &str) {
        self.family = name;
        self.describe(name, "histogram", help);
    }

    /// Adds a histogram of durations, where bucket `n` ends at `2^(n+1)` microseconds.
    pub(super) fn histogram(&mut self, labels: Labels<'_>, buckets: &[u64], sum_s: f64) {
        let mut count = 0.0;
        for (bucket, &added) in buckets.iter().enumerate() {
            count += added as f64;
            if SHOWN_BUCKETS.contains(&bucket) {
                let bound = ((2u64 << bucket) as f64 / 1e6).to_string();
                self.line("_bucket", &[labels, &[("le", &bound)]].concat(), count);
            }
        }
        self.line("_bucket", &[labels, &[("le", "+Inf")]].concat(), count);
        self.line("_count", labels, count);
        self.line("_sum", labels, sum_s);
    }

    pub(super) fn finish(mut self) -> String {
        if self.format == ExpositionFormat::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }

    fn describe(&mut self, name: &str, kind: &str, help: &str) {
        self.put(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    fn line(&mut self, suffix: &str, labels: Labels<'_>, value: f64) {
        self.text.extend([self.family, suffix]);
        for (at, (name, text)) in labels.iter().enumerate() {
            self.text
                .extend([if at == 0 { "{" } else { "," }, name, "=\""]);
            for character in text.chars() {
                match character {
                    '\\' | '"' => self.text.extend(['\\', character]),
                    '\n' => self.text.push_str("\\n"),
                    _ => self.text.push(character),
                }
            }
            self.text.push('"');
        }
        let end = if labels.is_empty() { "" } else { "}" };
        self.put(format_args!("{end} {value}\n"));
    }

    fn put(&mut self, text: fmt::Arguments<'_>) {
        let written = self.text.write_fmt(text);
        written.expect("writing to a String does not fail");
    }
}

/// Turns bytes that clients have chosen into the value of a label. Different bytes give different
/// values, since a page must not have a series twice.
pub(super) fn label_value(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(|it: char| it == '\\' || it.is_control()) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}
