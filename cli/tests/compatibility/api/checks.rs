//! The macros in which the typed lists of the releases are written. Nothing here runs.
//!
//! A list's parent module must import `any` and `type_of`.

use std::marker::PhantomData;

pub(super) fn any<T>() -> T {
    unreachable!("the checks are never called")
}

/// Compares types without the coercions that an assignment would allow.
pub(super) fn type_of<T: ?Sized>(_: &T) -> PhantomData<T> {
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

/// Each function returns a type that implements these traits.
macro_rules! opaque_calls {
    ($($($name:ident)::+($($argument:ty),*) -> $($trait:path),+;)*) => {
        $(let _ = || {
            fn check(_: impl $($trait +)+) {}
            check($($name)::+($(super::any::<$argument>()),*));
        };)*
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
