//! Builds Lua 5.1.5 from the source in the crate `lua-src`, with the calls of `c/portable.h` put in.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A file, a text that it must contain, and what replaces each occurrence. `@` stands for the text.
#[rustfmt::skip]
const EDITS: &[(&str, &str, &str)] = &[
    // This byte is padding. A larger state would run out of memory at another point.
    ("lstate.h", "lu_byte gcstate;", "lu_byte is_portable; @"),
    ("lstate.c", "g->ud = ud;", "@ g->is_portable = bailiwick_is_new_state_portable();"),
    ("lstring.c", "for (l1=l;", "if (step > 1 && is_portable(L)) h = bailiwick_hash(str, l); else @"),
    ("lstring.c", "ts->tsv.len == l", "ts->tsv.hash == h && @"),
    ("lvm.c", "lua_number2str(s, n)", "if (!write_integer(s, n)) @"),
    ("lvm.c", "op(nb, nc)", "portable_##op(L, nb, nc)"),
    ("lvm.c", "luai_numadd(nb,", "portable_luai_numadd(L, nb,"),
    ("lvm.c", "luai_numsub(nb,", "portable_luai_numsub(L, nb,"),
    ("lvm.c", "luai_nummul(nb,", "portable_luai_nummul(L, nb,"),
    ("lvm.c", "luai_numdiv(nb,", "portable_luai_numdiv(L, nb,"),
    ("lvm.c", "luai_nummod(nb,", "portable_luai_nummod(L, nb,"),
    ("lvm.c", "luai_numpow(nb,", "portable_luai_numpow(L, nb,"),
    // The compiler folds no NaN, so its other operators need no change.
    ("lcode.c", "constfolding (", "@lua_State *L, "),
    ("lcode.c", "constfolding(", "@fs->L, "),
    ("lcode.c", "luai_nummod(", "portable_@L, "),
    ("lcode.c", "luai_numpow(", "portable_@L, "),
    ("lapi.c", "lua_number2integer(res, num)", "res = to_long(L, num)"),
    ("lstrlib.c", "(int)luaL_checknumber(L, arg)", "to_int(L, luaL_checknumber(L, arg))"),
    ("lstrlib.c", "(LUA_INTFRM_T)luaL_checknumber(L, arg)", "to_long(L, luaL_checknumber(L, arg))"),
    ("lstrlib.c", "(unsigned LUA_INTFRM_T)luaL_checknumber(L, arg)", "to_unsigned(L, luaL_checknumber(L, arg))"),
    ("lmathlib.c", "lua_pushnumber(L, ceil(", "push_computed(L, ceil("),
    ("lmathlib.c", "lua_pushnumber(L, floor(luaL", "push_computed(L, floor(luaL"),
    ("lmathlib.c", "lua_pushnumber(L, sqrt(", "push_computed(L, sqrt("),
    ("lmathlib.c", "lua_pushnumber(L, frexp(", "push_computed(L, frexp("),
    ("lmathlib.c", "lua_pushnumber(L, ip)", "push_computed(L, ip)"),
    ("lmathlib.c", "lua_pushnumber(L, fp)", "push_computed(L, fp)"),
    ("lmathlib.c", "lua_pushnumber(L, fmod(", "check_second(L); push_computed(L, fmod("),
    ("lmathlib.c", "lua_pushnumber(L, ldexp(", "check_second(L); push_computed(L, ldexp("),
];

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    println!("cargo::rerun-if-changed=c");
    let source = copy_source(Path::new(&env::var("OUT_DIR")?))?;
    for edits in EDITS.chunk_by(|a, b| a.0 == b.0) {
        let file = source.join(edits[0].0);
        if is_c(&file) {
            edit(&file, "#include \"lua.h\"", "@\n#include \"portable.h\"")?;
        }
        for (_, old, new) in edits {
            edit(&file, old, new)?;
        }
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(&source)? {
        files.push(entry?.path());
    }
    files.retain(|file| is_c(file));
    files.sort();

    let mut build = cc::Build::new();
    // The interpreter is small, and scripts spend much of their time in it.
    if env::var("OPT_LEVEL")? == "2" {
        build.opt_level(3);
    }
    if cfg!(debug_assertions) {
        build.define("LUA_USE_APICHECK", None);
    }
    // No `-ffp-contract=off`: on ARM64, entries below level 8 need the fused `%` that they ran with.
    build
        .files(files)
        .include(&source)
        .include("c")
        .define("LUA_USE_LINUX", None)
        .flag("-fno-common")
        .flag("-fsigned-char")
        .warnings(false)
        // mlua calls it too, and comes later on the linker's command line.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua5.1")?;
    Ok(())
}

/// Makes a fresh copy of Lua's source, and returns its folder.
///
/// `lua-src` does not tell where its files are, but copies them for Emscripten, with three headers
/// wrapped for C++. It then fails before it compiles anything, because this target does not exist.
fn copy_source(out: &Path) -> Outcome<PathBuf> {
    let _ = lua_src::Build::new()
        .target("emscripten")
        .try_build(lua_src::Lua51);
    let source = out.join("cpp_source");
    for header in ["lauxlib.h", "lua.h", "lualib.h"] {
        let file = source.join(header);
        let text = fs::read_to_string(&file)?;
        let inner = (text.strip_prefix("extern \"C\" {\n")).and_then(|it| it.strip_suffix("\n}"));
        fs::write(file, inner.ok_or("lua-src copies its headers differently")?)?;
    }
    Ok(source)
}

fn edit(file: &Path, old: &str, new: &str) -> Outcome<()> {
    let text = fs::read_to_string(file)?;
    if !text.contains(old) {
        return Err(format!("{} lacks `{old}`", file.display()).into());
    }
    Ok(fs::write(file, text.replace(old, &new.replace('@', old)))?)
}

fn is_c(file: &Path) -> bool {
    file.extension().is_some_and(|it| it == "c")
}
