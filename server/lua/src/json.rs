//! The library `cjson`: JSON as Redis's scripts know it.
//!
//! Settings such as `encode_max_depth` last for one script, so that no script depends on earlier
//! ones.
//!
//! An empty table is encoded as an object. Since level 7, a table whose metatable has
//! [`ARRAY_MARK`] is an array, and `decode_array_with_array_mt` makes `decode` mark its arrays.

mod decode;
mod encode;
mod scan;

use bailiwick_ids::{Feature, Level};
use mlua::{Function, Lua, MultiValue, Table, Value};

use super::stack::on_stack;
use super::value::{Arguments, Fail, Returns, bad_argument, function, one, type_name};
use super::{bounds, current};

/// Maximum nesting depth regardless of settings, since each level uses the thread's stack.
const MAX_DEPTH: i32 = 1000;

/// The field of a metatable that marks arrays. In the registry, it names the metatable of decoded
/// arrays.
const ARRAY_MARK: &str = "__is_cjson_array";

/// Settings that a script can change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Config {
    /// A table with gaps becomes an object, not an error.
    sparse_convert: bool,
    /// A table is sparse if its last index exceeds this multiple of its number of elements...
    sparse_ratio: i32,
    /// ... and greater than this.
    sparse_safe: i32,
    encode_depth: i32,
    decode_depth: i32,
    /// Significant digits of numbers.
    precision: i32,
    encode_invalid: Invalid,
    decode_invalid: bool,
    keeps_buffer: bool,
    /// Decoded arrays get a metatable, so that they are encoded as arrays even if empty.
    marks_arrays: bool,
}

/// Treatment of numbers that JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Invalid {
    Refused,
    Kept,
    Null,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth: 1000,
            decode_depth: 1000,
            precision: 14,
            encode_invalid: Invalid::Refused,
            decode_invalid: true,
            keeps_buffer: true,
            marks_arrays: false,
        }
    }
}

/// The settings of the library and of the instances made by `new`, by number.
pub(super) type Configs = Vec<Config>;

/// Additional cost of `new`.
const NEW_STEPS: u64 = 1000;

/// A function of the library with the number of its settings.
type JsonFunction = fn(&Lua, &Arguments, usize) -> Returns;

/// The settings of an instance.
fn config_of(which: usize) -> Config {
    current::with(|running| running.json.get(which).copied().unwrap_or_default())
}

fn with_config<R>(which: usize, f: impl FnOnce(&mut Config) -> R) -> R {
    current::with(|running| {
        let configs = &mut running.json;
        if configs.len() <= which {
            configs.resize_with(which + 1, Config::default);
        }
        f(&mut configs[which])
    })
}

const FUNCTIONS: &[(&str, JsonFunction)] = &[
    ("encode", encode),
    ("decode", decode),
    ("encode_sparse_array", sparse_array),
    ("encode_max_depth", |lua, arguments, which| {
        let range = ("encode_max_depth", 1, i32::MAX);
        limit(lua, arguments, which, range, |config| {
            &mut config.encode_depth
        })
    }),
    ("decode_max_depth", |lua, arguments, which| {
        let range = ("decode_max_depth", 1, i32::MAX);
        limit(lua, arguments, which, range, |config| {
            &mut config.decode_depth
        })
    }),
    ("encode_number_precision", |lua, arguments, which| {
        let range = ("encode_number_precision", 1, 16);
        limit(lua, arguments, which, range, |config| &mut config.precision)
    }),
    ("encode_invalid_numbers", encode_invalid),
    ("decode_invalid_numbers", |lua, arguments, which| {
        switch(lua, arguments, which, "decode_invalid_numbers", |config| {
            &mut config.decode_invalid
        })
    }),
    // There is no buffer to keep; the setting is remembered.
    ("encode_keep_buffer", |lua, arguments, which| {
        switch(lua, arguments, which, "encode_keep_buffer", |config| {
            &mut config.keeps_buffer
        })
    }),
];

const FUNCTIONS_SINCE_V7: &[(&str, JsonFunction)] =
    &[("decode_array_with_array_mt", |lua, arguments, which| {
        let name = "decode_array_with_array_mt";
        switch(lua, arguments, which, name, |config| {
            &mut config.marks_arrays
        })
    })];

/// `cjson`.
pub(super) fn library(lua: &Lua, level: Level) -> mlua::Result<Table> {
    let table = module(lua, 0, level)?;
    if level.has(Feature::SCRIPT_API_7_2) {
        table.raw_set("new", function(lua, |lua, _| new(lua))?)?;
    }
    Ok(table)
}

/// Adds the function with which the prelude makes the metatable of decoded arrays. Its argument
/// returns the read-only stand-in of a table.
pub(super) fn add_base(lua: &Lua, base: &Table) -> mlua::Result<()> {
    let mark_arrays = lua.create_function(|lua, protect: Function| {
        let metatable: Table = protect.call(lua.create_table_from([(ARRAY_MARK, true)])?)?;
        lua.set_named_registry_value(ARRAY_MARK, metatable)
    })?;
    base.raw_set("mark_arrays", mark_arrays)
}

fn level() -> Level {
    current::with(|running| running.level)
}

/// Creates another instance of the library, with default settings.
fn new(lua: &Lua) -> Returns {
    let which = current::with(|running| {
        running.charge(NEW_STEPS);
        running.json.len().max(1)
    });
    with_config(which, |_| ());
    let table = module(lua, which, level())?;
    table.raw_set("new", function(lua, |lua, _| new(lua))?)?;
    one(lua, table)
}

