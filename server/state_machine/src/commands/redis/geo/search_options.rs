//! The arguments of GEOSEARCH, GEOSEARCHSTORE and the older GEORADIUS family.

use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::SortedSetRef;

use super::position::Position;
use super::shape::{Extent, Shape, centroid};
use super::{position, unit_m};
use crate::commands::double::double;
use crate::commands::parse::integer;
use crate::commands::{CommandError, is_option};

const NO_MEMBER: CommandError = CommandError::text("ERR could not decode requested zset member");
const NO_RADIUS: CommandError = CommandError::text("ERR need numeric radius");
const NEGATIVE_RADIUS: CommandError = CommandError::text("ERR radius cannot be negative");
const NO_WIDTH: CommandError = CommandError::text("ERR need numeric width");
const NO_HEIGHT: CommandError = CommandError::text("ERR need numeric height");
const NEGATIVE_BOX: CommandError = CommandError::text("ERR height or width cannot be negative");
const NO_COUNT: CommandError = CommandError::text("ERR COUNT must be > 0");
const ANY_ALONE: CommandError = CommandError::text("ERR the ANY argument requires COUNT argument");
const FEW_CORNERS: CommandError =
    CommandError::text("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
const MANY_CORNERS: CommandError = CommandError::text(
    "ERR GEOSEARCH BYPOLYGON takes at most 10000 vertices; simplify the polygon",
);

/// Maximum number of a polygon's corners. Each place nearby is compared with every edge.
const CORNERS_MAX: usize = 10_000;

/// Syntax of a command. Commands differ in how the shape is given, and whether the result may be
/// stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GeoSyntax {
    /// GEORADIUS: begins with position and radius.
    Radius { stores: bool },
    /// GEORADIUSBYMEMBER: begins with member and radius.
    RadiusByMember { stores: bool },
    /// GEOSEARCH: has only options.
    Search,
    /// GEOSEARCHSTORE: the same options, after the key that stores the result.
    SearchStore,
}

impl GeoSyntax {
    fn is_search(self) -> bool {
        matches!(self, Self::Search | Self::SearchStore)
    }

    /// Whether the options STORE and STOREDIST, which take a key, are allowed.
    fn has_store_option(self) -> bool {
        matches!(
            self,
            Self::Radius { stores: true } | Self::RadiusByMember { stores: true }
        )
    }
}

/// Order of the places found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GeoOrder {
    None,
    Nearest,
    Farthest,
}

/// Key that stores the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target<'a> {
    pub(super) key: &'a [u8],
    /// True if distances are stored as scores, instead of the places' own scores.
    pub(super) distances: bool,
}

/// Center of the search.
#[derive(Clone, Copy, Debug, PartialEq)]
enum GeoCenter {
    Position(Position),
    /// Position of a member; `None` if the set does not exist.
    Member(Option<Position>),
}

/// A parsed search request.
pub(super) struct GeoRequest<'a> {
    level: Level,
    origin: Option<GeoCenter>,
    extent: Option<Extent>,
    /// Length of the request's unit in meters.
    pub(super) unit_m: f64,
    pub(super) order: GeoOrder,
    /// Maximum number of places; 0 for all.
    pub(super) count: usize,
    /// True if any places are acceptable, not only the nearest.
    pub(super) any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_position: bool,
    pub(super) target: Option<Target<'a>>,
}

impl<'a> GeoRequest<'a> {
    /// Parses the arguments; `set` is the set to search.
    pub(super) fn parse(
        args: Args<'a>,
        form: GeoSyntax,
        set: Option<SortedSetRef<'_>>,
        level: Level,
    ) -> Result<Self, CommandError> {
        let mut request = Self {
            level,
            origin: None,
            extent: None,
            unit_m: 1.0,
            order: GeoOrder::None,
            count: 0,
            any: false,
            with_distance: false,
            with_hash: false,
            with_position: false,
            target: None,
        };
        let mut at = match form {
            GeoSyntax::Radius { .. } => {
                request.origin = Some(GeoCenter::Position(position(args, 2)?));
                request.set_radius(args, 4)?;
                6
            }
            GeoSyntax::RadiusByMember { .. } => {
                request.set_member(set, args.arg(2))?;
                // Redis does not check the radius if there is nothing to search.
                if set.is_some() {
                    request.set_radius(args, 3)?;
                }
                5
            }
            GeoSyntax::Search => 2,
            GeoSyntax::SearchStore => {
                request.target = Some(Target {
                    key: args.arg(1),
                    distances: false,
                });
                3
            }
        };
        while at < args.len() {
            at += request.option(args, at, form, set)?;
        }
        request.check(args, form)?;
        Ok(request)
    }

    /// Returns the shape; `None` if there is nothing to search.
    pub(super) fn shape(&self) -> Option<Shape> {
        let center = match self.origin? {
            GeoCenter::Position(center) => center,
            GeoCenter::Member(center) => center?,
        };
        Some(Shape {
            center,
            extent: self.extent.clone()?,
        })
    }

