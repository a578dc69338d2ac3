//! Scripts that move items among sets, most of which are too large to be lent.
//!
//! One more set, the *catalog*, has all items. A move may rename its item, in the catalog too, so
//! they differ if two groups act on different runs of a script. A move that finds no catalog creates
//! all items, so flushes and lost writes break nothing.

use bailiwick_harness::client::Value;
use fastrand::Rng;

use super::{Job, Purpose, Request, line, script, some_of};

/// A set begins above 4 KiB, and falls below when it has lost a few.
const ITEMS_PER_SET: usize = 16;

/// The arguments: the form, [`ITEMS_PER_SET`], the catalog, source, destination, and other sets.
const MOVE: &str = "local form, count, catalog, from, to = unpack(ARGV) \
    if redis.call('EXISTS', catalog) == 0 then for set = 4, #ARGV do \
        local items = {} \
        for i = 1, tonumber(count) do items[i] = (set * 100 + i) .. string.rep('.', 297) end \
        redis.call('SADD', ARGV[set], unpack(items)) redis.call('SADD', catalog, unpack(items)) \
    end end \
    local old = redis.call(form == 'unchanged' and 'SRANDMEMBER' or 'SPOP', from) \
    if not old then return 1 end \
    if form == 'unchanged' then return redis.call('SMOVE', from, to, old) end \
    local stamp = form == 'timed' and table.concat(redis.call('TIME')) or redis.call('SCARD', to) \
    local new = string.sub(old, 1, 300) .. stamp \
    return redis.call('SREM', catalog, old) * redis.call('SADD', catalog, new) \
        * redis.call('SADD', to, new)";

/// Returns 1 if the sets that match a pattern have as many items as the catalog.
const COUNT: &str = "local left = redis.call('SCARD', KEYS[1]) \
    for _, key in ipairs(redis.call('KEYS', ARGV[1])) do left = left - redis.call('SCARD', key) end \
    return left + 1";

pub(super) struct Stocks {
    catalog: String,
    sets: Vec<String>,
    /// Matches exactly the sets; `None` if scripts must not list keys.
    pattern: Option<String>,
}

impl Stocks {
    pub(super) fn new(homes: &[&str], home_pattern: Option<&str>) -> Self {
        let set = |home: &str| format!("{home}stock");
        Self {
            catalog: format!("{}catalog", homes[0]),
            sets: homes.iter().copied().map(set).collect(),
            pattern: home_pattern.map(set),
        }
    }

    pub(super) fn job(&self, rng: &mut Rng) -> Job {
        let call = match (rng.u32(..12), &self.pattern) {
            (0 | 1, _) => return self.inventory(),
            (2, Some(pattern)) => line(&["EVAL", COUNT, "1", &self.catalog, pattern]),
            _ => {
                let form = ["unchanged", "counted", "timed"][rng.usize(..3)];
                let mut arguments = line(&[form, &ITEMS_PER_SET.to_string(), &self.catalog]);
                arguments.extend_from_slice(&self.sets);
                rng.shuffle(&mut arguments[3..]);
                script("EVAL", MOVE, some_of(&arguments[2..5], rng), &arguments)
            }
        };
        Job {
            request: Request::Command(call),
            purpose: Purpose::StockScript,
        }
    }

    /// Reads the catalog and all sets, without a script.
    pub(super) fn inventory(&self) -> Job {
        let keys = std::iter::once(&self.catalog).chain(&self.sets);
        Job {
            request: Request::Exec(keys.map(|key| line(&["SMEMBERS", key])).collect()),
            purpose: Purpose::Inventory,
        }
    }
}

pub(super) fn check_inventory(reply: &Value) -> Result<(), String> {
    let all = reply.list();
    if all.is_empty() || !all.iter().all(|it| matches!(it, Value::List(_))) {
        return Err("a step fails".to_owned());
    }
    let (catalog, sets) = all.split_at(1);
    let [listed, found] = [catalog, sets].map(|sets| {
        let mut items = Vec::from_iter(sets.iter().flat_map(Value::list).map(Value::text));
        items.sort();
        items
    });
    match listed == found && [0, sets.len() * ITEMS_PER_SET].contains(&found.len()) {
        true => Ok(()),
        false => Err("items are lost, doubled or unlike the catalog".to_owned()),
    }
}
