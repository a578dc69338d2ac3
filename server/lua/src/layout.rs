//! Lua's own structures, for what its interface does not show. Lua 5.1.5 is compiled with us, and is
//! final. Where a structure is only read, its end may be left out.

use std::ffi::{c_int, c_void};
use std::mem::MaybeUninit;

use mlua::ffi;

/// `TValue`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct RawValue {
    /// An address if the kind is that of an object.
    content: Content,
    pub(super) kind: c_int,
}

#[repr(C)]
#[derive(Clone, Copy)]
union Content {
    object: *mut c_void,
    _number: f64,
}

impl RawValue {
    /// Whether it refers to something that the collector frees.
    pub(super) fn is_object(&self) -> bool {
        self.kind >= ffi::LUA_TSTRING
    }

    /// What it refers to.
    ///
    /// # Safety
    /// It must be an object.
    pub(super) unsafe fn object<T>(&self) -> *mut T {
        // SAFETY: as above.
        unsafe { self.content.object.cast() }
    }
}

/// `Table`. Scripts can see whether a table has ever been resized, in the order of its keys and in
/// the length of a list with holes.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct TableHeader {
    _next: *const c_void,
    _type_and_mark: [u8; 2],
    /// Lua sets all bits in a new table, clears them in each assignment but `lua_rawseti`, and
    /// otherwise only sets some of the lower five.
    pub(super) flags: u8,
    pub(super) log_nodes: u8,
    pub(super) metatable: *const c_void,
    pub(super) array: *mut RawValue,
    /// The same address for all tables without a hash part.
    pub(super) nodes: *mut TableNode,
    pub(super) last_free: *mut TableNode,
    _gray: MaybeUninit<*const c_void>,
    pub(super) array_len: c_int,
}

/// `Node`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct TableNode {
    pub(super) value: RawValue,
    key: Content,
    key_kind: c_int,
    pub(super) next: *mut TableNode,
}

impl TableNode {
    pub(super) fn key(&self) -> RawValue {
        let (content, kind) = (self.key, self.key_kind);
        RawValue { content, kind }
    }
}

/// `LClosure` and `CClosure` up to their upvalues, which follow: addresses of [`UpvalueHeader`] for
/// the first, values for the second.
#[repr(C)]
pub(super) struct ClosureHeader {
    _next: *const c_void,
    _type_and_mark: [u8; 2],
    pub(super) is_c: u8,
    pub(super) upvalues: u8,
    _gray: *const c_void,
    pub(super) environment: *const c_void,
    /// Only in a function that is written in Lua.
    pub(super) prototype: *const Prototype,
}

/// The beginning of `UpVal`.
#[repr(C)]
pub(super) struct UpvalueHeader {
    _next: *const c_void,
    _type_and_mark: [u8; 2],
    pub(super) value: *mut RawValue,
}

/// The beginning of `Proto`.
#[repr(C)]
pub(super) struct Prototype {
    _next: *const c_void,
    _type_and_mark: [u8; 2],
    pub(super) constants: *const RawValue,
    pub(super) code: *const Instruction,
    pub(super) inner: *const *const Prototype,
    _debugging: [*const c_void; 4],
    _upvalue_names_and_constants: [c_int; 2],
    pub(super) code_len: c_int,
    _lines: c_int,
    pub(super) inner_len: c_int,
    _variables_and_place: [c_int; 3],
    _gray: *const c_void,
    pub(super) upvalues: u8,
}

/// An instruction, as `lopcodes.h` describes it.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub(super) struct Instruction(u32);

impl Instruction {
    pub(super) const MOVE: u32 = 0;
    pub(super) const LOADBOOL: u32 = 2;
    pub(super) const LOADNIL: u32 = 3;
    pub(super) const SETGLOBAL: u32 = 7;
    pub(super) const SETUPVAL: u32 = 8;
    pub(super) const SETTABLE: u32 = 9;
    pub(super) const NEWTABLE: u32 = 10;
    pub(super) const SELF: u32 = 11;
    pub(super) const ADD: u32 = 12;
    pub(super) const POW: u32 = 17;
    pub(super) const UNM: u32 = 18;
    pub(super) const CONCAT: u32 = 21;
    pub(super) const JMP: u32 = 22;
    pub(super) const EQ: u32 = 23;
    pub(super) const LT: u32 = 24;
    pub(super) const LE: u32 = 25;
    pub(super) const TEST: u32 = 26;
    pub(super) const TESTSET: u32 = 27;
    pub(super) const CALL: u32 = 28;
    pub(super) const TAILCALL: u32 = 29;
    pub(super) const RETURN: u32 = 30;
    pub(super) const FORLOOP: u32 = 31;
    pub(super) const FORPREP: u32 = 32;
    pub(super) const TFORLOOP: u32 = 33;
    pub(super) const SETLIST: u32 = 34;
    pub(super) const CLOSE: u32 = 35;
    pub(super) const CLOSURE: u32 = 36;
    pub(super) const VARARG: u32 = 37;

    pub(super) fn operation(self) -> u32 {
        self.0 & 0x3f
    }

    /// The operands A, B and C.
    pub(super) fn operands(self) -> (usize, usize, usize) {
        let field = |shift: u32, bits: u32| (self.0 >> shift & ((1 << bits) - 1)) as usize;
        (field(6, 8), field(23, 9), field(14, 9))
    }

    /// The operand Bx, in the place of B and C.
    pub(super) fn wide(self) -> usize {
        (self.0 >> 14) as usize
    }

    /// The distance of a jump from the next instruction.
    pub(super) fn distance(self) -> isize {
        self.wide() as isize - ((1 << 17) - 1)
    }
}

/// A C array, whose address may be null if it is empty.
///
/// # Safety
/// There must be that many elements, which do not change while the result is used.
pub(super) unsafe fn elements<'e, T>(first: *const T, len: usize) -> &'e [T] {
    match len {
        0 => &[],
        // SAFETY: as above.
        _ => unsafe { std::slice::from_raw_parts(first, len) },
    }
}