    /// Parses the option at `at` and returns its number of arguments.
    fn option(
        &mut self,
        args: Args<'a>,
        at: usize,
        form: GeoSyntax,
        set: Option<SortedSetRef<'_>>,
    ) -> Result<usize, CommandError> {
        let behind = args.len() - at - 1;
        let is = |option| is_option(args, at, option);
        match () {
            () if is("withdist") => self.with_distance = true,
            () if is("withhash") => self.with_hash = true,
            () if is("withcoord") => self.with_position = true,
            () if is("any") => self.any = true,
            () if is("asc") => self.order = GeoOrder::Nearest,
            () if is("desc") => self.order = GeoOrder::Farthest,
            () if is("count") && behind >= 1 => {
                let count = integer(args.arg(at + 1))?;
                self.count = usize::try_from(count).unwrap_or(0);
                if self.count == 0 {
                    return Err(NO_COUNT);
                }
                return Ok(2);
            }
            () if form.has_store_option() && behind >= 1 && (is("store") || is("storedist")) => {
                self.target = Some(Target {
                    key: args.arg(at + 1),
                    distances: is("storedist"),
                });
                return Ok(2);
            }
            () if form == GeoSyntax::SearchStore && is("storedist") => {
                self.target = self.target.map(|target| Target {
                    distances: true,
                    ..target
                });
            }
            () if form.is_search() => return self.shape_option(args, at, set),
            () => return Err(CommandError::Syntax),
        }
        Ok(1)
    }

    fn shape_option(
        &mut self,
        args: Args<'a>,
        at: usize,
        set: Option<SortedSetRef<'_>>,
    ) -> Result<usize, CommandError> {
        let behind = args.len() - at - 1;
        let is = |option| is_option(args, at, option);
        let is_around_member = matches!(self.origin, Some(GeoCenter::Member(_)));
        let is_around_position = matches!(self.origin, Some(GeoCenter::Position(_)));
        let is_box = matches!(self.extent, Some(Extent::Box { .. }));
        let is_circle = matches!(self.extent, Some(Extent::Radius(_)));
        let is_first = self.origin.is_none() && self.extent.is_none();
        match () {
            () if matches!(self.extent, Some(Extent::Polygon(_))) => Err(CommandError::Syntax),
            () if is("bypolygon")
                && behind >= 2
                && is_first
                && self.level.has(Feature::REDIS_8_REPLIES) =>
            {
                self.set_polygon(args, at + 1)
            }
            () if is("frommember") && behind >= 1 && !is_around_position => {
                self.set_member(set, args.arg(at + 1))?;
                Ok(2)
            }
            () if is("fromlonlat") && behind >= 2 && !is_around_member => {
                self.origin = Some(GeoCenter::Position(position(args, at + 1)?));
                Ok(3)
            }
            () if is("byradius") && behind >= 2 && !is_box => {
                self.set_radius(args, at + 1)?;
                Ok(3)
            }
            () if is("bybox") && behind >= 3 && !is_circle => {
                self.set_box(args, at + 1)?;
                Ok(4)
            }
            () => Err(CommandError::Syntax),
        }
    }

    fn set_member(
        &mut self,
        set: Option<SortedSetRef<'_>>,
        member: &[u8],
    ) -> Result<(), CommandError> {
        let center = match set {
            Some(set) => Some(Position::of_score(set.score(member).ok_or(NO_MEMBER)?)),
            None => None,
        };
        self.origin = Some(GeoCenter::Member(center));
        Ok(())
    }

    /// Parses radius and unit, starting at argument `at`.
    fn set_radius(&mut self, args: Args<'_>, at: usize) -> Result<(), CommandError> {
        let radius = double(args.arg(at)).map_err(|_| NO_RADIUS)?;
        if radius < 0.0 {
            return Err(NEGATIVE_RADIUS);
        }
        self.unit_m = unit_m(args, at + 1)?;
        self.extent = Some(Extent::Radius(radius * self.unit_m));
        Ok(())
    }

    /// Parses width, height and unit, starting at argument `at`.
    fn set_box(&mut self, args: Args<'_>, at: usize) -> Result<(), CommandError> {
        let width = double(args.arg(at)).map_err(|_| NO_WIDTH)?;
        let height = double(args.arg(at + 1)).map_err(|_| NO_HEIGHT)?;
        if width < 0.0 || height < 0.0 {
            return Err(NEGATIVE_BOX);
        }
        self.unit_m = unit_m(args, at + 2)?;
        self.extent = Some(Extent::Box {
            width_m: width * self.unit_m,
            height_m: height * self.unit_m,
        });
        Ok(())
    }

    /// Parses the number of corners at `at`, and the corners. Returns the length of the option.
    fn set_polygon(&mut self, args: Args<'_>, at: usize) -> Result<usize, CommandError> {
        let count = integer(args.arg(at))
            .map_err(|_| CommandError::text("ERR invalid number of vertices"))?;
        let count = usize::try_from(count).ok();
        let count = count.filter(|count| (3..=(args.len() - at - 1) / 2).contains(count));
        let count = count.ok_or(FEW_CORNERS)?;
        if count > CORNERS_MAX {
            return Err(MANY_CORNERS);
        }
        let corners = (0..count).map(|corner| position(args, at + 1 + 2 * corner));
        let corners = corners.collect::<Result<Vec<_>, _>>()?;
        self.origin = Some(GeoCenter::Position(centroid(&corners)));
        self.extent = Some(Extent::Polygon(corners));
        Ok(2 + 2 * count)
    }

    fn check(&self, args: Args<'_>, form: GeoSyntax) -> Result<(), CommandError> {
        if self.target.is_some() && (self.with_distance || self.with_hash || self.with_position) {
            let what = match form {
                GeoSyntax::SearchStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            return Err(CommandError::composed(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let name = String::from_utf8_lossy(args.arg(0));
        if form.is_search() && self.origin.is_none() {
            return Err(CommandError::composed(format!(
                "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            )));
        }
        if form.is_search() && self.extent.is_none() {
            return Err(CommandError::composed(format!(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            )));
        }
        if self.any && self.count == 0 {
            return Err(ANY_ALONE);
        }
        Ok(())
    }
}
