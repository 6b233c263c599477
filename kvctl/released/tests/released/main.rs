//! Compiles only while a program that was written against the last release still compiles.
//!
//! `paths` imports every released item of every crate, and names the methods that need no type arguments. `libraries`
//! also pins the fields, variants, signatures and traits of `kvclient` and `kvnode-api`. Both are generated at a release
//! (see CONTRIBUTING.md). If they stop compiling, restore the item instead of editing them.

macro_rules! methods {
    ($owner:ty: $($method:ident)*) => {
        const _: fn() = || { $(let _ = <$owner>::$method;)* };
    };
}

#[rustfmt::skip]
#[expect(unused, unused_qualifications, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod libraries;
#[rustfmt::skip]
#[expect(unused_imports, reason = "the import is the test")]
mod paths;
