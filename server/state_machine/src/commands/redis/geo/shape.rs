//! The area of a search: a circle, a box or a polygon, the cells that cover it, and the positions inside.

use super::position::{Area, Cell, LATITUDE_MAX, Position, STEPS_MAX};

/// Half the length of the equator in the Mercator projection, in meters.
const MERCATOR_MAX_M: f64 = 20_037_726.37;

/// Offsets from a cell to itself and its neighbours, as numbers of cells to the east and to the
/// north, in the order in which Redis searches them.
const AROUND: [(i32, i32); 9] = [
    (0, 0),
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];

/// Extent of a search around a place, in meters.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Extent {
    Radius(f64),
    Box {
        width_m: f64,
        height_m: f64,
    },
    /// Its corners. Edges are straight in longitude and latitude, and never cross the 180th
    /// meridian.
    Polygon(Vec<Position>),
}

/// A center and the area around it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Shape {
    pub(super) center: Position,
    pub(super) extent: Extent,
}

impl Shape {
    /// Returns the distance of a position from the center in meters, if the position is inside.
    pub(super) fn distance_m(&self, position: Position) -> Option<f64> {
        match self.extent {
            Extent::Radius(radius_m) => {
                let distance_m = self.center.distance_m(position);
                (distance_m <= radius_m).then_some(distance_m)
            }
            Extent::Box { width_m, height_m } => {
                if position.distance_in_latitude_m(self.center) > height_m / 2.0 {
                    return None;
                }
                let beside = Position {
                    longitude: self.center.longitude,
                    latitude: position.latitude,
                };
                let is_inside = position.distance_m(beside) <= width_m / 2.0;
                is_inside.then(|| self.center.distance_m(position))
            }
            Extent::Polygon(ref corners) => {
                encloses(corners, position).then(|| self.center.distance_m(position))
            }
        }
    }

