//! Searches around a place: GEOSEARCH, GEOSEARCHSTORE, and the older GEORADIUS family.

use std::borrow::Cow;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{SortedSet, SortedSetRef};

use super::position::Position;
use super::search_options::{GeoOrder, GeoRequest, GeoSyntax};
use super::{ROW, write_distance, write_position};
use crate::commands::flags::{CLAIMS, DENYOOM, READONLY, WRITE};
use crate::commands::growth::SCORED_BYTES;
use crate::commands::redis::sorted_set::bounds::ScoreRange;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Event, Family, Keys, Outcome, Pages, ReadContext,
    Returns, Split, WriteContext, key_uses,
};

const SEARCH: Family = Family {
    complexity: "O(N+log(M)) where N is the number of places in the cells that cover what is \
                   searched and M the size of the sorted set",
    ..ROW
};

/// A search with a count collects at least this many places between two selections.
const SELECTED_TOGETHER: usize = 4096;

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "geosearch",
        arity: -7,
        flags: READONLY,
        since: "6.2.0",
        summary: "Lists the places in a circle, a box or a polygon.",
        syntax: "key <<FROMMEMBER member | FROMLONLAT longitude latitude> \
                 <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>> \
                 | BYPOLYGON num-vertices longitude latitude longitude latitude \
                 longitude latitude [longitude latitude ...]> \
                 [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]",
        ..SEARCH.read(Returns::Part, Pages::AREA, geosearch)
    },
    Command {
        name: "geosearchstore",
        arity: -8,
        flags: WRITE | DENYOOM | CLAIMS,
        keys: Keys::Range {
            first: 1,
            last: 2,
            step: 1,
        },
        since: "6.2.0",
        summary: "Stores the places in a circle, a box or a polygon.",
        syntax: "destination source <<FROMMEMBER member | FROMLONLAT longitude latitude> \
                 <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>> \
                 | BYPOLYGON num-vertices longitude latitude longitude latitude \
                 longitude latitude [longitude latitude ...]> \
                 [ASC | DESC] [COUNT count [ANY]] [STOREDIST]",
        key_uses: &[key_uses::OVERWRITE, key_uses::READ],
        effects: EffectRule::FIRST_VALUE,
        split: Split::Never,
        ..SEARCH.write(
            Change::Any,
            Returns::Short,
            Pages::STORED_AREA,
            geosearchstore,
        )
    },
    Command {
        name: "georadius",
        arity: -6,
        flags: WRITE | DENYOOM | CLAIMS,
        keys: Keys::Stored { from: 6 },
        summary: "Lists or stores the places within a radius.",
        syntax: "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] \
                 [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
        key_uses: &[key_uses::READ, key_uses::OVERWRITE, key_uses::OVERWRITE],
        effects: EffectRule::STORED_VALUE,
        event: Event::As("georadiusstore"),
        split: Split::Never,
        ..SEARCH.write(Change::Any, Returns::Part, Pages::RADIUS, georadius)
    },
    Command {
        name: "georadius_ro",
        arity: -6,
        flags: READONLY,
        since: "3.2.10",
        summary: "Lists the places within a radius.",
        syntax: "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] \
                 [WITHHASH] [COUNT count [ANY]] [ASC | DESC]",
        ..SEARCH.read(Returns::Part, Pages::RADIUS, georadius_ro)
    },
    Command {
        name: "georadiusbymember",
        arity: -5,
        flags: WRITE | DENYOOM | CLAIMS,
        keys: Keys::Stored { from: 5 },
        summary: "Lists or stores the places within a radius around a member.",
        syntax: "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
                 [COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
        key_uses: &[key_uses::READ, key_uses::OVERWRITE, key_uses::OVERWRITE],
        effects: EffectRule::STORED_VALUE,
        event: Event::As("georadiusstore"),
        split: Split::Never,
        ..SEARCH.write(
            Change::Any,
            Returns::Part,
            Pages::MEMBER_RADIUS,
            georadiusbymember,
        )
    },
    Command {
        name: "georadiusbymember_ro",
        arity: -5,
        flags: READONLY,
        since: "3.2.10",
        summary: "Lists the places within a radius around a member.",
        syntax: "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
                 [COUNT count [ANY]] [ASC | DESC]",
        ..SEARCH.read(Returns::Part, Pages::MEMBER_RADIUS, georadiusbymember_ro)
    },
];

fn geosearch(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, GeoSyntax::Search, out)
}

fn geosearchstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list_or_store(ctx, args, GeoSyntax::SearchStore, out)
}

fn georadius(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list_or_store(ctx, args, GeoSyntax::Radius { stores: true }, out)
}

fn georadius_ro(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, GeoSyntax::Radius { stores: false }, out)
}

fn georadiusbymember(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list_or_store(ctx, args, GeoSyntax::RadiusByMember { stores: true }, out)
}

