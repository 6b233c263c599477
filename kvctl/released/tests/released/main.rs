//! Compiles only while a program that was written against a release still compiles.
//!
//! `paths` imports every released item of every crate, and names the methods that need no type arguments. `libraries`
//! also pins the fields, variants, signatures and traits of `kvclient` and `kvnode-api`. Each release has a pair with what
//! it added (see CONTRIBUTING.md). If they stop compiling, restore the item instead of editing them.

macro_rules! methods {
    ($owner:ty: $($method:ident)*) => {
        const _: fn() = || { $(let _ = <$owner>::$method;)* };
    };
}

#[rustfmt::skip]
#[expect(unused, unused_qualifications, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod v0_3_0 { mod libraries; mod paths; }
#[rustfmt::skip]
#[expect(unused, unused_qualifications, clippy::all, clippy::pedantic, reason = "generated, and never called")]
mod v0_4_0 { mod libraries; mod paths; }
#[rustfmt::skip]
#[expect(unused, reason = "generated, and never called")]
mod v0_5_0 { mod libraries; mod paths; }
#[rustfmt::skip]
#[expect(unused, reason = "generated, and never called")]
mod v0_6_0 { mod libraries; mod paths; }
#[rustfmt::skip]
#[expect(unused, reason = "generated, and never called")]
mod v0_7_0 { mod libraries; mod paths; }
