//! Geospatial commands, whose names begin with GEO.
//!
//! A place is a member of a sorted set whose score encodes its position (`position`), so everything
//! that works on sorted sets works on places. Rows and handlers are in `place` and `search`; the
//! area of a search is a `shape`.

pub(crate) mod pages;
pub(crate) mod place;
mod position;
pub(crate) mod search;
mod search_options;
mod shape;
#[cfg(test)]
mod tests;

use bailiwick_frame::{Args, Encoder, Protocol};

use self::position::Position;
use crate::commands::double::double;
use crate::commands::{Category, CommandError, DEFAULT, Family, Group, Keys, is_option};

const NO_UNIT: CommandError =
    CommandError::text("ERR unsupported unit provided. please use M, KM, FT, MI");

/// Common fields of most rows.
const ROW: Family = Family {
    categories: Category::Geo as u32,
    keys: Keys::FIRST,
    group: Group::Geo,
    since: "3.2.0",
    ..DEFAULT
};

/// Returns the length in meters of the unit in argument `at`.
fn unit_m(args: Args<'_>, at: usize) -> Result<f64, CommandError> {
    match () {
        () if is_option(args, at, "m") => Ok(1.0),
        () if is_option(args, at, "km") => Ok(1000.0),
        () if is_option(args, at, "ft") => Ok(0.3048),
        () if is_option(args, at, "mi") => Ok(1609.34),
        () => Err(NO_UNIT),
    }
}

/// Parses the position in argument `at` and the next one.
fn position(args: Args<'_>, at: usize) -> Result<Position, CommandError> {
    let position = Position {
        longitude: double(args.arg(at))?,
        latitude: double(args.arg(at + 1))?,
    };
    if position.is_valid() {
        return Ok(position);
    }
    Err(CommandError::composed(format!(
        "ERR invalid longitude,latitude pair {:.6},{:.6}",
        position.longitude, position.latitude
    )))
}

/// Writes a distance: a string with four decimal places, whatever the protocol.
fn write_distance(distance: f64, out: &mut Encoder<'_>) {
    // Rounds before printing, so that exact halves go to the even digit.
    let rounded = (distance * 10_000.0).round_ties_even() / 10_000.0;
    out.bulk_display(format_args!("{rounded:.4}"));
}

/// Writes longitude and latitude with up to seventeen decimal places.
fn write_position(position: Position, out: &mut Encoder<'_>) {
    out.array(2);
    for coordinate in [position.longitude, position.latitude] {
        let text = format!("{coordinate:.17}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        match out.protocol() {
            Protocol::Resp2 => out.bulk(text.as_bytes()),
            Protocol::Resp3 => {
                out.raw(b",");
                out.raw(text.as_bytes());
                out.raw(b"\r\n");
            }
        }
    }
}
