//! Lua 5.1 as Redis scripts know it, made deterministic and bounded.
//!
//! Every replica runs a logged script, so nothing that a script can see may differ between machines:
//! addresses, garbage collection and random numbers are hidden or fixed, and work is counted in steps.
//! A script reaches the outside only through its [`ScriptHost`]. All `unsafe` code of scripts is here.
//!
//! * `runner`: compiling and running. `current`: the script that runs. `finish`: how a run ends.
//! * `engine`: a Lua state. `prelude.lua`: its globals. `raw`, `stock`, `hidden`: functions that stand
//!   in for Lua's own. `counted`: those whose work is counted, of which `matching` has the functions
//!   with patterns; `patterns`, `repeats` and `classes` match, `sorting` sorts.
//! * `hook`, `operators`: count instructions, and end a script. `memory`: the limit on Lua's memory.
//!   `bounds`: limits on other memory.
//! * `compiled`: what a thread keeps of scripts. `snapshot`, `assignments`: loaded libraries. `pool`:
//!   free blocks. `layout`: Lua's structures.
//! * `portable`, `power`: the hash and the arithmetic that `build.rs` puts into Lua's source.
//! * `api`, `call`, `convert`, `library`: the table `redis`.
//! * `json`, `pack`, `bits`, `structs`: the libraries `cjson`, `cmsgpack`, `bit` and `struct`. `stack`:
//!   how they read and build tables.
//!
//! These modules use each other in circles: Lua calls the libraries, which charge the running script,
//! which holds their state.

mod api;
mod assignments;
mod bits;
mod bounds;
mod call;
mod classes;
mod compiled;
mod convert;
mod counted;
mod current;
mod engine;
mod finish;
pub mod flags;
mod hidden;
mod hook;
mod host;
mod json;
mod layout;
mod library;
mod matching;
mod memory;
mod operators;
mod pack;
mod patterns;
mod pool;
mod portable;
mod power;
mod random;
mod raw;
mod repeats;
mod runner;
mod snapshot;
mod sorting;
mod stack;
mod stock;
mod structs;
mod value;

pub use api::hex;
pub use bounds::LuaMemory;
pub use call::ARGUMENTS_TOO_LONG;
pub use compiled::{Digest, PrehashedMap, ScriptSource, SourceKind};
pub use current::{Halt, LOOK_STEPS, MAX_STEPS};
pub use engine::{Call, Job};
pub use finish::{Finish, RaisedError};
pub use hook::PORTION_STEPS;
pub use host::{LogPermission, ScriptHost};
pub use library::FunctionInfo;
pub use random::next_random;
pub use runner::{RunReport, RunSetup, compile, release_lua_states, run};
