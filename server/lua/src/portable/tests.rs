//! Tests of both kinds of states, which take turns on one thread.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Level;
use sha1::{Digest, Sha1};

use crate::raw::table_header;
use crate::{
    Call, Finish, Job, LogPermission, LuaMemory, RunSetup, ScriptHost, ScriptSource, SourceKind,
    layout, release_lua_states, run,
};

struct NoHost;

impl ScriptHost for NoHost {
    fn call(&mut self, _: Args<'_>, _: Protocol, _: &mut Vec<u8>) -> Option<u64> {
        None
    }

    fn permits(&self, _: Args<'_>) -> Option<bool> {
        None
    }

    fn has_aborted(&self) -> bool {
        false
    }

    fn permit_log(&mut self) -> LogPermission {
        LogPermission::Granted
    }

    fn observe(&mut self) -> bool {
        false
    }
}

/// The text or the error of a script, or of the function `f` of a library, in a kept and a new state.
fn result(level: Level, kind: SourceKind, code: &str) -> String {
    let (digest, body, none) = (
        Sha1::digest(code).into(),
        code.as_bytes(),
        Args::new(&[], &[]),
    );
    let source = ScriptSource { kind, digest, body };
    let call = Call {
        request: none,
        keys: none,
        arguments: none,
    };
    let job = match kind {
        SourceKind::Script => Job::Script(source, &call),
        SourceKind::Library => Job::Call(source, "f", &call),
    };
    let [kept, new] = [false, true].map(|is_dedicated| {
        let setup = RunSetup {
            level,
            memory: LuaMemory {
                configured_bytes: 0,
            },
            max_steps: crate::MAX_STEPS,
            budget: u64::MAX,
            sampling_seed: 0,
            random_seed: 0,
            is_dedicated,
        };
        let mut reply = Vec::new();
        let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
        match run(&mut NoHost, &job, setup, Some(out)).finish.unwrap() {
            Finish::Raised(error) => error.text,
            _ => String::from_utf8_lossy(&reply).lines().skip(1).collect(),
        }
    });
    assert_eq!(kept, new);
    kept
}

/// The values of expressions, in which `n` and `p` are NaN with and without a sign.
fn values(level: Level, list: &str) -> String {
    let code = format!("local inf, n, p = 1/0, 0/0, -(0/0) return table.concat({{{list}}}, ' ')");
    result(level, SourceKind::Script, &code)
}

#[test]
fn numbers_are_those_of_redis_on_x86_64() {
    for (list, expected) in [
        ("n, p, p+n, n+p, p*n, n*p", "-nan nan nan -nan nan -nan"),
        ("p-n, n/p, p%n, p^n, n^p", "nan -nan nan nan -nan"),
        ("'nan'+n, n+'nan', 'nan'*n, n*'nan'", "nan -nan nan -nan"),
        ("inf-inf, inf*0, 1%0, (-1)^0.5", "-nan -nan -nan -nan"),
        ("0, -1/inf, 9, 10, -10, 1.5", "0 -0 9 10 -10 1.5"),
        ("1e14 - 1, 1e14, inf", "99999999999999 1e+14 inf"),
        ("math.sqrt(-1), math.fmod(1, 0)", "-nan -nan"),
        ("math.log(-1), math.sin(inf)", "-nan -nan"),
        ("math.abs(n), math.floor(p)", "nan nan"),
        ("1 % 0.1, '1' % 0.1, tonumber(1e17) % 3", "0 0 0"),
        ("('%x %x'):format(-1, 2^64)", "ffffffffffffffff 0"),
        ("('%x'):format(2^63 + 2048)", "8000000000000800"),
        ("('%x'):format(n)", "8000000000000000"),
        ("('%d'):format(2^63)", "-9223372036854775808"),
        ("#('%c'):format(2^40), #('abc'):sub(2, inf)", "0 0"),
        ("select(2, pcall(math.fmod)):match('#.')", "#2"),
        ("select(2, pcall(math.ldexp)):match('#.')", "#2"),
    ] {
        assert_eq!(values(Level::V8, list), expected, "{list}");
        if cfg!(all(target_arch = "x86_64", not(target_feature = "avx"))) {
            assert_eq!(values(Level::V7, list), expected, "{list}");
        }
    }
    let list = "math.log10(-1), math.asin(2), math.acos(2), table.maxn({[-1/inf] = 1})";
    assert_eq!(values(Level::V8, list), "nan nan nan 0");
    if cfg!(target_arch = "x86_64") {
        assert_eq!(values(Level::V7, list), "-nan -nan -nan -0");
    }
}

#[test]
fn the_power_operator_follows_the_level() {
    let mut exponents = (1..100_000).map(|it| f64::from(it) / 3600.0);
    let powers = |y| (super::power(0.3, y), 0.3_f64.powf(y), libm::pow(0.3, y));
    let y = exponents
        .find(|y| matches!(powers(*y), (a, b, c) if a != b && a != c))
        .unwrap();
    let (ours, system, of_libm) = powers(y);
    for (way, before) in [
        (format!("0.3 ^ {y}"), system),
        (format!("tonumber(0.3) ^ {y}"), system),
        (format!("'0.3' ^ {y}"), system),
    ] {
        let list = format!("('%.17g'):format({way})");
        assert_eq!(values(Level::V7, &list).parse(), Ok(before), "{way}");
        assert_eq!(values(Level::V8, &list).parse(), Ok(ours), "{way}");
    }
    let list = format!("('%.17g'):format(math.pow(0.3, {y}))");
    assert_eq!(values(Level::V8, &list).parse(), Ok(of_libm));
    assert_eq!(values(Level::V9, &list).parse(), Ok(ours));
    let literal = "tostring(math.pow(10, -5) == 1e-5), math.pow(-1, 0.5)";
    assert_eq!(values(Level::V9, literal), "true -nan");
}

#[test]
fn similar_long_keys_rarely_collide() {
    let collisions = |level| {
        let (lua, mut header) = (super::state_for(level, mlua::Lua::new), None);
        let keys = (1000..1500).map(|id| (format!("{id}{}", "x".repeat(600)), true));
        let table = lua.create_table_from(keys).unwrap();
        // SAFETY: the table is on the stack, and outlives the look at its nodes.
        let nodes = unsafe {
            lua.exec_raw::<()>(&table, |state| header = table_header(state, -1))
                .unwrap();
            layout::elements(header.unwrap().nodes, 1 << header.unwrap().log_nodes)
        };
        nodes.iter().filter(|node| !node.next.is_null()).count()
    };
    assert_eq!(collisions(Level::V7), 499);
    assert!(collisions(Level::V8) < 250);
}

#[test]
fn a_library_has_the_order_of_the_level_whatever_ran_before() {
    let library = "local t = {} for i = 1, 9 do t[('k'):rep(40) .. i .. 'k'] = i end
        redis.register_function('f', function()
            local order = '' for _, i in pairs(t) do order = order .. i end return order
        end)";
    let (old, new) = ((Level::V7, "298765431"), (Level::V8, "317526948"));
    for turns in [[old, new, old], [new, old, new]] {
        release_lua_states();
        for (level, order) in turns {
            assert_eq!(result(level, SourceKind::Library, library), order);
        }
    }
}

#[test]
fn a_function_that_its_library_no_longer_registers_is_an_error() {
    let library = "redis.register_function('g', function() end)";
    assert_eq!(
        result(Level::V8, SourceKind::Library, library),
        "ERR Function not found"
    );
}
