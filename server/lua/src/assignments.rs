//! Finds out from its instructions what a function may assign to.
//!
//! *Invariant: the answer may be yes without need, but is never no by mistake,* since `snapshot.rs`
//! restores only what may have changed.

use std::collections::HashMap;

use super::layout::{Instruction as Op, Prototype, elements};

/// What a function, or one that is defined in it, may assign to.
#[derive(Clone, Copy, Default)]
pub(super) struct Assignments {
    pub(super) to_upvalues: bool,
    /// To tables that the same call has not made itself.
    pub(super) to_tables: bool,
}

/// The assignments of prototypes that were looked at.
#[derive(Default)]
pub(super) struct AssignmentCache(HashMap<*const Prototype, Assignments>);

/// A set of registers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Registers([u64; 4]);

impl AssignmentCache {
    /// # Safety
    /// The prototype must live as long as the cache.
    pub(super) unsafe fn of(&mut self, prototype: *const Prototype) -> Assignments {
        if let Some(known) = self.0.get(&prototype) {
            return *known;
        }
        let (mut found, mut upvalues) = (Assignments::default(), Vec::new());
        // SAFETY: a prototype owns its code and inner prototypes. The parser limits their depth.
        let code = unsafe {
            let Prototype {
                code,
                code_len,
                inner,
                inner_len,
                ..
            } = *prototype;
            for &inner in elements(inner, inner_len as usize) {
                found.add(self.of(inner));
                upvalues.push(usize::from((*inner).upvalues));
            }
            elements(code, code_len as usize)
        };
        found.add(walk_paths(code, &upvalues, found.to_upvalues));
        self.0.insert(prototype, found);
        found
    }
}

impl Assignments {
    fn add(&mut self, other: Self) {
        self.to_upvalues |= other.to_upvalues;
        self.to_tables |= other.to_tables;
    }
}

/// Follows all paths through a function, and tracks the registers that hold a new table on each of
/// them. `upvalues` has their number for each inner function; `inner_assigns` is true if one of
/// these assigns to any.
fn walk_paths(code: &[Op], upvalues: &[usize], inner_assigns: bool) -> Assignments {
    let (mut found, mut captured, mut targets) = <(Assignments, Registers, Registers)>::default();
    let mut before: Vec<Option<Registers>> = vec![None; code.len()];
    let mut pending = vec![(0, Registers::default())];
    while let Some((at, arriving)) = pending.pop() {
        let mut new = before[at].map_or(arriving, |known| known.common(arriving));
        if before[at].replace(new) == Some(new) {
            continue;
        }
        let (a, b, c) = code[at].operands();
        let (mut next, mut branch) = (at + 1, None);
        let destination = || (at + 1).wrapping_add_signed(code[at].distance());
        match code[at].operation() {
            Op::NEWTABLE => new.set(a, true),
            Op::MOVE => new.set(a, new.has(b)),
            Op::SETTABLE => {
                found.to_tables |= !new.has(a);
                targets.set(a, true);
            }
            Op::SETUPVAL => found.to_upvalues = true,
            // Globals are read-only, unless `setfenv` is called.
            Op::SETGLOBAL | Op::CLOSE => {}
            // It fills a constructor's table. With many elements, the next word is an operand.
            Op::SETLIST => next += usize::from(c == 0),
            Op::RETURN => continue,
            Op::JMP => next = destination(),
            Op::EQ | Op::LT | Op::LE | Op::TEST => branch = Some(at + 2),
            Op::TESTSET => {
                new.set(a, false);
                branch = Some(at + 2);
            }
            Op::LOADBOOL => {
                new.set(a, false);
                next += usize::from(c != 0);
            }
            Op::FORPREP => {
                new.clear_from(a);
                next = destination();
            }
            Op::FORLOOP => {
                new.clear_from(a);
                branch = Some(destination());
            }
            Op::TFORLOOP => {
                new.clear_from(a);
                branch = Some(at + 2);
            }
            Op::LOADNIL | Op::SELF | Op::CALL | Op::TAILCALL | Op::VARARG => new.clear_from(a),
            Op::CONCAT => {
                new.set(a, false);
                new.clear_from(b);
            }
            Op::CLOSURE => {
                new.set(a, false);
                // The following words name what it captures.
                next += upvalues[code[at].wide()];
                for capture in code[at + 1..next].iter() {
                    if capture.operation() == Op::MOVE {
                        captured.set(capture.operands().1, true);
                    }
                }
            }
            // All others write register A only.
            _ => new.set(a, false),
        }
        pending.extend(branch.into_iter().chain([next]).map(|to| (to, new)));
    }
    // An inner function may put any table into a register that it shares, and from there it may
    // be moved to others.
    let none = Registers::default();
    found.to_tables |= inner_assigns && captured != none && targets != none;
    found
}

impl Registers {
    fn has(self, register: usize) -> bool {
        self.0[register / 64] >> (register % 64) & 1 == 1
    }

    fn set(&mut self, register: usize, is_in: bool) {
        let (word, bit) = (&mut self.0[register / 64], register % 64);
        *word = *word & !(1 << bit) | u64::from(is_in) << bit;
    }

    fn clear_from(&mut self, register: usize) {
        self.0[register / 64] &= (1 << (register % 64)) - 1;
        self.0[register / 64 + 1..].fill(0);
    }

    fn common(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }
}

#[cfg(test)]
mod tests {
    use mlua::Lua;

    use super::*;
    use crate::layout::ClosureHeader;

    /// Whether a function may assign to upvalues, and to tables of others.
    fn assigns(body: &str) -> (bool, bool) {
        let lua = Lua::new();
        let code = format!("local u return function(p, ...) {body} end");
        let function: mlua::Function = lua.load(code).eval().unwrap();
        let closure = function.to_pointer().cast::<ClosureHeader>();
        // SAFETY: the function lives, and is written in Lua.
        let found = unsafe { AssignmentCache::default().of((*closure).prototype) };
        (found.to_upvalues, found.to_tables)
    }

    #[test]
    fn filling_a_new_table_is_no_assignment_to_those_of_others() {
        let long_list = format!("local t = {{{}}} t.x = 1", "1,".repeat(30_000));
        for body in [
            "return {a = u, b = {c = p}}",
            "local t = {} for i = 1, 9 do t[i] = u[i] .. 'x' end return t",
            "local t = {} for k, v in pairs(p) do if v > 1 then t[k] = v end end",
            "local t = {} local s = t while p() do s[#s + 1] = function() return t end end",
            &long_list,
        ] {
            assert_eq!(assigns(body), (false, false), "{body:.80}");
        }
        assert_eq!(assigns("u = {a = 1}"), (true, false));
    }

    #[test]
    fn assignments_to_other_tables_are_found_on_any_path() {
        for body in [
            "u[1] = 1",
            "p.x = 1",
            "local t = {u} t[1].x = 1",
            "local t = {} if p then t = u end t.x = 1",
            "local t = p and u or {} t.x = 1",
            "local t = {} t = p or t t.x = 1",
            "local t = {} for i = 1, 2 do t.x = 1 t = u end",
            "local t = {} repeat t.x = 1 t = p() until t",
            "do local a, b, c, d, e = {}, {}, {}, {}, {} end for _, t in p do t.x = 1 end",
            "do local a, b = {}, {} end local a, b = p() b.x = 1",
            "do local a, b = {}, {} end local a, b = ... b.x = 1",
            "local t = {} local function f() t = u end f() local s = t s.x = 1",
            "return function() return function() u.x = 1 end end",
        ] {
            assert!(assigns(body).1, "{body}");
        }
    }
}
