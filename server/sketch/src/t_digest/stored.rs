//! The formats of a t-digest. Redis's holds merged centroids only.

use super::{Centroid, MAX_WEIGHT, TDigest};
use crate::format::{Fields, PartSink, PartSource, Stored, narrow, words};
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

impl Stored for TDigest {
    fn header(&self) -> Vec<u8> {
        words(&[
            self.compression,
            self.min.to_bits(),
            self.max.to_bits(),
            self.merged.count as u64,
            self.merged.weight,
            self.unmerged.count as u64,
            self.unmerged.weight,
            self.compressions,
        ])
    }

    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal> {
        let mut fields = Fields(header);
        let mut digest = Self::new(fields.u64()?, room)?;
        (digest.min, digest.max) = (fields.f64()?, fields.f64()?);
        for nodes in [&mut digest.merged, &mut digest.unmerged] {
            (nodes.count, nodes.weight) = (narrow(fields.u64()?)?, fields.u64()?);
        }
        digest.compressions = fields.u64()?;
        fields.end()?;
        digest.checked()
    }

    #[inline]
    fn array_count(&self) -> usize {
        1
    }

    #[inline]
    fn array(&self, _: usize) -> &Pages {
        &self.nodes
    }

    fn edit_array<R>(&mut self, _: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
        change(&mut self.nodes)
    }

    fn save(&self, out: &mut dyn PartSink) {
        let centroids = self.centroids();
        out.double(self.compression as f64);
        out.double(self.min);
        out.double(self.max);
        out.unsigned(self.capacity() as u64);
        out.unsigned(centroids.len() as u64);
        out.unsigned(0);
        out.unsigned(
            self.compressions
                .wrapping_add((self.unmerged.count > 0).into()),
        );
        out.double(self.observations() as f64);
        out.double(0.0);
        centroids.iter().for_each(|it| out.double(it.mean));
        centroids.iter().for_each(|it| out.double(it.weight as f64));
    }

    fn load(_: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let mut digest = Self::new(whole(parts.double()?)?, &mut Room::unlimited())?;
        (digest.min, digest.max) = (parts.double()?, parts.double()?);
        let (capacity, merged, unmerged) =
            (parts.unsigned()?, parts.unsigned()?, parts.unsigned()?);
        require(capacity == digest.capacity() as u64 && merged <= capacity)?;
        digest.compressions = parts.unsigned()?;
        // The sums are rounded, so the weights are added up again.
        let _sums = (whole(parts.double()?)?, whole(parts.double()?)?);
        let centroids = load_centroids(merged, parts)?;
        let weight = centroids
            .iter()
            .map(|it| it.weight)
            .fold(0, u64::saturating_add);
        digest.set_merged(&centroids, weight);
        match (merged, unmerged) {
            (_, 0) => {}
            // Redis neither merges nor dumps a single observation, but it is the minimum.
            (0, 1) => digest.add(digest.min)?,
            _ => return Err(Refusal::Invalid),
        }
        digest.checked()
    }
}

impl TDigest {
    fn checked(self) -> Result<Self, Refusal> {
        require(self.node_count() <= self.capacity() && self.observations() <= MAX_WEIGHT)?;
        require(self.min.is_finite() && self.max.is_finite())?;
        Ok(self)
    }
}

fn load_centroids(count: u64, parts: &mut dyn PartSource) -> Result<Vec<Centroid>, Refusal> {
    let means: Vec<f64> = (0..count)
        .map(|_| parts.double())
        .collect::<Result<_, _>>()?;
    require(means.is_sorted() && means.iter().all(|mean| mean.is_finite()))?;
    let with_weight = |mean| {
        Ok(Centroid {
            mean,
            weight: whole(parts.double()?)?,
        })
    };
    let mut centroids: Vec<_> = means
        .into_iter()
        .map(with_weight)
        .collect::<Result<_, _>>()?;
    // Redis has such a centroid after it has loaded a single observation.
    centroids.retain(|it| it.weight > 0);
    Ok(centroids)
}

fn whole(number: f64) -> Result<u64, Refusal> {
    require(number >= 0.0 && number.fract() == 0.0)?;
    Ok(number as u64)
}
