//! A library as it is just after loading, which a Lua state keeps instead of loading it for each call.
//!
//! *Invariant: between two calls, all that a library's functions can reach is as it was loaded,* down
//! to the places of keys in its tables. So no function can tell whether its replica has run others.
//! What a call has changed is put back at its end, before garbage is collected, so the saved values
//! are still alive then.
//!
//! A call must not cost more in a large library, so little is looked at:
//!
//! * Upvalues are put back only for functions that assign to any (`assignments.rs`).
//! * Tables are looked at only if the function can reach code that assigns to tables of others, or
//!   if it has called something that may change them ([`note_write`], [`note_unforeseen`]). Then one
//!   byte tells of each whether it has changed ([`UNCHANGED`]).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{c_int, c_void};
use std::ptr;

use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, RegistryKey};

use super::assignments::AssignmentCache;
use super::current;
use super::layout::{ClosureHeader, RawValue, TableHeader, TableNode, UpvalueHeader, elements};
use super::library::Registration;

/// The upper three of the [flags](TableHeader::flags) of a saved table, until it is assigned to. No
/// other table has this pattern.
const UNCHANGED: u8 = 0b1000_0000;
const UPPER_FLAGS: u8 = 0b1110_0000;
/// A function that reaches more than this shares the lists of its library, which bounds their memory.
const MAX_OWN_PARTS: usize = 256;

/// A loaded library. Its addresses are those of the Lua state whose registry has its functions.
pub(super) struct Snapshot {
    pub(super) load_steps: u64,
    functions: BTreeMap<String, Callback>,
    whole: LibraryParts,
    tables: HashMap<*mut TableHeader, SavedTable>,
    assignments: AssignmentCache,
    /// The nodes of tables that have none.
    no_nodes: *mut TableNode,
}

struct Callback {
    key: RegistryKey,
    closure: *mut ClosureHeader,
    /// Found at its first call.
    reach: Option<Reach>,
}

struct Reach {
    assigns_to_tables: bool,
    /// `None` for all of the library.
    parts: Option<LibraryParts>,
}

/// What some functions can reach and change, each with what it held after loading.
#[derive(Default)]
struct LibraryParts {
    tables: Vec<*mut TableHeader>,
    upvalues: Vec<(*mut RawValue, RawValue)>,
    environments: Vec<(*mut ClosureHeader, *const c_void)>,
    assigns_to_tables: bool,
}

struct SavedTable {
    header: TableHeader,
    array: Box<[RawValue]>,
    nodes: Box<[TableNode]>,
}

impl Snapshot {
    /// Takes the functions of a library that has just been loaded. Leaves them, and returns `None`,
    /// if they reach something that cannot be put back.
    pub(super) fn take(
        lua: &Lua,
        registered: &mut Vec<Registration>,
        load_steps: u64,
    ) -> mlua::Result<Option<Self>> {
        let mut closures = Vec::new();
        for registration in registered.iter() {
            let callback: Function = lua.registry_value(&registration.callback)?;
            closures.push(callback.to_pointer().cast_mut().cast());
        }
        let mut snapshot = Self {
            load_steps,
            functions: BTreeMap::new(),
            whole: LibraryParts::default(),
            tables: HashMap::new(),
            assignments: AssignmentCache::default(),
            // SAFETY: the pointer of a table is its header.
            no_nodes: unsafe { (*header_of(&lua.create_table()?)).nodes },
        };
        // SAFETY: the registry keeps the functions and all that they reach alive.
        unsafe {
            let Some(whole) = snapshot.parts_of(&closures) else {
                return Ok(None);
            };
            for &table in &whole.tables {
                (*table).flags = UNCHANGED;
                let (array, nodes) = snapshot.contents(table);
                let (header, array, nodes) = (*table, array.into(), nodes.into());
                let saved = SavedTable {
                    header,
                    array,
                    nodes,
                };
                snapshot.tables.insert(table, saved);
            }
            snapshot.whole = whole;
        }
        for (registration, closure) in registered.drain(..).zip(closures) {
            let callback = Callback {
                key: registration.callback,
                closure,
                reach: None,
            };
            snapshot.functions.insert(registration.name, callback);
        }
        Ok(Some(snapshot))
    }

