//! The thresholds up to which values are kept in a compact form, the defaults of filters and of
//! idempotent producers, and the forms of dumps and of XINFO.
//!
//! They are settings of the groups, not of a node, because all replicas have to encode a value
//! alike. The node proposes to all groups the thresholds that it was given at the start, by flags
//! or the file, and those that CONFIG SET changes (`node::thresholds`).

use bailiwick_keyspace::{Threshold, Thresholds};

use super::parameter::{Parameter, Section, rows};
use super::value::{COUNT, INT_MAX, Invalid, Kind, SIZE, choose, range};

const PACK: Kind = range(i32::MIN as i64, INT_MAX);
const EXPANSION: Kind = range(0, 1 << 15);
const ERROR_RATE: Kind = Kind::Checked {
    placeholder: "RATE",
    expected: "a number between 0 and 1",
    check: |text| error_rate(text).map(|rate| rate.to_string()),
};
const LISTPACK_FORMS: &[&str] = &["old", "new"];
const STREAM_FIELDS: &[&str] = &["used", "all"];

/// The rows.
pub(super) static ENCODINGS: &[Parameter] = rows! {
    THRESHOLD => {
        "hash-max-listpack-entries" or "hash-max-ziplist-entries": COUNT, "512", AtRunTime,
            "Fields up to which a hash is kept compact";
        "hash-max-listpack-value" or "hash-max-ziplist-value": SIZE, "64", AtRunTime,
            "Bytes of a field or value up to which a hash is kept compact";
        "list-max-listpack-size" or "list-max-ziplist-size": PACK, "-2", AtRunTime,
            "Elements of one block of a list; -1 to -5 are 4, 8, 16, 32 and 64 kb instead";
        "set-max-intset-entries": COUNT, "512", AtRunTime,
            "Members up to which a set of integers is encoded as an intset";
        "set-max-listpack-entries": COUNT, "128", AtRunTime,
            "Members up to which a set is kept compact";
        "set-max-listpack-value": COUNT, "64", AtRunTime,
            "Bytes of a member up to which a set is kept compact";
        "zset-max-listpack-entries" or "zset-max-ziplist-entries": COUNT, "128", AtRunTime,
            "Members up to which a sorted set is kept compact";
        "zset-max-listpack-value" or "zset-max-ziplist-value": SIZE, "64", AtRunTime,
            "Bytes of a member up to which a sorted set is kept compact";
        "stream-node-max-bytes": SIZE, "4096", AtRunTime,
            "Bytes of one block of a stream; 0 is no limit";
        "stream-node-max-entries": COUNT, "100", AtRunTime,
            "Entries of one block of a stream; 0 is no limit";
        "hll-sparse-max-bytes": SIZE, "3000", AtRunTime,
            "Bytes up to which a HyperLogLog is kept compact";
    }
    ONCE_INERT => {
        "bf-error-rate": ERROR_RATE, "0.01", AtRunTime,
            "Default error rate of a new Bloom filter"
            {
                get: |settings, _| {
                    let bits = settings.encodings.thresholds.get(Threshold::BloomErrorRate);
                    f64::from_bits(bits.cast_unsigned()).to_string()
                },
                set: |settings, row, text| {
                    let text = settings.encodings.usable(row, text);
                    settings.encodings.set(row.name, error_rate(text)?.to_bits().cast_signed());
                    Ok(())
                },
            };
        "bf-initial-size": range(1, 1 << 30), "100", AtRunTime,
            "Default capacity of a new Bloom filter";
        "bf-expansion-factor": EXPANSION, "2", AtRunTime,
            "Default factor by which a new Bloom filter grows; 0 for a fixed size";
        "cf-bucket-size": range(1, 255), "2", AtRunTime,
            "Default number of items in a bucket of a new cuckoo filter";
        "cf-initial-size": range(2, 1 << 30), "1024", AtRunTime,
            "Default capacity of a new cuckoo filter";
        "cf-max-iterations": range(1, 65_535), "20", AtRunTime,
            "Default number of items that a new cuckoo filter moves before it grows";
        "cf-expansion-factor": EXPANSION, "1", AtRunTime,
            "Default factor by which a new cuckoo filter grows; 0 for a fixed size";
        "cf-max-expansions": range(1, 65_536), "32", AtRunTime,
            "Number of tables at which a cuckoo filter refuses further items";
        "stream-idmp-duration": range(1, 86_400), "100", AtRunTime,
            "Default seconds for which a stream remembers a message of an idempotent producer";
        "stream-idmp-maxsize": range(1, 10_000), "100", AtRunTime,
            "Default number of messages that a stream remembers of each idempotent producer";
    }
    THRESHOLD => {
        "stream-info-fields": Kind::Choice(STREAM_FIELDS), "used", AtRunTime,
            "Which fields from Redis 8.6 and 8.8 XINFO STREAM returns: only the fields a stream \
             uses, or all"
            {
                get: |settings, _| {
                    let is_all = settings.encodings.thresholds.get(Threshold::StreamInfoFields) != 0;
                    STREAM_FIELDS[usize::from(is_all)].to_owned()
                },
                set: |settings, row, text| {
                    settings.encodings.set(row.name, choose(text, STREAM_FIELDS)? as i64);
                    Ok(())
                },
            };
        "rdb-listpack-form": Kind::Choice(LISTPACK_FORMS), "old", AtRunTime,
            "Encoding of certain streams in DUMP and RDB files: old for Redis 7.2, new for Redis 8.8 \
             and Valkey 9.1"
            {
                get: |settings, _| {
                    let is_new = settings.encodings.thresholds.get(Threshold::ListpackForm) != 0;
                    LISTPACK_FORMS[usize::from(is_new)].to_owned()
                },
                set: |settings, row, text| {
                    settings.encodings.set(row.name, choose(text, LISTPACK_FORMS)? as i64);
                    Ok(())
                },
            };
    }
};

