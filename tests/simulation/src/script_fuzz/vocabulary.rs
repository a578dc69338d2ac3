//! The words of random scripts: functions with the kinds of their arguments, and values at the edges
//! of each kind.

/// Functions and their parameters: `n`umber, `s`tring, `t`able, `f`unction, `c`oroutine, `p`attern,
/// `F`ormat, `S`truct format, `j`son, `m`essagepack, `l`ua source, `v`alue, `*` many values.
pub(super) const FUNCTIONS: &str = "assert:vs assert:* error:vn getmetatable:v ipairs:t next:tv pairs:t \
    ipairs({}):tn pairs({}):tv pairs(_G):tv pcall:f* xpcall:ff rawequal:vv rawget:tv rawset:tvv select:n* \
    setmetatable:tt tonumber:sn tostring:v type:v unpack:tnn unpack:t loadstring:ls load:fs \
    collectgarbage:sn gcinfo: getfenv:n getfenv:f setfenv:nt setfenv:ft newproxy:v string.byte:snn \
    string.char:* string.dump:f string.format:Fvvv string.format:Fnn string.len:s string.lower:s \
    string.upper:s string.reverse:s string.sub:snn table.concat:tsnn table.concat:t table.foreach:tf \
    table.foreachi:tf table.getn:t table.setn:tn table.maxn:t math.abs:n math.acos:n math.atan2:nn \
    math.ceil:n math.cosh:n math.deg:n math.exp:n math.floor:n math.fmod:nn math.frexp:n math.ldexp:nn \
    math.log:n math.max:* math.min:nn math.modf:n math.pow:nn math.random:nn math.random:n \
    math.randomseed:n math.sqrt:n math.tan:n os.clock: coroutine.create:f coroutine.resume:c* \
    coroutine.resume:cv coroutine.running: coroutine.status:c coroutine.wrap:f coroutine.yield:* \
    cjson.encode:v cjson.encode:t cjson.decode:j cjson.new: cjson.new().encode:t \
    cjson.encode_sparse_array:vnn cjson.encode_max_depth:n cjson.decode_max_depth:n \
    cjson.encode_number_precision:n cjson.encode_invalid_numbers:v cjson.decode_invalid_numbers:v \
    cjson.encode_keep_buffer:v cjson.decode_array_with_array_mt:v cmsgpack.pack:* cmsgpack.pack:t \
    cmsgpack.unpack:m cmsgpack.unpack_one:mn cmsgpack.unpack_limit:mnn bit.tobit:n bit.bnot:n \
    bit.band:* bit.bxor:nn bit.lshift:nn bit.rshift:nn bit.arshift:nn bit.rol:nn bit.ror:nn bit.bswap:n \
    bit.tohex:nn struct.pack:Snsn struct.pack:S* struct.unpack:Smn struct.unpack:Ss struct.size:S \
    redis.call:* redis.pcall:* redis.sha1hex:s redis.error_reply:s redis.status_reply:s redis.setresp:n \
    redis.set_repl:n redis.acl_check_cmd:ss redis.log:n* server.sha1hex:v";

/// Functions that can work for hours at level 5, which does not count their steps.
pub(super) const COUNTED_FUNCTIONS: &str = "string.find:spnv string.match:spn string.gmatch:sp \
    string.gsub:spsn string.gsub:spf string.gsub:spt string.rep:sn table.insert:tnv table.insert:tv \
    table.remove:tn table.sort:t table.sort:tf";

pub(super) const NUMBERS: &str = "0 -0 1 -1 2 3 7 8 -8 10 16 17 31 32 33 36 199 200 255 256 0.5 -1.5 7999 \
    8000 8001 65536 2^26 2^30 2^31-2 2^31-1 2^31 -2^31 -2^31+1 -2^31-1 2^32-1 2^32 2^32+1 2^53 2^63 \
    -2^63 2^64 1e308 -1e308 5e-324 0/0 1/0 -1/0 '7' '0x7fffffff' '1e999'";

pub(super) const OTHER_VALUES: &str = "nil true false cjson.null KEYS ARGV _G string redis cjson \
    coroutine.running() getmetatable(_G) newproxy(true) cjson.decode('[]')";

pub(super) const STRINGS: &[&str] = &[
    "''",
    "'a'",
    "'k'",
    "'on'",
    "'null'",
    "'#'",
    "'collect'",
    "'\\0'",
    "'a\\0b'",
    "'\\255\\r\\n'",
    "'\\27Lua'",
    "'(a(b)c) 12 x'",
    "'not enough memory'",
    "'=x'",
    "('@x'):rep(60)",
    "('ab'):rep(130)",
    "('\\1'):rep(8193)",
];

