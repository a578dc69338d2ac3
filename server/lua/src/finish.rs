//! How a run of Lua ends, and what its errors mean.

use bailiwick_frame::KnownError;
use mlua::Value;

/// The outcome of a run.
pub enum Finish {
    /// It returned, and its reply is written.
    Returned,
    /// It raised an error.
    Raised(RaisedError),
    /// There was not enough memory.
    OutOfMemory,
    /// It was aborted; [`RunReport::halt`](crate::RunReport::halt) has the reason.
    Ended,
}

/// An error of a script, and where it happened.
pub struct RaisedError {
    pub text: String,
    pub place: Option<(String, i64)>,
}

/// Interprets the value that a script has raised.
pub(super) fn raised(problem: &Value) -> mlua::Result<Finish> {
    let table = match problem {
        Value::Table(table) => table,
        Value::Error(error) => return Ok(finish_of(error)),
        // Our own errors are of another kind.
        Value::UserData(_) => {
            let text = "ERR userdata".to_owned();
            return Ok(Finish::Raised(RaisedError { text, place: None }));
        }
        // There was no memory or stack space to add details.
        Value::String(text) => {
            let text = text.to_string_lossy();
            return Ok(if text == "not enough memory" {
                Finish::OutOfMemory
            } else {
                Finish::Raised(RaisedError {
                    text: format!("ERR {text}"),
                    place: None,
                })
            });
        }
        _ => return Ok(Finish::OutOfMemory),
    };
    let text = match table.raw_get::<Value>("err")? {
        Value::String(text) => text.to_string_lossy(),
        _ => "ERR unknown error".to_owned(),
    };
    if KnownError::ScriptOutOfMemory.matches(&text) {
        return Ok(Finish::OutOfMemory);
    }
    let source = table.raw_get::<Option<mlua::String>>("source")?;
    let line = table.raw_get::<Option<i64>>("line")?;
    let place = source.map(|source| source.to_string_lossy()).zip(line);
    Ok(Finish::Raised(RaisedError { text, place }))
}

/// Interprets an error of Lua or of a Rust function.
pub(super) fn finish_of(error: &mlua::Error) -> Finish {
    match error {
        mlua::Error::MemoryError(_) => Finish::OutOfMemory,
        mlua::Error::CallbackError { cause, .. } => finish_of(cause),
        mlua::Error::RuntimeError(text) if KnownError::LuaOutOfMemory.matches(text) => {
            Finish::OutOfMemory
        }
        error => Finish::Raised(RaisedError {
            text: format!("ERR {error}"),
            place: None,
        }),
    }
}