fn georadiusbymember_ro(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, GeoSyntax::RadiusByMember { stores: false }, out)
}

fn list(ctx: &ReadContext<'_>, args: Args<'_>, form: GeoSyntax, out: &mut Encoder<'_>) -> Outcome {
    let (request, found) = search(ctx, args, form)?;
    write_found(&request, &found, out);
    Ok(())
}

fn list_or_store(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    form: GeoSyntax,
    out: &mut Encoder<'_>,
) -> Outcome {
    let reader = ctx.reader();
    let (request, found) = search(&reader, args, form)?;
    let Some(target) = request.target else {
        write_found(&request, &found, out);
        return Ok(());
    };
    let longest = found.iter().map(|found| found.member.len()).max();
    let (len, layout) = (found.len(), ctx.layout());
    let bytes = found.iter().map(|it| it.member.len() + SCORED_BYTES).sum();
    if !ctx.tally().add(bytes) {
        return Err(CommandError::NoRoom);
    }
    let mut stored = SortedSet::expecting(len, longest.unwrap_or(0), &layout);
    for found in &found {
        let score = if target.distances {
            found.distance_m / request.unit_m
        } else {
            found.score
        };
        stored.set(&found.member, score, &layout);
    }
    ctx.claim(bytes)?;
    ctx.store(target.key, stored);
    out.integer(len as i64);
    Ok(())
}

/// A place within the shape.
struct GeoMatch<'a> {
    member: Cow<'a, [u8]>,
    score: f64,
    position: Position,
    distance_m: f64,
}

/// Parses a request and finds the places that it asks for.
fn search<'a, 's>(
    ctx: &ReadContext<'s>,
    args: Args<'a>,
    form: GeoSyntax,
) -> Result<(GeoRequest<'a>, Vec<GeoMatch<'s>>), CommandError> {
    let source = if form == GeoSyntax::SearchStore { 2 } else { 1 };
    let set = ctx.object::<SortedSet>(args.arg(source))?;
    let request = GeoRequest::parse(args, form, set, ctx.level)?;
    let mut found = match set {
        Some(set) => find(set, &request),
        None => Vec::new(),
    };
    select(&request, &mut found);
    Ok((request, found))
}

/// Sorts the places, and keeps as many as are asked for.
fn select(request: &GeoRequest<'_>, found: &mut Vec<GeoMatch<'_>>) {
    let order = match request.order {
        // The nearest places are returned, so they must be sorted.
        GeoOrder::None if request.count > 0 && !request.any => GeoOrder::Nearest,
        order => order,
    };
    match order {
        GeoOrder::None => {}
        GeoOrder::Nearest => found.sort_by(|one, next| one.distance_m.total_cmp(&next.distance_m)),
        GeoOrder::Farthest => found.sort_by(|one, next| next.distance_m.total_cmp(&one.distance_m)),
    }
    if request.count > 0 {
        found.truncate(request.count);
    }
}

fn find<'s>(set: SortedSetRef<'s>, request: &GeoRequest<'_>) -> Vec<GeoMatch<'s>> {
    let mut found = Vec::new();
    let Some(shape) = request.shape() else {
        return found;
    };
    let mut add = |member: Cow<'s, [u8]>, score| {
        let position = Position::of_score(score);
        if let Some(distance_m) = shape.distance_m(position) {
            found.push(GeoMatch {
                member,
                score,
                position,
                distance_m,
            });
            // The places within the shape may not fit into memory.
            if request.count > 0 && found.len() / 2 >= request.count.max(SELECTED_TOGETHER) {
                select(request, &mut found);
            }
        }
        !request.any || found.len() < request.count
    };
    for cell in shape.cells() {
        let (low, high) = cell.scores();
        let ranks = ScoreRange::below(low, high).ranks(set);
        let wants_more = match set.pages() {
            Some(_) => set.visit_ranks(ranks, false, |it| add(Cow::Owned(it.0.to_vec()), it.1)),
            None => set
                .walk(ranks, false)
                .all(|it| add(Cow::Borrowed(it.0), it.1)),
        };
        if !wants_more {
            break;
        }
    }
    found
}

fn write_found(request: &GeoRequest<'_>, found: &[GeoMatch<'_>], out: &mut Encoder<'_>) {
    let details = [
        request.with_distance,
        request.with_hash,
        request.with_position,
    ];
    let details = details.into_iter().filter(|&wanted| wanted).count();
    out.array(found.len());
    for found in found {
        if details > 0 {
            out.array(details + 1);
        }
        out.bulk(&found.member);
        if request.with_distance {
            write_distance(found.distance_m / request.unit_m, out);
        }
        if request.with_hash {
            out.integer(found.score as i64);
        }
        if request.with_position {
            write_position(found.position, out);
        }
    }
}
