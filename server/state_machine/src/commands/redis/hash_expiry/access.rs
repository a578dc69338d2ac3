//! HGETEX, HSETEX and HGETDEL: reading or writing fields together with their expiry or removal.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Expiry, Hash, HashField};

use super::options::{FieldOptions, only_fields};
use super::update::{FieldChoice, update_fields};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_6, ONLY_TIMES, REPEATS_VALUES, WRITE};
use crate::commands::key_change::class;
use crate::commands::redis::hash::{self, write_value};
use crate::commands::{
    Change, Command, EffectRule, Event, Family, Outcome, Pages, Returns, WriteContext, key_uses,
};

const ROW: Family = Family {
    arity: -5,
    flags: WRITE | FAST | LEVEL_6,
    since: "8.0.0",
    complexity: "O(N) where N is the number of fields given",
    ..hash::ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "hgetex",
        flags: ROW.flags | ONLY_TIMES | REPEATS_VALUES,
        summary: "Replies with the values of fields and sets or removes their expiry.",
        syntax: "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
                 PXAT unix-time-milliseconds | PERSIST] <FIELDS numfields field [field ...]>",
        effects: EffectRule::FIELD_TIMES,
        ..ROW.write(Change::Any, Returns::Fields, Pages::COUNTED_FIELDS, hgetex)
    },
    Command {
        name: "hsetex",
        arity: -6,
        flags: ROW.flags | DENYOOM,
        summary: "Gives fields of a hash values and an expiry, on conditions if asked for.",
        syntax: "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | \
                 EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] \
                 <FIELDS numfields field value [field value ...]>",
        key_uses: &[key_uses::UPDATE],
        effects: EffectRule::FIELD_PAIRS,
        event: Event::As("hset"),
        ..ROW.write(Change::Any, Returns::Short, Pages::COUNTED_PAIRS, hsetex)
    },
    Command {
        name: "hgetdel",
        summary: "Replies with the values of fields and removes the fields.",
        syntax: "key <FIELDS numfields field [field ...]>",
        key_uses: &[key_uses::REMOVE],
        effects: EffectRule::FIELD_TIMES,
        ..ROW.write(
            Change::Shrinks,
            Returns::Fields,
            Pages::COUNTED_FIELDS,
            hgetdel,
        )
    },
];

fn hgetex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.peek_object::<Hash>(args.arg(1))?;
    let (options, names) = FieldOptions::parse(args, false, ctx.client_clock())?;
    get_fields(
        ctx,
        args.arg(1),
        names,
        options.expiry.unwrap_or(Expiry::Keep),
        out,
    )
}

fn hgetdel(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.peek_object::<Hash>(args.arg(1))?;
    get_fields(
        ctx,
        args.arg(1),
        only_fields(args)?,
        Expiry::At(ctx.now_ms),
        out,
    )
}

fn get_fields(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    names: Args<'_>,
    expiry: Expiry,
    out: &mut Encoder<'_>,
) -> Outcome {
    out.array(names.len());
    let decide = &mut |field: Option<HashField<'_>>| {
        write_value(field.map(|field| field.value), out);
        match expiry {
            Expiry::At(_) => true,
            Expiry::None => field.is_some_and(|field| field.expires_at_ms.is_some()),
            Expiry::Keep => false,
        }
    };
    update_fields(
        ctx,
        key,
        names,
        expiry.resolve(None),
        FieldChoice::ByValue(decide),
    )
}

fn hsetex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    let (options, pairs) = FieldOptions::parse(args, true, ctx.client_clock())?;
    let names = || pairs.iter().step_by(2);
    ctx.drop_expired_fields(key, names());
    let hash = ctx.peek_object::<Hash>(key)?;
    let exists = |name| hash.is_some_and(|hash| hash.look_up(|hash| hash.get(name).is_some()));
    let is_allowed = options
        .key_exists
        .is_none_or(|wanted| hash.is_some() == wanted)
        && options
            .fields_exist
            .is_none_or(|wanted| names().all(|name| exists(name) == wanted));
    out.integer(is_allowed.into());
    match options.expiry.unwrap_or(Expiry::None) {
        _ if !is_allowed => {}
        Expiry::At(at_ms) if at_ms <= ctx.now_ms => {
            // Subscribers see the fields come and go, as in Redis.
            set_fields(ctx, key, pairs, Expiry::None)?;
            ctx.edit(key, |hash: &mut Hash| {
                ((), names().filter(|name| hash.remove(name)).count() as u64)
            })?;
            ctx.counters
                .key_changes
                .name_last(key, (class::HASH, "hdel"));
        }
        expiry => set_fields(ctx, key, pairs, expiry)?,
    }
    Ok(())
}

fn set_fields(ctx: &mut WriteContext<'_>, key: &[u8], pairs: Args<'_>, expiry: Expiry) -> Outcome {
    let (layout, longest) = (ctx.layout(), pairs.iter().map(<[u8]>::len).max());
    ctx.edit_or_create(key, |hash: &mut Hash| {
        hash.prepare(pairs.len() / 2, longest.unwrap_or(0), &layout);
        for at in (0..pairs.len()).step_by(2) {
            let name = pairs.arg(at);
            let at_ms = match expiry {
                Expiry::Keep => hash
                    .view()
                    .field(name)
                    .and_then(|field| field.expires_at_ms),
                _ => expiry.resolve(None),
            };
            hash.put(HashField::new(name, pairs.arg(at + 1), at_ms), &layout);
        }
        ((), pairs.len() as u64 / 2)
    })?;
    if let Expiry::At(_) = expiry {
        ctx.counters
            .key_changes
            .announce(ctx.database, key, (class::HASH, "hexpire"));
    }
    Ok(())
}
