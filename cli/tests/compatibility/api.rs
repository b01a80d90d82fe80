//! The public Rust API of release dd11ea2, and in the modules named after them that of the later
//! releases. The compiler checks this module.
//!
//! The patterns are exhaustive wherever a caller's could be, so a new field or variant fails here
//! as it would in the caller. Add a new `#[non_exhaustive]` type instead; never edit these lists.

#![allow(
    unused_imports,
    unused_variables,
    reason = "naming an item is the check"
)]

macro_rules! fields {
    ($name:ident: $($field:ident)* $(; $rest:tt)?) => {
        let _ = |$name { $($field,)* $($rest)? }: &$name| ();
    };
}

macro_rules! variants {
    ($name:ident: $($variant:ident $(($all:tt))? $({ $($field:ident),* })?),* $(; $rest:tt)?) => {
        let _ = |value: &$name| match value {
            $($name::$variant $(($all))? $({ $($field),* })? => (),)*
            $($rest => (),)?
        };
    };
}

macro_rules! methods {
    ($name:ident: $($method:ident)*) => {
        $(let _ = $name::$method;)*
    };
}

#[macro_use]
mod checks;

mod apply;
mod b9a24964;
mod consumer;
mod decode;
mod dfd883b;
mod producer;
mod r543fb8a1;
mod r72e94695;
mod rd515e7d3;
mod schemas;
mod wire;
