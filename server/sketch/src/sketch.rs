//! [`Sketch`]: a value of any of the five kinds.

use crate::bloom::{Bloom, FilledLayer};
use crate::count_min::CountMin;
use crate::cuckoo::Cuckoo;
use crate::format::{PartSink, PartSource, Stored};
use crate::pages::Pages;
use crate::room::{Refusal, Room};
use crate::t_digest::TDigest;
use crate::top_k::TopK;

/// One of the types that a [`Sketch`] can hold.
pub trait Kind: Stored + Into<Sketch> {
    /// Redis's name of the type.
    const NAME: &'static str;

    /// Returns the content of a sketch of this kind.
    fn of(sketch: &Sketch) -> Option<&Self>;

    /// The same for editing.
    fn of_mut(sketch: &mut Sketch) -> Option<&mut Self>;
}

/// Defines [`Sketch`] from a table of kinds: our number, and Redis's name and newest encoding.
macro_rules! kinds {
    ($($kind:ident = $number:literal, $name:literal, $version:literal;)*) => {
        /// A probabilistic value. Clones share their pages.
        #[derive(Clone, Debug, Default)]
        pub enum Sketch {
            /// What patches start from. No key holds it.
            #[default]
            Empty,
            $($kind(Box<$kind>),)*
        }

        impl Sketch {
            /// The type names of all kinds.
            pub const NAMES: &[&str] = &[$($name,)* Bloom::VALKEY_NAME];

            /// Creates a sketch whose arrays are zero from [`Sketch::number`] and its header.
            pub fn from_header(number: u8, header: &[u8]) -> Result<Self, Refusal> {
                match number {
                    $($number => $kind::from_header(header, &mut Room::unlimited()).map(Self::from),)*
                    _ => Err(Refusal::Invalid),
                }
            }

            /// Reads a value of Redis with this type and encoding.
            pub fn load(name: &str, version: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
                match (name, version) {
                    (Bloom::VALKEY_NAME, Bloom::VALKEY_VERSION) => Bloom::load_valkey(parts).map(Self::from),
                    $(($name, ..=$version) => $kind::load(version, parts).map(Self::from),)*
                    _ => Err(Refusal::Invalid),
                }
            }

            /// Returns the number of the kind in checkpoints and patches.
            #[must_use]
            pub fn number(&self) -> u8 {
                match self {
                    Self::Empty => 0,
                    $(Self::$kind(_) => $number,)*
                }
            }

            /// Returns Redis's name of the type.
            #[must_use]
            pub fn type_name(&self) -> &'static str {
                match self {
                    Self::Empty => "none",
                    Self::Bloom(bloom) if bloom.is_valkey() => Bloom::VALKEY_NAME,
                    $(Self::$kind(_) => $name,)*
                }
            }

            /// Returns the version of the encoding that [`Sketch::save`] writes.
            #[must_use]
            pub fn version(&self) -> u16 {
                match self {
                    Self::Empty => 0,
                    Self::Bloom(bloom) if bloom.is_valkey() => Bloom::VALKEY_VERSION,
                    $(Self::$kind(_) => $version,)*
                }
            }

            /// See [`Stored::edit_array`].
            pub fn edit_array<R>(&mut self, number: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
                match self {
                    Self::Empty => panic!("an empty sketch has no arrays"),
                    $(Self::$kind(held) => held.edit_array(number, change),)*
                }
            }

            fn stored(&self) -> Option<&dyn Stored> {
                match self {
                    Self::Empty => None,
                    $(Self::$kind(held) => Some(&**held),)*
                }
            }
        }

        $(impl From<$kind> for Sketch {
            fn from(held: $kind) -> Self {
                Self::$kind(Box::new(held))
            }
        }

        impl Kind for $kind {
            const NAME: &'static str = $name;

            fn of(sketch: &Sketch) -> Option<&Self> {
                match sketch {
                    Sketch::$kind(held) => Some(held),
                    _ => None,
                }
            }

            fn of_mut(sketch: &mut Sketch) -> Option<&mut Self> {
                match sketch {
                    Sketch::$kind(held) => Some(held),
                    _ => None,
                }
            }
        })*
    };
}

kinds! {
    Bloom = 1, "MBbloom--", 4;
    Cuckoo = 2, "MBbloomCF", 4;
    CountMin = 3, "CMSk-TYPE", 0;
    TopK = 4, "TopK-TYPE", 0;
    TDigest = 5, "TDIS-TYPE", 0;
}

impl Sketch {
    /// See [`Stored::header`].
    #[must_use]
    pub fn header(&self) -> Vec<u8> {
        self.stored().map_or_else(Vec::new, Stored::header)
    }

    /// See [`Stored::array`].
    #[must_use]
    pub fn array(&self, number: usize) -> &Pages {
        self.stored().expect("the array exists").array(number)
    }

    /// Returns all arrays in order.
    pub fn arrays(&self) -> impl ExactSizeIterator<Item = &Pages> {
        (0..self.stored().map_or(0, Stored::array_count)).map(|number| self.array(number))
    }

    /// See [`Stored::page_count`].
    #[must_use]
    pub fn page_count(&self) -> usize {
        self.stored().map_or(0, Stored::page_count)
    }

    /// See [`Stored::array_bytes`].
    #[must_use]
    pub fn array_bytes(&self) -> usize {
        self.stored().map_or(0, Stored::array_bytes)
    }

    /// See [`Stored::save`].
    pub fn save(&self, out: &mut dyn PartSink) {
        if let Some(stored) = self.stored() {
            stored.save(out);
        }
    }

    /// Whether it has arrays that cannot go to disk as they are. Constant time.
    #[must_use]
    pub fn needs_conversion(&self) -> bool {
        self.stored().is_some_and(|it| it.array(0).tree().is_none())
    }

    /// Gives its arrays the slower form that can go to disk. Copies only pointers.
    pub fn convert(&mut self) {
        self.edit_arrays(&mut |array| {
            array.convert();
        });
    }

    /// Calls [`Sketch::edit_array`] for each array.
    pub fn edit_arrays(&mut self, change: &mut dyn FnMut(&mut Pages)) {
        for number in 0..self.stored().map_or(0, Stored::array_count) {
            self.edit_array(number, &mut *change);
        }
    }

    /// Returns the memory that the sketch has once all pages that are not on disk are written.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let lists = match self {
            Self::Bloom(bloom) => bloom.array_count() * size_of::<FilledLayer>(),
            Self::Cuckoo(cuckoo) => cuckoo.array_count() * size_of::<Pages>(),
            _ => 0,
        };
        let arrays = self.stored().map_or(0, Stored::array_heap_bytes);
        self.stored().map_or(0, size_of_val) + lists + arrays
    }
}

impl PartialEq for Sketch {
    fn eq(&self, other: &Self) -> bool {
        self.number() == other.number()
            && self.header() == other.header()
            && self.arrays().eq(other.arrays())
    }
}

impl Eq for Sketch {}