fn module(lua: &Lua, which: usize, level: Level) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let added = FUNCTIONS_SINCE_V7
        .iter()
        .filter(|_| level.has(Feature::SCRIPT_API_8));
    for (name, run) in FUNCTIONS.iter().chain(added) {
        let run = function(lua, move |lua, arguments| run(lua, arguments, which))?;
        table.raw_set(*name, run)?;
    }
    table.raw_set("null", Value::NULL)?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}

fn encode(lua: &Lua, arguments: &Arguments, which: usize) -> Returns {
    let (1, Some(value)) = (arguments.len(), arguments.get(0)) else {
        return Err(bad_argument(0, "encode", "expected 1 argument"));
    };
    let config = config_of(which);
    on_stack(lua, value, |stack| encode::encode(stack, &config))
}

fn decode(lua: &Lua, arguments: &Arguments, which: usize) -> Returns {
    if arguments.len() != 1 {
        return Err(bad_argument(0, "decode", "expected 1 argument"));
    }
    let text = arguments.string(lua, 0, "decode")?;
    bounds::reading(text.as_bytes().len())?;
    let config = config_of(which);
    let text = text.as_bytes();
    on_stack(lua, (), |stack| decode::decode(stack, &text, &config))
}

/// Argument `at` as an integer of a range, if it is there and not nil.
fn integer(
    lua: &Lua,
    arguments: &Arguments,
    at: usize,
    name: &str,
    range: std::ops::RangeInclusive<i32>,
) -> Result<Option<i32>, Fail> {
    if matches!(arguments.get(at), None | Some(Value::Nil)) {
        return Ok(None);
    }
    let number = arguments.number(lua, at, name)?;
    let (start, end) = (*range.start(), *range.end());
    let is_no_number = number.is_nan() && level().has(Feature::SCRIPT_API_8);
    if is_no_number || number < f64::from(start) || number > f64::from(end) {
        let what = format!("expected integer between {start} and {end}");
        return Err(bad_argument(at, name, &what));
    }
    Ok(Some(number as i32))
}

/// Argument `at` as true or false, if it is there and not nil.
fn boolean(arguments: &Arguments, at: usize, name: &str) -> Result<Option<bool>, Fail> {
    match arguments.get(at) {
        None | Some(Value::Nil) => Ok(None),
        Some(Value::Boolean(value)) => Ok(Some(*value)),
        Some(Value::String(text)) => match &*text.as_bytes() {
            b"on" => Ok(Some(true)),
            b"off" => Ok(Some(false)),
            text => {
                let text = String::from_utf8_lossy(text);
                Err(bad_argument(at, name, &format!("invalid option '{text}'")))
            }
        },
        Some(value) => {
            let what = format!("string expected, got {}", type_name(value));
            Err(bad_argument(at, name, &what))
        }
    }
}

fn too_many(arguments: &Arguments, max: usize) -> Result<(), Fail> {
    if arguments.len() > max {
        return Err(Fail::from("found too many arguments"));
    }
    Ok(())
}

fn limit(
    lua: &Lua,
    arguments: &Arguments,
    which: usize,
    (name, min, max): (&str, i32, i32),
    setting: fn(&mut Config) -> &mut i32,
) -> Returns {
    too_many(arguments, 1)?;
    let given = integer(lua, arguments, 0, name, min..=max)?;
    let value = with_config(which, |config| {
        let setting = setting(config);
        *setting = given.unwrap_or(*setting);
        *setting
    });
    one(lua, value)
}

fn sparse_array(lua: &Lua, arguments: &Arguments, which: usize) -> Returns {
    const NAME: &str = "encode_sparse_array";
    too_many(arguments, 3)?;
    let convert = boolean(arguments, 0, NAME)?;
    let ratio = integer(lua, arguments, 1, NAME, 0..=i32::MAX)?;
    let safe = integer(lua, arguments, 2, NAME, 0..=i32::MAX)?;
    let (convert, ratio, safe) = with_config(which, |config| {
        config.sparse_convert = convert.unwrap_or(config.sparse_convert);
        config.sparse_ratio = ratio.unwrap_or(config.sparse_ratio);
        config.sparse_safe = safe.unwrap_or(config.sparse_safe);
        (
            config.sparse_convert,
            config.sparse_ratio,
            config.sparse_safe,
        )
    });
    Ok(MultiValue::from_vec(vec![
        Value::Boolean(convert),
        Value::Number(ratio.into()),
        Value::Number(safe.into()),
    ]))
}

fn encode_invalid(lua: &Lua, arguments: &Arguments, which: usize) -> Returns {
    too_many(arguments, 1)?;
    let given = match arguments.get(0) {
        Some(Value::String(text)) if *text.as_bytes() == *b"null" => Some(Invalid::Null),
        _ => boolean(arguments, 0, "encode_invalid_numbers")?.map(|kept| {
            if kept {
                Invalid::Kept
            } else {
                Invalid::Refused
            }
        }),
    };
    let invalid = with_config(which, |config| {
        config.encode_invalid = given.unwrap_or(config.encode_invalid);
        config.encode_invalid
    });
    match invalid {
        Invalid::Refused => one(lua, false),
        Invalid::Kept => one(lua, true),
        Invalid::Null => one(lua, "null"),
    }
}

/// Sets a setting that is on or off, and returns it.
fn switch(
    lua: &Lua,
    arguments: &Arguments,
    which: usize,
    name: &str,
    setting: fn(&mut Config) -> &mut bool,
) -> Returns {
    too_many(arguments, 1)?;
    let given = boolean(arguments, 0, name)?;
    let value = with_config(which, |config| {
        let setting = setting(config);
        *setting = given.unwrap_or(*setting);
        *setting
    });
    one(lua, value)
}
