//! Settings whose value is one word out of a few.

use bailiwick_group::group::DirectoryMode;
use bailiwick_state_machine::acl::DefaultChannels;

use super::settings::{
    ClientView, ClusterRedirects, DebugAccess, EvictionPolicy, Fsync, LogFormat, LogLevel,
    PeerEncryption, Storage,
};
use super::value::{Invalid, Kind, Value, choose};

/// The words for the values of a type; `words[i]` stands for `values[i]`.
pub(super) struct Words<T: 'static> {
    pub(super) words: &'static [&'static str],
    pub(super) values: &'static [T],
}

impl<T: Copy + PartialEq> Words<T> {
    /// Returns the vocabulary as a [`Kind`].
    pub(super) const fn kind(&self) -> Kind {
        Kind::Choice(self.words)
    }

    /// Returns the value for a word, in any case.
    pub(super) fn value(&self, text: &str) -> Result<T, Invalid> {
        Ok(self.values[choose(text, self.words)?])
    }

    /// Returns the first word for `value`.
    pub(super) fn word(&self, value: T) -> String {
        let place = self.values.iter().position(|known| *known == value);
        self.words[place.expect("every value has a word")].to_owned()
    }
}

/// A type that has a vocabulary of its own.
pub(super) trait Word: Copy + PartialEq + 'static {
    const WORDS: Words<Self>;
}

impl<T: Word> Value for T {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        T::WORDS.value(text)
    }

    fn show(&self) -> String {
        T::WORDS.word(*self)
    }
}

/// Implements [`Word`] for an enum.
macro_rules! words {
    ($type:ty { $($word:literal => $variant:ident),* $(,)? }) => {
        impl Word for $type {
            const WORDS: $crate::config::words::Words<Self> = $crate::config::words::Words {
                words: &[$($word),*],
                values: &[$(Self::$variant),*],
            };
        }
    };
}
pub(super) use words;

words!(DefaultChannels { "allchannels" => All, "resetchannels" => None });

words!(ClientView { "member" => Member, "standalone" => Standalone, "unified" => Unified });

words!(ClusterRedirects { "yes" => All, "keys" => Keys, "no" => None });

words!(Storage { "disk" => Disk, "tiered" => Tiered, "memory" => Memory });

words!(Fsync { "always" => Always, "interval" => Interval, "never" => Never });

/// Redis's words for the values of [`Fsync`], under `appendfsync`.
pub(super) const APPENDFSYNC: Words<Fsync> = Words {
    words: &["everysec", "always", "no"],
    values: &[Fsync::Interval, Fsync::Always, Fsync::Never],
};

words!(PeerEncryption { "off" => Off, "preferred" => Preferred, "required" => Required });

words!(DirectoryMode { "full" => Full, "partial" => Partial });

words!(DebugAccess { "no" => No, "yes" => Yes, "local" => Local });

words!(EvictionPolicy {
    "volatile-lru" => VolatileLru,
    "volatile-lfu" => VolatileLfu,
    "volatile-random" => VolatileRandom,
    "volatile-ttl" => VolatileTtl,
    "allkeys-lru" => AllkeysLru,
    "allkeys-lfu" => AllkeysLfu,
    "allkeys-random" => AllkeysRandom,
    "noeviction" => NoEviction,
});

words!(LogLevel {
    "error" => Error,
    "warn" => Warn,
    "info" => Info,
    "debug" => Debug,
    "trace" => Trace,
});

/// Redis's words for the values of [`LogLevel`], under `loglevel`. Redis's `debug` is its finest
/// level, so it is our `trace`. Redis has no level for errors alone; that one is shown as
/// `nothing`, the closest that Redis 7.2 has.
pub(super) const LOGLEVEL: Words<LogLevel> = Words {
    words: &["debug", "verbose", "notice", "warning", "nothing"],
    values: &[
        LogLevel::Trace,
        LogLevel::Debug,
        LogLevel::Info,
        LogLevel::Warn,
        LogLevel::Error,
    ],
};

words!(LogFormat { "text" => Text, "json" => Json });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_words_go_there_and_back() {
        for word in APPENDFSYNC.words {
            assert_eq!(APPENDFSYNC.word(APPENDFSYNC.value(word).unwrap()), *word);
        }
        for word in LOGLEVEL.words {
            assert_eq!(LOGLEVEL.word(LOGLEVEL.value(word).unwrap()), *word);
        }
        assert_eq!(APPENDFSYNC.value("EverySec"), Ok(Fsync::Interval));
        assert_eq!(LOGLEVEL.value("notice"), Ok(LogLevel::Info));
    }

    #[test]
    fn every_policy_has_its_word() {
        assert_eq!(EvictionPolicy::WORDS.words.len(), 8);
        assert_eq!(
            EvictionPolicy::parse("allkeys-LFU", &EvictionPolicy::WORDS.kind())
                .unwrap()
                .show(),
            "allkeys-lfu"
        );
        assert!(EvictionPolicy::AllkeysLfu.is_lfu() && !EvictionPolicy::AllkeysLfu.is_volatile());
    }
}