    /// Returns the place of a function in the registry. [`Snapshot::restore`] must follow its call.
    pub(super) fn prepare(&mut self, name: &str) -> Option<c_int> {
        let callback = self.functions.get(name)?;
        let (id, closure) = (callback.key.id(), callback.closure);
        if callback.reach.is_none() {
            // SAFETY: as in `take`, and the library is as it was then.
            let parts = unsafe { self.parts_of(&[closure]) }.expect("it is part of the whole");
            let len = parts.tables.len() + parts.upvalues.len() + parts.environments.len();
            self.functions.get_mut(name)?.reach = Some(Reach {
                assigns_to_tables: parts.assigns_to_tables,
                parts: (len <= MAX_OWN_PARTS).then_some(parts),
            });
        }
        Some(id)
    }

    /// Puts back what the call of a function has changed. `is_unforeseen` is true if that may be more
    /// than its instructions show. After an error, the Lua state must not be used any more.
    pub(super) fn restore(&self, lua: &Lua, name: &str, is_unforeseen: bool) -> mlua::Result<()> {
        let reach = self.functions[name].reach.as_ref();
        let reach = reach.expect("the call was prepared");
        let parts = reach.parts.as_ref().unwrap_or(&self.whole);
        // SAFETY: no garbage was collected since the library was as it was loaded, so all of that is
        // alive. The collector is between two cycles, and needs no barrier.
        unsafe {
            for &(upvalue, value) in &parts.upvalues {
                *upvalue = value;
            }
            if is_unforeseen {
                for &(closure, environment) in &parts.environments {
                    (*closure).environment = environment;
                }
            }
            if is_unforeseen || reach.assigns_to_tables {
                for &table in parts.tables.iter().filter(|it| !is_unchanged(**it)) {
                    self.restore_table(lua, table)?;
                }
            }
            debug_assert!(self.whole.tables.iter().all(|it| is_unchanged(*it)));
        }
        Ok(())
    }

    unsafe fn restore_table(&self, lua: &Lua, table: *mut TableHeader) -> mlua::Result<()> {
        let saved = &self.tables[&table];
        let lens = (saved.array.len(), saved.nodes.len());
        // SAFETY: as in `restore`. The contents are copied into parts of their own lengths.
        unsafe {
            let (array, nodes) = self.contents(table);
            if (array.len(), nodes.len()) != lens {
                // Lua allocates the parts for another table, and later frees the present ones with it.
                let other = lua.create_table_with_capacity(lens.0, lens.1)?;
                let (table, other) = (&mut *table, &mut *header_of(&other));
                std::mem::swap(&mut table.array, &mut other.array);
                std::mem::swap(&mut table.array_len, &mut other.array_len);
                std::mem::swap(&mut table.nodes, &mut other.nodes);
                std::mem::swap(&mut table.log_nodes, &mut other.log_nodes);
                other.last_free = table.last_free;
            }
            let table = &mut *table;
            let nodes = table.nodes;
            let moved = |node: *mut TableNode| match node.is_null() {
                true => node,
                false => nodes.with_addr(nodes.addr() + node.addr() - saved.header.nodes.addr()),
            };
            for (at, value) in saved.array.iter().enumerate() {
                *table.array.add(at) = *value;
            }
            for (at, node) in saved.nodes.iter().enumerate() {
                *nodes.add(at) = *node;
                (*nodes.add(at)).next = moved(node.next);
            }
            table.last_free = moved(saved.header.last_free);
            (table.metatable, table.flags) = (ptr::null(), UNCHANGED);
        }
        Ok(())
    }

