//! Function libraries: the result of `FUNCTION LOAD`, and the argument parsing of `redis.register_function`.

use crate::arguments::{Arguments, as_full_text};
use crate::header::{BAD_NAME, Flags, is_valid_name};
use crate::lua::{Lua, Table, Value};

/// A function that a library has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// The function's name, which is unique across all libraries.
    pub name: String,
    /// The function's description, if given.
    pub description: Option<Vec<u8>>,
    /// The function's declared flags.
    pub flags: Flags,
}

/// A loaded library's name and functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// The name from the library's shebang.
    pub name: String,
    /// The library's functions, in registration order; at least one.
    pub functions: Vec<Function>,
}

/// Parses the arguments of `redis.register_function` into the function's metadata and its callback.
pub(crate) fn read_registration<'a>(args: &'a Arguments<'_>) -> Result<(Function, Value<'a>), String> {
    let registered = match args.len() {
        1 => read_named(&args.lua, args.value(1)),
        2 => read_positional(args),
        _ => Err("wrong number of arguments to redis.register_function"),
    };
    let (name, description, flags, callback) = registered?;
    if !is_valid_name(&name) {
        return Err(BAD_NAME.into());
    }
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((Function { name, description, flags }, callback))
}

type Registration<'a> = (Vec<u8>, Option<Vec<u8>>, Flags, Value<'a>);

fn read_positional<'a>(args: &Arguments<'a>) -> Result<Registration<'a>, &'static str> {
    let Some(name) = as_full_text(args.value(1)) else {
        return Err("first argument to redis.register_function must be a string");
    };
    let callback @ Value::Function(_) = args.value(2) else {
        return Err("second argument to redis.register_function must be a function");
    };
    Ok((name, None, Flags::default(), callback))
}

fn read_named<'a>(lua: &'a Lua<'_>, arg: Value<'_>) -> Result<Registration<'a>, &'static str> {
    let Value::Table(arg) = arg else {
        return Err(
            "calling redis.register_function with a single argument is only applicable to Lua table \
                    (representing named arguments).",
        );
    };
    let (mut name, mut description, mut flags, mut callback) = (None, None, Flags::default(), None);
    for (key, value) in arg.pairs(lua) {
        let Some(key) = as_full_text(key) else {
            return Err("named argument key given to redis.register_function is not a string");
        };
        match &key.to_ascii_lowercase()[..] {
            b"function_name" => match as_full_text(value) {
                None => {
                    return Err("function_name argument given to redis.register_function must be a string");
                }
                arg => name = arg,
            },
            b"description" => match as_full_text(value) {
                None => return Err("description argument given to redis.register_function must be a string"),
                arg => description = arg,
            },
            b"callback" => match value {
                Value::Function(_) => callback = Some(value),
                _ => return Err("callback argument given to redis.register_function must be a function"),
            },
            b"flags" => match value {
                Value::Table(named) => flags = read_flags(lua, named).ok_or("unknown flag given")?,
                _ => {
                    return Err(
                        "flags argument to redis.register_function must be a table representing function \
                                flags",
                    );
                }
            },
            _ => return Err("unknown argument given to redis.register_function"),
        }
    }
    let name = name.ok_or("redis.register_function must get a function name argument")?;
    let callback = callback.ok_or("redis.register_function must get a callback argument")?;
    Ok((name, description, flags, callback))
}

fn read_flags(lua: &Lua<'_>, named: Table<'_>) -> Option<Flags> {
    let mut flags = Flags::default();
    for at in 1.. {
        match named.at(lua, at) {
            Value::Nil => break,
            value => flags = flags.with(Flags::named(&as_full_text(value)?.to_ascii_lowercase())?),
        }
    }
    Some(flags)
}