    /// Returns cells that cover the shape, without duplicates.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let bounds = self.bounds();
        let mut center = Cell::around(self.center, self.steps());
        while center.steps > 1 && !neighbours_cover(center, &bounds) {
            center = Cell::around(self.center, center.steps - 1);
            // Redis widens a circle or a box only once, even if it then misses places.
            if !matches!(self.extent, Extent::Polygon(_)) {
                break;
            }
        }
        let area = center.area();
        let is_needed = |(east, north): (i32, i32)| {
            // The grid has so few cells that a neighbour may be on either side.
            center.steps < 2
                || !((north < 0 && area.latitude.start < bounds.latitude.start)
                    || (north > 0 && area.latitude.end > bounds.latitude.end)
                    || (east < 0 && area.longitude.start < bounds.longitude.start)
                    || (east > 0 && area.longitude.end > bounds.longitude.end))
        };
        let mut cells = Vec::with_capacity(AROUND.len());
        for way in AROUND.into_iter().filter(|&way| is_needed(way)) {
            let cell = center.neighbour(way.0, way.1);
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    fn bounds(&self) -> Area {
        match self.extent {
            Extent::Radius(radius_m) => Area::around(self.center, radius_m, radius_m),
            Extent::Box { width_m, height_m } => {
                Area::around(self.center, width_m / 2.0, height_m / 2.0)
            }
            Extent::Polygon(ref corners) => {
                let span = |of: fn(&Position) -> f64| {
                    let values = corners.iter().map(of);
                    values.clone().fold(f64::MAX, f64::min)..values.fold(f64::MIN, f64::max)
                };
                Area {
                    longitude: span(|corner| corner.longitude),
                    latitude: span(|corner| corner.latitude),
                }
            }
        }
    }

    /// Returns the finest grid in which a cell and its neighbours probably cover the shape.
    fn steps(&self) -> u32 {
        let mut range_m = match self.extent {
            Extent::Radius(radius_m) => radius_m,
            Extent::Box { width_m, height_m } => {
                ((width_m / 2.0) * (width_m / 2.0) + (height_m / 2.0) * (height_m / 2.0)).sqrt()
            }
            Extent::Polygon(_) => {
                let Area {
                    longitude,
                    latitude,
                } = self.bounds();
                let corners = [longitude.start, longitude.end]
                    .into_iter()
                    .flat_map(|longitude| {
                        [latitude.start, latitude.end].map(|latitude| Position {
                            longitude,
                            latitude,
                        })
                    });
                corners
                    .map(|it| self.center.distance_m(it))
                    .fold(0.0, f64::max)
            }
        };
        if range_m == 0.0 {
            return STEPS_MAX;
        }
        let mut steps = -1;
        while range_m < MERCATOR_MAX_M {
            range_m *= 2.0;
            steps += 1;
        }
        // Cells are narrow near the poles.
        let latitude = self.center.latitude.abs();
        steps -= i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
        steps.clamp(1, STEPS_MAX as i32) as u32
    }
}

/// Returns the mean of positions on the sphere, from which the distances in a polygon count.
pub(super) fn centroid(corners: &[Position]) -> Position {
    let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
    for corner in corners {
        let (east, north) = (corner.longitude.to_radians(), corner.latitude.to_radians());
        x += libm::cos(north) * libm::cos(east);
        y += libm::cos(north) * libm::sin(east);
        z += libm::sin(north);
    }
    let latitude = libm::atan2(z, libm::hypot(x, y)).to_degrees();
    Position {
        longitude: libm::atan2(y, x).to_degrees(),
        latitude: latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
    }
}

/// Whether an odd number of a polygon's edges pass east of a position.
fn encloses(corners: &[Position], at: Position) -> bool {
    let edges = corners.iter().zip(corners.iter().cycle().skip(1));
    let passing = edges.filter(|(from, to)| {
        let part = (at.latitude - from.latitude) / (to.latitude - from.latitude);
        (from.latitude > at.latitude) != (to.latitude > at.latitude)
            && at.longitude < from.longitude + part * (to.longitude - from.longitude)
    });
    passing.count() % 2 == 1
}

/// Whether the bounds are within a cell and its neighbours.
fn neighbours_cover(center: Cell, bounds: &Area) -> bool {
    let area = |east, north| center.neighbour(east, north).area();
    area(0, 1).latitude.end >= bounds.latitude.end
        && area(0, -1).latitude.start <= bounds.latitude.start
        && area(1, 0).longitude.end >= bounds.longitude.end
        && area(-1, 0).longitude.start <= bounds.longitude.start
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn position() -> impl Strategy<Value = Position> {
        (-180.0..180.0f64, -85.0..85.0f64).prop_map(|(longitude, latitude)| Position {
            longitude,
            latitude,
        })
    }

    proptest! {
        // Excludes the poles and the 180th meridian, where Redis misses places, too.
        #[test]
        fn whatever_lies_inside_lies_in_a_cell(
            center in (-120.0..120.0f64, -60.0..60.0f64),
            toward in position(),
            part in 0.0..1.0f64,
            size_m in 1.0..2_000_000.0f64,
            is_box: bool,
        ) {
            let center = Position { longitude: center.0, latitude: center.1 };
            let extent = match is_box {
                true => Extent::Box { width_m: size_m, height_m: size_m / 2.0 },
                false => Extent::Radius(size_m),
            };
            let shape = Shape { center, extent };
            let cells = shape.cells();
            let between = |from: f64, to: f64| from + (to - from) * part * part;
            let place = Position {
                longitude: between(center.longitude, toward.longitude),
                latitude: between(center.latitude, toward.latitude),
            };
            if shape.distance_m(place).is_some() {
                let score = place.score();
                let holds = |cell: &Cell| {
                    let (low, high) = cell.scores();
                    (low..high).contains(&score)
                };
                prop_assert_eq!(cells.iter().filter(|cell| holds(cell)).count(), 1);
            }
        }
    }

    proptest! {
        #[test]
        fn the_cells_of_a_polygon_cover_it(
            corners in prop::collection::vec(position(), 3),
            shrink in 0..12i32,
        ) {
            let toward = |from: Position, to: Position, part: f64| Position {
                longitude: from.longitude + (to.longitude - from.longitude) * part,
                latitude: from.latitude + (to.latitude - from.latitude) * part,
            };
            let corners: Vec<_> =
                corners.iter().map(|&it| toward(corners[0], it, 0.5f64.powi(shrink))).collect();
            let inside = toward(toward(corners[0], corners[1], 0.9), corners[2], 0.05);
            let shape = Shape { center: centroid(&corners), extent: Extent::Polygon(corners) };
            prop_assert!(shape.distance_m(inside).is_some());
            let mut scores = shape.cells().into_iter().map(|cell| cell.scores());
            prop_assert!(scores.any(|(low, high)| (low..high).contains(&inside.score())));
        }
    }

    #[test]
    fn a_large_search_looks_into_no_cell_twice() {
        let center = Position {
            longitude: 10.0,
            latitude: 10.0,
        };
        let everything = Shape {
            center,
            extent: Extent::Radius(2e7),
        };
        assert_eq!(everything.cells().len(), 4);
        let nothing = Shape {
            center,
            extent: Extent::Radius(0.0),
        };
        assert!(
            nothing
                .cells()
                .iter()
                .all(|cell| cell.steps >= STEPS_MAX - 1)
        );
    }
}