pub(super) const TABLES: &[&str] = &[
    "{}",
    "{1, 2, 3}",
    "{3, nil, 'a', nil}",
    "{[2^31 - 1] = 1, [-2^31] = 2, [0] = 3}",
    "{[1] = 1, [2] = 2, [4] = 4, [8] = 8, [16] = 6, [2^53] = 0}",
    "{[{}] = 1, [true] = 2, [1.5] = 3}",
    "{err = 'E\\r\\n', source = {}, line = 0/0}",
    "{map = {a = {set = {1}}}}",
    "{verbatim_string = {format = '\\255', string = ''}}",
    "list(40)",
    "list(7990)",
    "nest(999)",
    "nest(1001)",
    "sparse()",
    "cycle()",
];

/// Local functions that the words above use.
pub(super) const HELPERS: &str = "\
local function list(n) local t = {} for i = 1, n do t[i] = i * 7 % 31 end return t end
local function nest(n) local t = {} for i = 1, n do t = {t} end return t end
local function sparse() local t = {} for i = 1, 64 do t[-i] = 0 end for i = 0, 29 do t[2^i] = i end return t end
local function cycle() local t = {} t[1] = t return t end
local function many(n, ...) if n == 0 then return ... end return many(n - 1, 1, ...) end
local a, b, c, d = 1, 'b', {}, nil\n";

pub(super) const METAMETHODS: &str = "__index __newindex __call __tostring __concat __len __eq __lt __le \
    __add __unm __gc __mode __metatable __is_cjson_array err ok map set double big_number";

pub(super) const OPERATORS: &str = "+ - * / % ^ .. == ~= < <= and or";

pub(super) const PATTERN_PARTS: &str =
    "a . %a %d %z %s ( ) () [ ] [^ %b() %b %f[a] %f % %1 %9 * + - ? ^ $ \\0";

pub(super) const FORMAT_PARTS: &str =
    "%d %s %q %c %x %g %f %99.99f %-99s %.99s %+#0x %5.5i %% % %100d %e \\0";

pub(super) const STRUCT_PARTS: &str = "b B h H l L T i I i0 i3 I16 i32 i33 f d x s c c0 c7 c2147483647 \
    c2147483648 ! !1 !4 !3 !1073741824 < > =";

pub(super) const JSON_PARTS: &str = "[ ] { } , : \"a\" \"a\": \" \\\\u \\\\ud83d \\\\ude00 \\\\u0000 \\\\ 1 - \
    1e999 0x1f nan -inf . true null [] \\0 \\255";

pub(super) const MESSAGEPACK_PARTS: &str = "\\0 \\1 \\129 \\143 \\145 \\159 \\161 \\191 \\192 \\193 \\196 \\198 \
    \\202 \\203 \\207 \\211 \\219 \\220 \\221 \\222 \\223 \\255 \\255\\255\\255\\255 \\127\\248";

/// Source texts that nest or repeat: a head, a part that is repeated, a middle, a second such part.
pub(super) const NESTED_SOURCES: &[[&str; 4]] = &[
    ["return ", "(", "1", ")"],
    ["return ", "{", "", "}"],
    ["return ", "function(...) return ", "arg", " end"],
    ["return ", "-", " 1", ""],
    ["return ", "1 .. ", "1", ""],
    ["local a return ", "a or ", "a", ""],
    ["local a ", "a, ", "a = ...", ""],
    ["", "do local x ", "", " end"],
    ["", "local x ", "", ""],
    ["return function(", "p, ", "...) return arg end", ""],
    ["return [", "=", "[x]", "="],
    ["return type(", "1, ", "1)", ""],
    ["return ", "9", "e", "9"],
];

/// Arguments of commands. No number is large enough to make a command take much memory.
pub(super) const COMMAND_WORDS: &str = "k k k l h z s x 0 1 1 2 -1 3 1.5 nan inf -inf * $ > + - (1 [a 0-1 nx xx \
    count match left right min max withscores block streams group fields ex px get set by store limit";

/// What a mutation inserts into a source text.
pub(super) const TOKENS: &str = "( ) [ ] [[ ]] [=[ ]=] { } ' \" \\ -- --[[ ... .. . : , ; = # end function \
    local return break repeat until for in do nil 0x 1e \u{1b} \0";