/// What the rows have in common.
const THRESHOLD: Parameter = Parameter {
    get: |settings, row| {
        let mut shown = settings.encodings.thresholds.iter();
        let shown = shown.find(|(name, _)| *name == row.name);
        shown.map_or_else(String::new, |(_, value)| value.to_string())
    },
    set: |settings, row, text| {
        settings.encodings.set(row.name, number(&row.kind, text)?);
        Ok(())
    },
    ..Section::Encodings.row()
};

/// The same for settings that earlier releases accept without an effect.
const ONCE_INERT: Parameter = Parameter {
    set: |settings, row, text| {
        let text = settings.encodings.usable(row, text);
        (THRESHOLD.set)(settings, row, text)
    },
    ..THRESHOLD
};

/// Parses a threshold; a number of bytes beyond the counted range is as good as no limit.
fn number(kind: &Kind, text: &str) -> Result<i64, Invalid> {
    Ok(kind.canonical(text)?.parse().unwrap_or(i64::MAX))
}

/// Parses an error rate. As in Redis, one above a quarter is lowered to that.
fn error_rate(text: &str) -> Result<f64, Invalid> {
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate < 1.0 => Ok(rate.min(0.25)),
        _ => Err(Invalid::Fixed("argument must be a number between 0 and 1")),
    }
}

/// The thresholds as this node knows them.
#[derive(Clone, Debug, Default)]
pub struct Encodings {
    /// Their values.
    pub thresholds: Thresholds,
    /// Names of those that this node was given explicitly, even if they equal the default.
    given: Vec<&'static str>,
    /// Names of those whose given value was invalid, and was replaced with the default.
    pub replaced: Vec<&'static str>,
}

impl Encodings {
    /// Replaces an invalid value with the default. Earlier releases accept such values,
    /// and their configurations must still start. CONFIG SET checks values before they get here.
    fn usable<'a>(&mut self, row: &Parameter, text: &'a str) -> &'a str {
        self.replaced.retain(|name| *name != row.name);
        if row.kind.canonical(text).is_ok() {
            return text;
        }
        self.replaced.push(row.name);
        row.default
    }

    fn set(&mut self, name: &'static str, value: i64) {
        let is_known = self.thresholds.set(name, value);
        debug_assert!(is_known, "{name} is no threshold");
        if !self.given.contains(&name) {
            self.given.push(name);
        }
    }

    /// Returns those that this node was given, with their values.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, i64)> + '_ {
        let all = self.thresholds.iter();
        all.filter(|(name, _)| self.given.contains(name))
    }
}

impl PartialEq for Encodings {
    /// Whether both have the same thresholds.
    fn eq(&self, other: &Self) -> bool {
        self.thresholds == other.thresholds
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Settings, find};

    #[test]
    fn a_threshold_is_given_also_where_it_is_the_default() {
        let mut settings = Settings::default();
        for (name, text) in [
            ("set-max-intset-entries", "512"),
            ("hash-max-ziplist-value", "1kb"),
        ] {
            let (row, _) = find(name).expect("a parameter");
            row.apply(&mut settings, text).expect("a value");
        }
        let given: Vec<_> = settings.encodings.given().collect();
        let expected = [
            ("hash-max-listpack-value", 1024),
            ("set-max-intset-entries", 512),
        ];
        assert_eq!(given, expected);
    }
}
