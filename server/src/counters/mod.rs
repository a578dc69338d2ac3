//! The numbers that INFO and the metrics both show, each declared once with both of its names.
//!
//! The order of a table is the order of its fields in INFO.

pub(crate) mod backup;
pub(crate) mod clients;
pub(crate) mod limits;
pub(crate) mod memory;
pub(crate) mod readers;
pub(crate) mod stats;
pub(crate) mod tier;
pub(crate) mod transactions;

/// A number that is read from a `T`.
pub(crate) struct Counter<T> {
    pub(crate) info_name: &'static str,
    pub(crate) read: fn(&T) -> u64,
    pub(crate) metric: Option<CounterMetric>,
}

/// How a counter appears in the metrics.
pub(crate) struct CounterMetric {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Converts the unit of INFO to that of the metric.
    pub(crate) divisor: f64,
}

impl<T> Counter<T> {
    /// A field of INFO.
    const fn new(info_name: &'static str, read: fn(&T) -> u64) -> Self {
        Self {
            info_name,
            read,
            metric: None,
        }
    }

    /// Also shows it as a metric: a counter if the name ends in `_total`, and a gauge otherwise.
    const fn metric(self, name: &'static str, help: &'static str) -> Self {
        Self {
            metric: Some(CounterMetric {
                name,
                help,
                divisor: 1.0,
            }),
            ..self
        }
    }

    /// Like [`Self::metric`], for microseconds that the metric shows as seconds.
    const fn metric_in_seconds(self, name: &'static str, help: &'static str) -> Self {
        Self {
            metric: Some(CounterMetric {
                name,
                help,
                divisor: 1e6,
            }),
            ..self
        }
    }
}