    unsafe fn contents<'t>(&self, table: *mut TableHeader) -> (&'t [RawValue], &'t [TableNode]) {
        // SAFETY: the caller has a table, and does not change it meanwhile.
        unsafe {
            let table = &*table;
            let nodes = usize::from(table.nodes != self.no_nodes) << table.log_nodes;
            let array = elements(table.array, table.array_len as usize);
            (array, elements(table.nodes, nodes))
        }
    }

    /// Walks through all that some functions can reach; `None` if any of it cannot be put back.
    unsafe fn parts_of(&mut self, functions: &[*mut ClosureHeader]) -> Option<LibraryParts> {
        let (mut parts, mut seen) = (LibraryParts::default(), HashSet::new());
        let as_object = |closure: &*mut ClosureHeader| (ffi::LUA_TFUNCTION, closure.cast());
        let mut pending: Vec<(c_int, *mut c_void)> = functions.iter().map(as_object).collect();
        let mut values = Vec::new();
        // SAFETY: each object is used as what its kind says.
        unsafe {
            while let Some((kind, object)) = pending.pop() {
                match kind {
                    _ if !seen.insert(object) => {}
                    ffi::LUA_TTABLE => self.add_table(object.cast(), &mut parts, &mut values)?,
                    ffi::LUA_TFUNCTION => {
                        self.add_closure(object.cast(), &mut parts, &mut values)?
                    }
                    _ => return None,
                }
                let objects = values.drain(..).filter(|it| it.kind > ffi::LUA_TSTRING);
                pending.extend(objects.map(|value| (value.kind, value.object())));
            }
        }
        // In this order, the processor fetches them ahead.
        parts.tables.sort_unstable();
        parts.upvalues.sort_unstable_by_key(|(upvalue, _)| *upvalue);
        parts.upvalues.dedup_by_key(|(upvalue, _)| *upvalue);
        Some(parts)
    }

    unsafe fn add_table(
        &self,
        table: *mut TableHeader,
        parts: &mut LibraryParts,
        values: &mut Vec<RawValue>,
    ) -> Option<()> {
        // SAFETY: the caller has a table.
        unsafe {
            // A library cannot set metatables while it is loaded, so this is a read-only stand-in.
            if !(*table).metatable.is_null() {
                return Some(());
            }
            let (array, nodes) = self.contents(table);
            values.extend(array);
            for node in nodes {
                match node.value.kind {
                    // The collector removes such a key, which changes where later ones are put.
                    ffi::LUA_TNIL if node.key().is_object() => return None,
                    ffi::LUA_TNIL => {}
                    _ => values.extend([node.key(), node.value]),
                }
            }
        }
        parts.tables.push(table);
        Some(())
    }

    unsafe fn add_closure(
        &mut self,
        closure: *mut ClosureHeader,
        parts: &mut LibraryParts,
        values: &mut Vec<RawValue>,
    ) -> Option<()> {
        // SAFETY: the caller has a closure, whose upvalues follow its header. They are closed, since
        // the library's own code has returned.
        unsafe {
            let (first, len) = (closure.add(1), usize::from((*closure).upvalues));
            if (*closure).is_c != 0 {
                // The iterator of `gmatch` has its place in a number. The others that a library
                // can get only have the functions that they stand in for.
                let first = first.map_addr(|it| it.next_multiple_of(align_of::<RawValue>()));
                for upvalue in (0..len).map(|at| first.cast::<RawValue>().add(at)) {
                    match (*upvalue).kind {
                        ffi::LUA_TNUMBER => parts.upvalues.push((upvalue, *upvalue)),
                        ffi::LUA_TSTRING | ffi::LUA_TFUNCTION => {}
                        _ => return None,
                    }
                }
                return Some(());
            }
            let assignments = self.assignments.of((*closure).prototype);
            parts.assigns_to_tables |= assignments.to_tables;
            parts.environments.push((closure, (*closure).environment));
            for upvalue in elements(first.cast::<*mut UpvalueHeader>(), len) {
                let value = (**upvalue).value;
                values.push(*value);
                if assignments.to_upvalues {
                    parts.upvalues.push((value, *value));
                }
            }
        }
        Some(())
    }
}

fn header_of(table: &mlua::Table) -> *mut TableHeader {
    table.to_pointer().cast_mut().cast()
}

unsafe fn is_unchanged(table: *const TableHeader) -> bool {
    // SAFETY: the caller has a table.
    unsafe { (*table).flags & UPPER_FLAGS == UNCHANGED }
}

/// Notes that a C function is about to change its first argument, if that is a table.
///
/// # Safety
/// Lua must have called that function.
#[inline]
pub(super) unsafe fn note_write(state: *mut lua_State) {
    // SAFETY: the pointer of a table is its header. No flags are always right for Lua.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            let table = ffi::lua_topointer(state, 1).cast_mut().cast();
            if is_unchanged(table) {
                (*table).flags = 0;
                note_unforeseen();
            }
        }
    }
}

/// Notes that the running function may change its library in ways that its instructions do not show.
pub(super) fn note_unforeseen() {
    current::with(|running| running.is_unforeseen = true);
}
