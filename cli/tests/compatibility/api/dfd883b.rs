//! The public Rust API of release dfd883b, with its types. The compiler checks this module.
//!
//! The lists were generated from the release's rustdoc JSON. Each block is one public module.
//! A type that has several paths is described under one of them, and the others are `aliases`.
//! `_` stands for a type that a caller cannot name, and a type parameter is replaced by one type
//! that satisfies its bounds. Nothing here runs or generates code.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the lists repeat the released declarations"
)]

use std::marker::PhantomData;

fn any<T>() -> T {
    unreachable!("the checks are never called")
}

/// Compares types without the coercions that an assignment would allow.
fn type_of<T: ?Sized>(_: &T) -> PhantomData<T> {
    PhantomData
}

/// Each pair of paths names the same type.
macro_rules! aliases {
    ($($alias:ty = $original:ty;)*) => {
        let _ = || {
            $(let _: std::marker::PhantomData<$alias> = std::marker::PhantomData::<$original>;)*
        };
    };
}

macro_rules! constants {
    ($($($name:ident)::+: $type:ty;)*) => {
        let _ = || {
            $(let _: std::marker::PhantomData<$type> = super::type_of(&$($name)::+);)*
        };
    };
}

macro_rules! calls {
    ($($($name:ident)::+($($argument:ty),*) -> $result:ty;)*) => {
        let _ = || {
            $(let _: $result = $($name)::+($(super::any::<$argument>()),*);)*
        };
    };
}

macro_rules! async_calls {
    ($($($name:ident)::+($($argument:ty),*) -> $result:ty;)*) => {
        let _ = || async {
            $(let _: $result = $($name)::+($(super::any::<$argument>()),*).await;)*
        };
    };
}

/// A struct has at least these public fields.
macro_rules! readable {
    ($struct:ty; $($field:tt: $type:ty),*) => {
        let _ = |value: &$struct| {
            $(let _: std::marker::PhantomData<$type> = super::type_of(&value.$field);)*
        };
    };
}

/// A struct has exactly these fields, so a caller can write it as a literal.
macro_rules! constructible {
    ($name:ident $(<$($parameter:ty),*>)?; $($field:tt: $type:ty),*) => {
        readable! { $name $(<$($parameter),*>)?; $($field: $type),* }
        let _ = || {
            let _: $name $(<$($parameter),*>)? = $name { $($field: super::any()),* };
        };
    };
}

/// An enum has exactly these variants, or at least these if the list ends in `; _`.
macro_rules! enumerates {
    (
        $name:ident $(<$($parameter:ty),*>)?;
        $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(; $rest:tt)?
    ) => {
        let _ = || {
            let [value, ..]: [$name $(<$($parameter),*>)?; _] = [$(
                $name::$variant
                $(($(super::any::<$item>()),*))?
                $({ $($field: super::any::<$type>()),* })?
            ),*];
            match value {
                $($name::$variant { .. } => (),)*
                $($rest => (),)?
            }
        };
    };
}

macro_rules! implements {
    ($type:ty; $($trait:path),*) => {{
        fn check<T: $($trait +)*>() {}
        let _ = check::<$type>;
    }};
}

mod apply_1;
mod apply_2;
mod apply_3;
mod cli;
mod consumer_1;
mod consumer_2;
mod decode;
mod kafka;
mod producer;
mod schemas_1;
mod schemas_2;
mod traits;
mod wire;
