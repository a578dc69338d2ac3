//! Dunning's merging t-digest: centroids that are light at both ends of a distribution.
//!
//! Observations are appended, and merged into the centroids when the array is full. A read must
//! not change the digest, so it merges a copy: a [`Distribution`].

mod centroid;
mod distribution;
mod stored;

pub use distribution::Distribution;

use bailiwick_tree::PageNeeds;

use crate::pages::Pages;
use crate::room::{Refusal, Room, require};
use centroid::Centroid;

/// Every read may have to sort six times as many nodes.
const MAX_COMPRESSION: u64 = 100_000;
/// The highest count that a reply can hold, and that stays so as a double in a dump.
const MAX_WEIGHT: u64 = (1 << 63) - (1 << 10);
/// Number of nodes that one union may sort, since a short request can name a source many times.
const MAX_UNION_NODES: usize = 1 << 24;

/// A run of centroids in the array.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nodes {
    pub count: usize,
    /// Number of observations in them.
    pub weight: u64,
}

/// A summary of numbers from which quantiles can be estimated.
///
/// Invariants: `merged.count + unmerged.count <= capacity()`; `observations() <= MAX_WEIGHT`.
#[derive(Clone, Debug)]
pub struct TDigest {
    compression: u64,
    min: f64,
    max: f64,
    merged: Nodes,
    unmerged: Nodes,
    compressions: u64,
    nodes: Pages,
}

impl TDigest {
    /// Creates an empty digest. A higher compression keeps more centroids.
    pub fn new(compression: u64, room: &mut Room) -> Result<Self, Refusal> {
        require(compression > 0)?;
        if compression > MAX_COMPRESSION {
            return Err(Refusal::TooLarge);
        }
        let bytes = room.take(0, (6 * compression + 10) * Centroid::BYTES as u64)?;
        Ok(Self::empty(compression, bytes))
    }

    /// Creates a digest of the observations of others.
    pub fn union(compression: u64, sources: &[&Self], room: &mut Room) -> Result<Self, Refusal> {
        let (mut union, mut sorted) = (Self::new(compression, room)?, 0);
        for source in sources {
            sorted += union.node_count() + source.node_count();
            if sorted > MAX_UNION_NODES {
                return Err(Refusal::TooLarge);
            }
            union.compress();
            source
                .centroids()
                .into_iter()
                .try_for_each(|it| union.push(it))?;
        }
        Ok(union)
    }

    /// Adds a finite number. A refusal may follow a compression.
    pub fn add(&mut self, value: f64) -> Result<(), Refusal> {
        self.push(Centroid {
            mean: value,
            weight: 1,
        })
    }

    /// Forgets all observations.
    pub fn reset(&mut self) {
        *self = Self::empty(self.compression, self.nodes.bytes());
    }

    /// Returns what estimates are made from; `None` without observations.
    #[must_use]
    pub fn distribution(&self) -> Option<Distribution> {
        Distribution::new(&self.centroids(), self.min, self.max)
    }

    /// Adds the pages that estimates and unions read.
    pub fn need_nodes(&self, needs: &mut PageNeeds) {
        self.nodes
            .need(0..self.node_count() * Centroid::BYTES, needs);
    }

    /// Adds the pages that so many calls of [`TDigest::add`] read.
    pub fn need_additions(&self, count: usize, needs: &mut PageNeeds) {
        let end = self.node_count() + count;
        let start = if end < self.capacity() {
            self.node_count()
        } else {
            0
        };
        self.nodes
            .need(start * Centroid::BYTES..end * Centroid::BYTES, needs);
    }

    /// Returns the lowest observation.
    #[must_use]
    pub fn min(&self) -> Option<f64> {
        (self.observations() > 0).then_some(self.min)
    }

    /// Returns the highest observation.
    #[must_use]
    pub fn max(&self) -> Option<f64> {
        (self.observations() > 0).then_some(self.max)
    }

    /// Returns the number of observations.
    #[must_use]
    pub fn observations(&self) -> u64 {
        self.merged.weight.saturating_add(self.unmerged.weight)
    }

    /// Returns the compression that was given to [`TDigest::new`].
    #[must_use]
    pub fn compression(&self) -> u64 {
        self.compression
    }

    /// Returns the number of nodes that the array can hold.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.nodes.bytes() / Centroid::BYTES
    }

    /// Returns the result of the last compression.
    #[must_use]
    pub fn merged(&self) -> Nodes {
        self.merged
    }

    /// Returns what was added since the last compression.
    #[must_use]
    pub fn unmerged(&self) -> Nodes {
        self.unmerged
    }

    /// Returns how often the array was compressed.
    #[must_use]
    pub fn compressions(&self) -> u64 {
        self.compressions
    }

    fn empty(compression: u64, bytes: usize) -> Self {
        Self {
            compression,
            min: f64::MAX,
            max: f64::MIN,
            merged: Nodes::default(),
            unmerged: Nodes::default(),
            compressions: 0,
            nodes: Pages::zeroed(bytes),
        }
    }

    fn node_count(&self) -> usize {
        self.merged.count.saturating_add(self.unmerged.count)
    }

    fn push(&mut self, centroid: Centroid) -> Result<(), Refusal> {
        require(centroid.mean.is_finite())?;
        if self.node_count() + 1 >= self.capacity() {
            self.compress();
        }
        if self.node_count() == self.capacity()
            || centroid.weight > MAX_WEIGHT - self.observations()
        {
            return Err(Refusal::Overflow);
        }
        // `f64::min` leaves it to the machine which of two zeros it returns.
        if centroid.mean < self.min {
            self.min = centroid.mean;
        }
        if centroid.mean > self.max {
            self.max = centroid.mean;
        }
        self.nodes.set_cell(self.node_count(), centroid.encode());
        self.unmerged.count += 1;
        self.unmerged.weight += centroid.weight;
        Ok(())
    }

    fn compress(&mut self) {
        if self.unmerged.count > 0 && self.observations() > 1 {
            self.set_merged(&self.centroids(), self.observations());
            self.compressions = self.compressions.wrapping_add(1);
        }
    }

    fn set_merged(&mut self, centroids: &[Centroid], weight: u64) {
        for (index, centroid) in centroids.iter().enumerate() {
            self.nodes.set_cell(index, centroid.encode());
        }
        let count = centroids.len();
        (self.merged, self.unmerged) = (Nodes { count, weight }, Nodes::default());
    }

    /// Returns the nodes as a compression would leave them.
    fn centroids(&self) -> Vec<Centroid> {
        let mut centroids = Vec::with_capacity(self.node_count());
        self.nodes
            .each_slice(0..self.node_count() * Centroid::BYTES, |slice| {
                centroids.extend(
                    slice
                        .as_chunks()
                        .0
                        .iter()
                        .map(|cell| Centroid::decode(*cell)),
                );
            });
        if self.unmerged.count > 0 {
            centroid::merge(
                &mut centroids,
                self.observations() as f64,
                self.compression as f64,
            );
        }
        centroids
    }
}
